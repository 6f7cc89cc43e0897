"""The reader of tables and CSV rows."""

import pytest

from exchange.records.tables import InvalidKeysError, merge_patch, read_row, read_table
from exchange.records.trading.entities import Identifiers, Instrument, Session

TERMS = {"tick": "0.01", "lot": "1", "largest_order": "100"}


def test_every_bad_key_is_reported() -> None:
    values = {"symbol": "VOD LN ", "name": "\ud800", "identifiers": {"isin": 1, "wkn": ""}, "tick": 0.01, "size": 1}
    with pytest.raises(InvalidKeysError) as caught:
        read_table(Instrument, values)
    keys = ["symbol", "name", "identifiers.isin", "identifiers.wkn", "tick", "lot", "largest_order", "size"]
    assert [problem.key for problem in caught.value.problems] == keys


@pytest.mark.parametrize("symbol", ["VOD LN", "^SPX", "AAPL  240119C00150000", "X"])
def test_symbol_may_have_inner_spaces_and_a_caret(symbol: str) -> None:
    assert read_table(Instrument, {"symbol": symbol} | TERMS).base_asset == symbol


def test_row_has_text_for_every_type() -> None:
    row = {"symbol": "NULL", "name": "null", "identifiers.ric": "VOD.L", "price_band": ""} | TERMS
    assert read_table(Instrument, read_row(Instrument, row)) == Instrument(
        symbol="NULL", name="null", identifiers=Identifiers(ric="VOD.L"), **TERMS
    )
    row = {"comp_id": "A-1", "participant": "A", "throttle": "TRUE", "time_decimals": "3", "ignored_tags": "5001 9303"}
    session = read_table(Session, read_row(Session, row))
    assert (session.throttle, session.time_decimals, session.ignored_tags) == (True, 3, (5001, 9303))
    with pytest.raises(InvalidKeysError, match='throttle: "maybe" is not allowed; allowed: true or false'):
        read_row(Session, row | {"throttle": "maybe"})


def test_row_is_a_merge_patch_in_which_an_empty_cell_removes() -> None:
    old = {"symbol": "VOD", "name": "Vodafone", "price_band": "5", "identifiers": {"ric": "VOD.L", "sedol": "BH4HKS3"}}
    patch = read_row(Instrument, {"symbol": "VOD", "price_band": " ", "identifiers.ric": "", "": ""})
    assert merge_patch(Instrument, old, patch) == {
        "symbol": "VOD",
        "name": "Vodafone",
        "identifiers": {"sedol": "BH4HKS3"},
    }
