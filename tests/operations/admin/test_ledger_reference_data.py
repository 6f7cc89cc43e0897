"""Assets and ledger limits: config checks, and what the operator publishes to the clearing partition."""

from pathlib import Path

import pytest

from exchange.records.clearing.operations import DefineAsset
from exchange.records.trading.reference_data import InstrumentAdded, InstrumentOptions, LimitSet
from operations.admin.ledger_reference_data import missing_assets, missing_limits
from operations.config.loader import load_venue
from operations.errors import ConfigError
from tests.operations.venues import CLEARING_DEMO, demo_venue, write_demo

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
            "[limits]\ndelivery_interval_ms = 501\nstale_after_ms = 1000\n",
            "limits.delivery_interval_ms: 501 is too large; allowed: at most 500, half of limits.stale_after_ms",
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
    with pytest.raises(ConfigError, match=r"asset: unused; applies only to a venue with \[partition.clearing\]"):
        load_venue(write_demo(tmp_path, append=ALFA))


def test_undeclared_asset_gets_the_finest_scale_that_its_instruments_need(tmp_path: Path) -> None:
    venue = load_venue(write_demo(tmp_path, ('lot = "1"', 'lot = "0.50"'), append=ALFA, clearing=True))
    added = [
        InstrumentAdded(f"{base}/{quote}", (1, 2, 1, decimals), 9, options=InstrumentOptions(base=base, quote=quote))
        for base, quote, decimals in (("BTC", "USD", 3), ("BTC", "EUR", 8), ("ETH", "BTC", 1))
    ]
    assets = missing_assets(venue, [], added)
    assert {record.asset: record.scale for record in assets} == {
        "ALFA": 1, "BETA": 0, "GAMA": 0, "DLTA": 0, "USD": 2, "BTC": 8, "EUR": 2, "ETH": 1,
    }  # fmt: skip
    assert missing_assets(venue, assets, added) == []


def test_published_scale_cannot_change() -> None:
    with pytest.raises(ConfigError) as raised:
        missing_assets(demo_venue(clearing=True), [DefineAsset("USD", 4)], [])
    assert raised.value.lines == (f"{CLEARING_DEMO}: asset[USD].scale: changed to 2; must keep the published value 4",)


def test_only_changed_limits_are_published_again(tmp_path: Path) -> None:
    published = missing_limits(demo_venue(clearing=True), [])
    changed = load_venue(write_demo(tmp_path, append="[limits]\ndeduplication_window = 7\n", clearing=True))
    assert missing_limits(changed, published) == [LimitSet("deduplication_window", 7)]
