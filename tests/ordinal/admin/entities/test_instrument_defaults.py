"""Which instruments get the venue's defaults, and what a start makes of a config that has them."""

from pathlib import Path
from typing import Any

import msgspec
import pytest

from exchange.records.tables import read_table
from exchange.records.trading.entities import Instrument, InstrumentDefaults
from exchange.records.trading.reference_data import InstrumentDefaultsSet, InstrumentSet
from exchange.reference.venue_state import VenueState
from ordinal.admin.entities.updates import UpdateReader
from ordinal.cli.app import run_command
from ordinal.config.loader import load_venue
from ordinal.config.venue import Venue
from ordinal.errors import ConfigError
from tests.kit.configs import demo_venue, replace_once

FACTS = demo_venue(clearing=True).facts
SPOT = {"symbol": "X", "tick": "0.5", "lot": "1", "largest_order": "10"}
FUTURE = SPOT | {"cash_settled": True}
CONTRACT = FUTURE | {"max_price": "100"}
FOR_ALL = {"price_protection": "10%", "taker_fee": "1", "max_position": "10000"}
DEFAULTS = FOR_ALL | {"fee_basis": "symmetric", "min_settlement_delay_s": 600}


def read(table: dict[str, Any], old: dict[str, Any] | None = None, merges: bool = False) -> tuple[Any, list[str]]:
    """Return the keys of the instrument that a table gives, and its problems, including those that need `confirm`."""
    state = VenueState([InstrumentDefaultsSet(read_table(InstrumentDefaults, DEFAULTS))])
    state.apply(None if old is None else InstrumentSet(read_table(Instrument, old)))
    reader = UpdateReader(state, FACTS)
    instruments = reader.read(Instrument, [table], merges)
    keys = msgspec.to_builtins(instruments[0]) if instruments else {}
    problems = [f"{it.key}: {it.message}" for it in (*reader.problems, *reader.loosened)]
    return {key: value for key, value in keys.items() if key in DEFAULTS}, problems


@pytest.mark.parametrize("merges", [False, True])
@pytest.mark.parametrize(
    ("table", "expected"),
    [
        (CONTRACT, DEFAULTS),
        (CONTRACT | dict.fromkeys(DEFAULTS), DEFAULTS),
        (CONTRACT | {"taker_fee": "0", "fee_basis": "value"}, DEFAULTS | {"taker_fee": "0", "fee_basis": "value"}),
        (FUTURE, FOR_ALL | {"min_settlement_delay_s": 600}),
        (SPOT, FOR_ALL),
    ],
)
def test_new_instrument_gets_the_defaults_that_fit_it(table: dict[str, Any], expected: Any, merges: bool) -> None:
    assert read(table, merges=merges) == (expected, [])


def test_default_that_does_not_fit_the_lot_is_named() -> None:
    (problem,) = read(CONTRACT | {"lot": "3", "largest_order": "9"})[1]
    assert problem.startswith("instrument[X].max_position: 10000 is not allowed; allowed: a multiple of the lot size")
    assert problem.endswith("; that value is from instrument_defaults, so state another")


@pytest.mark.parametrize("merges", [False, True])
@pytest.mark.parametrize("held", [{}, DEFAULTS])
def test_existing_instrument_stays_as_it_is(held: dict[str, Any], merges: bool) -> None:
    assert read(CONTRACT, CONTRACT | held, merges) == (held, [])


def test_omitting_another_value_needs_confirm_and_a_null_removes_it() -> None:
    old = CONTRACT | {"taker_fee": "2"}
    keys, (problem,) = read(CONTRACT, old)
    assert keys == {"taker_fee": "1"}
    assert problem.startswith(
        'instrument[X].taker_fee: omitted, which would change it from "2" to the venue\'s default'
    )
    assert read(CONTRACT | {"taker_fee": None}, old) == ({}, [])


def write_template(directory: Path, template: str, *changes: tuple[str, str]) -> Venue:
    assert run_command(["init", str(directory), "--template", template]) == 0
    config = directory / "venue.toml"
    config.write_text(replace_once(config.read_text(), *changes))
    return load_venue(config)


@pytest.mark.parametrize(("template", "protection"), [("spot", "5%"), ("prediction", "10%")])
def test_templates_protect_their_first_and_later_instruments(template: str, protection: str, tmp_path: Path) -> None:
    entities = write_template(tmp_path, template).entities
    assert entities.instrument_defaults is not None
    assert [it.price_protection for it in (*entities.instruments, entities.instrument_defaults)] == [protection] * 2


def test_config_is_checked_with_its_defaults(tmp_path: Path) -> None:
    write_template(tmp_path / "a", "prediction", ('lot = "1"', 'lot = "1"\nmaker_fee = "-1"'))
    with pytest.raises(ConfigError, match=r"instrument\[RAIN].price_protection: .* from instrument_defaults"):
        write_template(tmp_path / "b", "prediction", ('"10%"', '"0.005"'))


@pytest.mark.parametrize(
    ("table", "expected"), [(SPOT, ("5", 60)), (SPOT | {"price_band": "2"}, ("2", 60)), (CONTRACT, (None, None))]
)
def test_spot_template_gives_a_band_with_auctions_to_all_but_a_collateralized_contract(table, expected, tmp_path):
    assert run_command(["init", str(tmp_path)]) == 0
    venue = load_venue(tmp_path / "venue.toml")
    reader = UpdateReader(VenueState([InstrumentDefaultsSet(venue.instrument_defaults)]), FACTS)
    (added,), (listed,) = reader.read(Instrument, [table], False), venue.entities.instruments
    assert [(it.price_band, it.volatility_auction_s) for it in (added, listed)] == [expected, ("5", 60)]
