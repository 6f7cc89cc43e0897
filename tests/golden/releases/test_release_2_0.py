"""The golden log of 2.0.0 has a move, and an example of each rule that this release has changed.

The audit of that log therefore fails if a later release no longer reproduces one of them.
"""

from itertools import groupby
from pathlib import Path

import pytest

from exchange.hosting.engine import open_local_history
from exchange.records.registry import decode_record
from exchange.records.trading.market_data import BandChanged
from exchange.records.trading.order_entry import NewOrder, ReplaceOrder
from exchange.records.trading.reference_data import InstrumentSet
from exchange.records.trading.trade_tape import BandSet, OrderRejected, OrderReport, ReplaceRejected, Trade
from tests.golden.releases.recorder import unpack
from tests.ordinal.history.audit.outsider import read_blocks, read_records


@pytest.fixture(scope="module")
def backup(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return unpack("2.0.0", tmp_path_factory.mktemp("golden")) / "backup"


@pytest.fixture(scope="module")
def records(backup: Path) -> list[object]:
    """Return the records of the partition of ZETA, in which the recorder has used the new rules."""
    return [decode_record(it.payload) for it in open_local_history(backup).records("sym-1") if it.payload]


@pytest.fixture(scope="module")
def events(records: list[object]) -> list[str]:
    """Return a line for each reject, each trade and each change of an order, with the order's open quantity."""
    lines = []
    for record in records:
        if isinstance(record, ReplaceRejected | OrderRejected):
            lines.append(f"{record.cl_ord_id} {record.reject_reason.name}")
        elif isinstance(record, OrderReport):
            lines.append(f"{record.cl_ord_id} {type(record).__name__} {record.leaves_qty}")
        elif isinstance(record, Trade):
            lines.append(f"trade {record.quantity} at {record.price}{' in an auction' if record.is_auction else ''}")
    return lines


@pytest.mark.parametrize(
    ("reject", "following"),
    [
        ("BREAKS-BAND PRICE_OUTSIDE_BAND", "BAND OrderCanceled 0"),
        ("BREAKS-LARGEST-ORDER QUANTITY_TOO_LARGE", "LARGEST-ORDER OrderCanceled 0"),
        ("BREAKS-MAX-NOTIONAL NOTIONAL_TOO_LARGE", "MAX-NOTIONAL OrderCanceled 0"),
        ("BREAKS-MIN-NOTIONAL NOTIONAL_TOO_SMALL", "MIN-NOTIONAL OrderCanceled 0"),
        ("HAS-EXPIRED INVALID_EXPIRY", "EXPIRY OrderCanceled 0"),
        ("WOULD-TRADE POST_ONLY_WOULD_TRADE", "POST-ONLY OrderRestricted 4"),
        ("LACKS-FUNDS INSUFFICIENT_CREDIT", "RETREATS OrderCanceled 0"),
        ("WHILE-HALTED INSTRUMENT_HALTED", "HALT OrderCanceled 0"),
        ("WHILE-CLOSED MARKET_CLOSED", "CLOSE OrderCanceled 0"),
        ("DURING-SAFE-MODE SAFE_MODE", "MOVES OrderRestricted 4"),
    ],
)
def test_reject_for_a_state_or_limit_reduces_or_cancels_the_order(
    events: list[str], reject: str, following: str
) -> None:
    assert events[events.index(reject) + 1] == following


def test_replace_that_is_wrong_in_itself_changes_nothing(events: list[str]) -> None:
    assert events[events.index("WRONG-IN-ITSELF SAFE_MODE") + 1] == "DURING-SAFE-MODE SAFE_MODE"


def test_retreat_overtakes_an_order_that_waits_for_funds(records: list[object], events: list[str]) -> None:
    requests = [it.cl_ord_id for it in records if isinstance(it, NewOrder | ReplaceOrder)]
    assert requests[requests.index("WAITS") + 1] == "RETREATS"
    assert events[events.index("RETREATS OrderReplaced 10") + 1] == "WAITS INSUFFICIENT_CREDIT"


def test_post_only_orders_cross_in_an_auction(records: list[object], events: list[str]) -> None:
    post_only = [it for it in records if isinstance(it, OrderReport) and it.attributes.options]
    assert [it.cl_ord_id for it in post_only if it.attributes.options.post_only][-3:] == [
        "AUCTION-OFFER",
        "AUCTION-BID",
        "CROSSES",
    ]
    assert events[events.index("CROSSES OrderReplaced 1") + 1] == "trade 1 at 10200 in an auction"


def describe_band(record: BandSet | BandChanged) -> str:
    band, end = record.band, record.auction_end
    if band is None:
        return f"{record.symbol} none"
    words = [record.symbol, str(band.lowest), str(band.highest), band.rejects.name]
    if band.follows_bps is not None:
        words.append(f"follows {band.follows_bps}")
    if band.max_price is not None:
        words.append(f"max_price {band.max_price}")
    if end is not None:
        words.append("extended auction" if end.is_extended else "auction")
    return " ".join(words)


@pytest.mark.parametrize("kind", [BandSet, BandChanged])
def test_bands_are_published(records: list[object], kind: type[BandSet | BandChanged]) -> None:
    assert [describe_band(it) for it in records if isinstance(it, kind)] == [
        "ZETA 6000 14000 THROUGH",
        "MIST 54 100 THROUGH max_price 100",
        "ZETA 9000 11000 OUTSIDE follows 1000",  # the trade at 101 then adds no record
        "ZETA none",
        "ZETA 6060 14140 THROUGH auction",
        "ZETA 9180 11220 OUTSIDE follows 1000",
        "ZETA 9180 11220 NOTHING follows 1000",
        "ZETA 6120 14280 NOTHING auction",
        "ZETA 6120 14280 NOTHING extended auction",
        "ZETA 9180 11220 NOTHING follows 1000",
    ]


def test_the_new_rules_publish_the_band_of_an_existing_instrument(backup: Path) -> None:
    records = (decode_record(it.payload) for it in open_local_history(backup).records("sym-2") if it.payload)
    assert [describe_band(it) for it in records if isinstance(it, BandSet)] == ["DLTA 18000 22000 NOTHING follows 1000"]


def test_an_author_has_used_sudo(records: list[object]) -> None:
    authors = {it.instrument.symbol: it.who for it in records if isinstance(it, InstrumentSet)}
    assert authors["MIST"] == "user:root (sudo ana)"


def test_an_order_trades_after_a_move(backup: Path, events: list[str]) -> None:
    formats = (block_format for block_format, _, _, count, _ in read_blocks(backup / "log") if count)
    assert [block_format for block_format, _ in groupby(formats)] == [2, 1]
    assert events[-2:] == ["TAKES-THE-MOVED-OFFER OrderAccepted 4", "trade 4 at 10900"]


def test_an_auditor_reads_moved_blocks_after_retention(backup: Path) -> None:
    complete, remaining = (set(read_records(backup.with_name(it) / "log")) for it in ("backup", "after-removal"))
    removed_streams = {record.stream for record in complete - remaining}
    assert "tape" in removed_streams
    assert removed_streams.isdisjoint({"streams", "refdata", "operator"})
