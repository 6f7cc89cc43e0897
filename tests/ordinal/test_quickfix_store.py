"""The command in engines.md makes QuickFIX keep a file store from an earlier day."""

import re
import subprocess
from pathlib import Path

import pytest

from tests.kit.stock_quickfix import PAGE, StockClient


@pytest.mark.parametrize(("follows_docs", "expected"), [(True, [50, 70]), (False, [1, 1])])
def test_an_old_store_keeps_its_numbers_only_after_the_documented_command(
    tmp_path: Path, follows_docs: bool, expected: list[int]
) -> None:
    comp_id = f"OLD-STORE-{follows_docs}"  # QuickFIX registers a session for the whole process
    numbers = tmp_path / "store" / f"FIX.4.4-{comp_id}-ORDINAL.seqnums"
    numbers.parent.mkdir()
    numbers.write_text("50 : 70")
    numbers.with_suffix(".session").write_text("20200106-12:00:00")
    if follows_docs:
        (command,) = re.findall(r"(?m)^rm .*\.session$", PAGE)
        subprocess.run(["sh", "-c", command], cwd=tmp_path, check=True)

    client = StockClient(tmp_path, 1, comp_id, reset="N", stored=True)  # opens the store, but does not connect
    client.__exit__()

    assert [int(number) for number in numbers.read_text().split(":")] == expected
