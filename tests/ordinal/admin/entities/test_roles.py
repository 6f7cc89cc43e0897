"""Which new listings need an administrator."""

from typing import Any

import pytest

from exchange.records.trading.entities import Instrument, InstrumentDefaults
from exchange.records.trading.reference_data import InstrumentDefaultsSet, InstrumentSet
from exchange.reference.venue_state import VenueState
from ordinal.admin.entities.roles import find_listing_privilege
from ordinal.config.instrument_defaults import complete_instruments

TERMS = {"tick": "0.01", "lot": "1", "largest_order": "100"}
CONTRACT = {"cash_settled": True, "max_price": "1"}
DELAY = "min_settlement_delay_s"


@pytest.mark.parametrize(
    ("defaults", "keys", "privilege"),
    [
        ({}, {"maker_fee": "0.1", "taker_fee": "0.2", "max_position": "5", "price_protection": "5%"}, None),
        ({}, {"maker_fee": "-50", "taker_fee": "50"}, '.maker_fee: loosening it from none to "-50"'),
        ({"maker_fee": "-1", "taker_fee": "1", DELAY: 600}, {}, None),
        ({"taker_fee": "1"}, {"taker_fee": "0"}, '.taker_fee: loosening it from "1" to "0"'),
        ({"max_position": "5"}, {"max_position": "6"}, '.max_position: loosening it from "5" to "6"'),
        ({"max_position": "5"}, {"max_position": "4"}, None),
        ({}, CONTRACT, None),
        ({}, CONTRACT | {DELAY: 600, "taker_fee": "1", "fee_basis": "symmetric"}, None),
        ({}, CONTRACT | {DELAY: 599}, f".{DELAY}: loosening it from 600 to 599"),
        ({DELAY: 5}, CONTRACT, None),
        ({DELAY: 5}, CONTRACT | {DELAY: 0}, f".{DELAY}: loosening it from 5 to 0"),
        ({}, {"base": "ALFA", "quote": "EUR"}, None),
        ({}, {"base": "ALFA"}, ": a second order book for the assets of ALFA"),
        ({}, {"base": "USD", "quote": "ALFA"}, ": a second order book for the assets of ALFA"),
    ],
)
def test_new_listing(defaults: dict[str, Any], keys: dict[str, Any], privilege: str | None) -> None:
    listed = InstrumentSet(Instrument(symbol="ALFA", **TERMS))
    state = VenueState([InstrumentDefaultsSet(InstrumentDefaults(**defaults)), listed])
    (new,) = complete_instruments([Instrument(symbol="NEW", **TERMS, **keys)], state.instrument_defaults, {})
    assert find_listing_privilege(state, new) == (privilege and f"instrument[NEW]{privilege}")
