"""The examples in engines.md and certification.md work as printed."""

import re
from pathlib import Path

import pytest

from gateway.fix.dictionary.tags import Version
from tests.kit.configs import CONFIGS, SINGLE
from tests.kit.operations import run_admin
from tests.kit.program import ordinal
from tests.kit.running_venue import running_venue
from tests.kit.stock_quickfix import StockClient

pytestmark = pytest.mark.long

ROOT = CONFIGS.parent


def test_documented_settings_trade_in_every_version_and_survive_a_reset(tmp_path: Path) -> None:
    printed = re.findall(
        r"^ordinal (dictionary .*) \.$", (ROOT / "docs" / "testing" / "engines.md").read_text(), re.MULTILINE
    )
    assert [ordinal(*command.split(), str(tmp_path)).returncode for command in printed] == [0, 0, 0]
    with running_venue(tmp_path / "data", SINGLE) as venue:
        for version, session in zip(Version, ("ACME-1", "ACME-2", "BOLT-1"), strict=True):
            connection = tmp_path, venue.order_entry_port, session
            with StockClient(*connection, reset="N", stored=True, version=version, dictionaries=tmp_path) as client:
                client.send("D", {11: session, 21: "1", 55: "ALFA", 54: "1", 38: "10", 40: "2", 44: "9.90"})
                reports = [client.report()]
                reset = run_admin(venue, "session", "reset", session)
                assert (reset.returncode, reset.stderr) == (0, "")
                client.wait_for("logout")
                client.wait_for("logon")
                client.send("F", {11: f"{session}-C", 41: session, 55: "ALFA", 54: "1", 38: "10"})
                reports.append(client.report())
                assert client.rejected == []
            assert [(report[11], report[150], report.get(97)) for report in reports] == [
                (session, "0", None), (f"{session}-C", "4", None),
            ]  # fmt: skip


def test_documented_order_transcript_passes_repeatedly(tmp_path: Path) -> None:
    (transcript,) = re.findall(
        r"### With orders\n.*?```text\n(.*?)```",
        (ROOT / "docs" / "testing" / "certification.md").read_text(),
        re.DOTALL,
    )
    (tmp_path / "order.fix").write_text(transcript)
    with running_venue(tmp_path / "data", SINGLE) as venue:
        address, script = f"127.0.0.1:{venue.order_entry_port}", str(tmp_path / "order.fix")
        who = ("--session", "ACME-1", "--password", "demo")
        played = [ordinal("certify", address, "--script", script, *who) for _ in range(2)]
    assert [(done.returncode, done.stdout, done.stderr) for done in played] == [(0, "order.fix: PASS\n", "")] * 2
