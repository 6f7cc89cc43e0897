"""The config's assets, ledger limits and `[schedule]`."""

from pathlib import Path

import pytest

from ordinal.admin.start import select_decoder_limits
from ordinal.config.loader import load_venue
from ordinal.errors import ConfigError
from tests.kit.configs import write_demo

TABLE = """
[schedule]
opening_auction = "09:00"
continuous = "09:30:15"
close = "16:00"
weekdays = ["Sun", "Mon"]
holidays = ["2027-12-25", 2027-01-01]
"""
ALFA = '[[asset]]\nname = "ALFA"\nscale = 1\n'


@pytest.mark.parametrize(
    ("replacements", "append", "error"),
    [
        (
            [('lot = "1"', 'lot = "0.25"')],
            ALFA,
            "instrument[ALFA].lot: 2 decimals are finer than asset ALFA; allowed: at most 1, the scale of the asset",
        ),
        (
            [('lot = "1"', 'lot = "1"\nbase = "USD"')],
            "",
            'instrument[ALFA].quote: "USD" is also the base asset; allowed: two different assets',
        ),
        ([], ALFA + ALFA, "asset[ALFA].name: defined 2 times; must be unique"),
        (
            [("scale = 2", "scale = 19")],
            "",
            "asset[USD].scale: 19 is not allowed; allowed: the number of decimal places, 0 to 18",
        ),
        (
            [('"clearer:sym-2:a", ', ""), ('"clearer:sym-2:b", ', "")],
            "",
            "partition.sym-2: no process runs clearer:sym-2:a or b; add at least one replica",
        ),
        (
            [],
            "[limits]\nstale_after_ms = 99\n",
            "limits.stale_after_ms: 99 is too small; allowed: at least 100",
        ),
    ],
)
def test_invalid_clearing_config_is_rejected(
    tmp_path: Path, replacements: list[tuple[str, str]], append: str, error: str
) -> None:
    file = write_demo(tmp_path, *replacements, append=append, clearing=True)
    with pytest.raises(ConfigError) as raised:
        load_venue(file)
    assert raised.value.lines == (f"{file}: {error}",)


def test_assets_require_a_ledger(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="asset: needs a ledger, and the venue has none"):
        load_venue(write_demo(tmp_path, append=ALFA))


@pytest.mark.parametrize(("interval_ms", "expiries"), [(100, 1_000), (1_000, 10_000)])
def test_holds_expire_at_the_same_rate_with_any_tick_interval(tmp_path: Path, interval_ms: int, expiries: int) -> None:
    venue = load_venue(write_demo(tmp_path, append=f"[limits]\ntick_interval_ms = {interval_ms}\n", clearing=True))
    assert select_decoder_limits(venue)["hold_expiries_per_tick"] == expiries


@pytest.mark.parametrize("day_end", ["16:00", "15:55"])
def test_day_end_at_the_close_or_in_the_closing_auction_is_rejected(tmp_path: Path, day_end: str) -> None:
    table = TABLE.replace("close =", 'closing_auction = "15:50"\nclose =')
    with pytest.raises(ConfigError) as raised:
        load_venue(write_demo(tmp_path, ('day_end = "00:00"', f'day_end = "{day_end}"'), append=table))
    assert raised.value.lines[0].endswith(
        f'venue.day_end: "{day_end}" would give the closing trades the next trade date; '
        'allowed: a time after schedule.close ("16:00")'
    )
    load_venue(write_demo(tmp_path, ('day_end = "00:00"', 'day_end = "16:01"'), append=table))


@pytest.mark.parametrize(
    ("old", "new", "error"),
    [
        ("16:00", "09:00", 'schedule.close: "09:00" is not allowed; allowed: a time after continuous ("09:30:15")'),
        ("12-25", "02-30", 'schedule.holidays: "2027-02-30" is not allowed; allowed: up to 500 dates'),
        ("Sun", "Sunday", 'schedule.weekdays: "Sunday" is not allowed; allowed: one or more of ["Mon", '),
    ],
)
def test_invalid_schedule_is_rejected(tmp_path: Path, old: str, new: str, error: str) -> None:
    with pytest.raises(ConfigError) as raised:
        load_venue(write_demo(tmp_path, append=TABLE.replace(old, new)))
    assert error in raised.value.lines[0]
