"""Assets and ledger limits: config checks, and what the operator publishes to the clearing partition."""

from pathlib import Path

import pytest

from ordinal.admin.ledger_reference_data import find_missing_assets, missing_limits
from ordinal.config.loader import load_venue
from ordinal.errors import ConfigError
from ordinal.exchange.ledger.transactor.transactor import Transactor
from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.ledger.operations import DefineAsset, Submission
from ordinal.exchange.records.trading.reference_data import InstrumentAdded, InstrumentOptions, LimitSet
from tests.kit.configs import demo_venue, write_demo
from tests.kit.logs import write_log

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
    with pytest.raises(ConfigError, match=r"asset: unused; applies only to a venue with \[partition.clearing\]"):
        load_venue(write_demo(tmp_path, append=ALFA))


async def test_undeclared_asset_gets_the_finest_scale_that_its_instruments_need(tmp_path: Path) -> None:
    venue = load_venue(write_demo(tmp_path, ('lot = "1"', 'lot = "0.50"'), append=ALFA, clearing=True))
    added = [
        InstrumentAdded(f"{base}/{quote}", (1, 2, 1, decimals), 9, options=InstrumentOptions(base=base, quote=quote))
        for base, quote, decimals in (("BTC", "USD", 3), ("BTC", "EUR", 8), ("ETH", "BTC", 1))
    ]
    assets = await find_missing_assets(venue, tmp_path, [], added)
    assert {record.asset: record.scale for record in assets} == {
        "ALFA": 1, "BETA": 0, "GAMA": 0, "DLTA": 0, "USD": 2, "BTC": 8, "EUR": 2, "ETH": 1,
    }  # fmt: skip
    assert await find_missing_assets(venue, tmp_path, assets, added) == []


async def test_published_scale_cannot_change(tmp_path: Path) -> None:
    with pytest.raises(ConfigError) as raised:
        await find_missing_assets(demo_venue(clearing=True), tmp_path, [DefineAsset("USD", 4)], [])
    assert raised.value.lines == (
        f"{demo_venue(clearing=True).file}: asset[USD].scale: changed to 2; must keep the published value 4",
    )


async def test_asset_that_a_submitter_defined_keeps_its_scale(tmp_path: Path) -> None:
    submission = encode(Submission(DefineAsset("GOLD", 1)))
    ((_, transaction),) = Transactor("clearing").apply(0, "operations/ledger", 0, 0, 0, submission)
    await write_log(tmp_path, [("clearing", "transactions", "a", [transaction])], clearing=True)
    venue = demo_venue(clearing=True)
    published = await find_missing_assets(venue, tmp_path, [], [])
    whole, fine = (InstrumentAdded("GOLD", (1, 2, 1, decimals), 9) for decimals in (0, 2))
    assert await find_missing_assets(venue, tmp_path, published, [whole]) == [DefineAsset("GOLD", 1)]
    with pytest.raises(ConfigError, match="2 decimals are finer than asset GOLD; allowed: at most 1"):
        await find_missing_assets(venue, tmp_path, published, [fine])


def test_only_changed_limits_are_published_again(tmp_path: Path) -> None:
    published = missing_limits(demo_venue(clearing=True), [])
    changed = load_venue(write_demo(tmp_path, append="[limits]\ndeduplication_window = 7\n", clearing=True))
    assert missing_limits(changed, published) == [LimitSet("deduplication_window", 7)]


@pytest.mark.parametrize(("interval_ms", "expiries"), [(100, 1_000), (1_000, 10_000)])
def test_holds_expire_at_the_same_rate_with_any_tick_interval(tmp_path: Path, interval_ms: int, expiries: int) -> None:
    venue = load_venue(write_demo(tmp_path, append=f"[limits]\ntick_interval_ms = {interval_ms}\n", clearing=True))
    assert LimitSet("hold_expiries_per_tick", expiries) in missing_limits(venue, [])
