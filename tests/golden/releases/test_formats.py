"""What docs/reference/formats.md tells an auditor holds for the golden log of 1.1.0, read without Ordinal's code."""

import re
from fnmatch import fnmatchcase
from fractions import Fraction
from pathlib import Path

import pytest

from tests.golden.releases.recorder import unpack
from tests.ordinal.history.audit.outsider import Record, check_manifest, read_records, select_fields
from tests.tidy.sources import ROOT

PAGE = (ROOT / "docs/reference/formats.md").read_text()
LIMIT_SET, TRADE, TRANSACTION, MAX_PRICE_SET, POSITION_SETTLED, NEWS_PUBLISHED = 22, 42, 130, 300, 321, 340


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return unpack("1.1.0", tmp_path_factory.mktemp("golden"))


@pytest.fixture(scope="module")
def records(release: Path) -> list[Record]:
    return list(read_records(release / "backup/log"))


def test_manifest_has_the_documented_keys(release: Path) -> None:
    documented = re.findall(r"^\| `(\w+)`", PAGE.split("### The manifest")[1].split("###")[0], re.MULTILINE)
    complete, reduced = check_manifest(release / "backup"), check_manifest(release / "after-removal")
    assert list(complete) == documented
    assert (complete["has_all_history"], reduced["has_all_history"]) == (True, False)


def test_documented_streams_stay_complete_after_retention(release: Path, records: list[Record]) -> None:
    patterns = re.findall(r"`(.+?)`", PAGE.split("These streams stay complete:")[1].split(", and all")[0])
    remaining = set(read_records(release / "after-removal/log"))
    removed = {(record.partition, record.stream) for record in records if record not in remaining}
    assert len(patterns) == 5
    assert removed
    for partition, stream in removed:
        assert partition != "command"
        assert not any(fnmatchcase(stream, pattern) for pattern in patterns)


def test_a_rate_has_8_decimal_places(records: list[Record]) -> None:
    trade = select_fields(records, "tape", TRADE)[0]  # 100 ALFA at 10.00, with a taker's fee of 0.03 %
    amount, decimals, _, rate = trade[9][9]
    assert (rate, Fraction(amount, 10**decimals)) == (30_000, 1000 * Fraction(rate, 10**8))


def test_an_exact_amount_has_36_decimal_places(records: list[Record]) -> None:
    transactions = select_fields(records, "transactions", TRANSACTION)
    effects = (effect for transaction in transactions for effect in transaction[10].get("effects", ()))
    assert {(effect[1], int(effect[2])) for effect in effects if effect[0] == MAX_PRICE_SET} == {("SNOW", 10**36)}


def test_each_partition_selects_the_new_rules(records: list[Record]) -> None:
    refdata = (record for record in records if record.stream == "refdata")
    selections = [record.partition for record in refdata if record.fields[:3] == [LIMIT_SET, "rules", 2]]
    assert sorted(selections) == ["clearing", "sym-1", "sym-2"]


def test_collateral_is_held_until_the_settlement(records: list[Record]) -> None:
    short, long = sorted(select_fields(records, "tape", POSITION_SETTLED), key=lambda fields: Fraction(fields[6]))
    assert (short[5:], long[5:]) == (["SNOW", "-100", "1", "-100.00", "USD"], ["SNOW", "100", "1", "100.00", "USD"])
    entries = (entry for transaction in select_fields(records, "transactions", TRANSACTION) for entry in transaction[9])
    balances = [(total, held) for account, asset, _, total, held, _ in entries if (account, asset) == (short[4], "USD")]
    assert (balances[0], balances[-2:]) == ((100_000, 0), [(104_000, 10_000), (94_000, 0)])


def test_news_names_its_recipients(records: list[Record]) -> None:
    published = select_fields(records, "emergency/operator/news", NEWS_PUBLISHED)
    assert [(fields[2], len(fields[4] or ())) for fields in published] == [
        ("Snow is forecast", 0),
        ("A private hint", 1),
    ]
