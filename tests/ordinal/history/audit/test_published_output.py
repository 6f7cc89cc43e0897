"""Finding the last input position with published output. Decoder decisions may only affect later positions."""

from pathlib import Path

from exchange.hosting.decoders import decoder_specs
from exchange.hosting.engine import open_local_history
from exchange.partitioners.projection import Projection
from exchange.records.codec import encode
from exchange.records.platform.projection import NotProjected, ProjectionEntry
from exchange.records.trading.clock import TICK_PAYLOAD
from exchange.records.trading.order_entry import Side
from ordinal.history.audit.replay import published_input_end
from tests.kit.decoders import rederive
from tests.kit.logs import write_derived_log, write_log
from tests.kit.records import new_order, position_quarantined

ENTRY = ProjectionEntry("user-1", "user-1", "records", "order_accepted")
SPECS = decoder_specs({"desk": ENTRY, "other": ENTRY})


def order(number: int, side: Side) -> bytes:
    return encode(new_order(f"C{number}", side, quantity=10, price=1050, msg_seq_num=number))


def ends(directory: Path) -> tuple[int, int]:
    log = open_local_history(directory)
    return published_input_end(log, SPECS["matcher"], "sym-1"), published_input_end(log, SPECS["partitioner"], "sym-1")


async def test_trade_maps_to_the_taker_order_and_its_reports_to_the_tape(tmp_path: Path) -> None:
    orders = [("sym-1", "orders/ACME/ACME-1", None, [order(1, Side.SELL), order(2, Side.BUY)])]
    await write_log(tmp_path, orders)
    assert ends(tmp_path) == (0, 0)
    directory = tmp_path / "derived"
    directory.mkdir()
    await write_derived_log(directory, orders)
    records = [(record.position, record.stream) for record in open_local_history(directory).records("sym-1")]
    assert records[-5:] == [(7, "orders/ACME/ACME-1"), (8, "streams"), (9, "tape"), (10, "tape"), (11, "tape")]
    assert ends(directory) == (8, 12)


async def test_feed_heartbeat_maps_to_its_matcher_heartbeat(tmp_path: Path) -> None:
    await write_derived_log(tmp_path, [("sym-1", "clock", "a", [TICK_PAYLOAD] * 3)])
    assert ends(tmp_path) == (9, 13)


async def test_projection_output_maps_to_its_source_records(tmp_path: Path) -> None:
    orders = [order(1, Side.SELL), order(2, Side.SELL)]
    await write_derived_log(tmp_path, [("sym-1", "orders/ACME/ACME-1", None, orders), ("sym-1", "clock", "a", [b""])])
    records = list(open_local_history(tmp_path).records("user-1"))
    reports = [(record.position, record.stream) for record in records if record.stream != "streams"]
    assert reports == [(1, "sym-1/ACME"), (2, "sym-1/ACME"), (4, "sym-1/*")]
    derived = [("user-1", it.stream, "a", [it.payload]) for it in rederive(lambda: Projection("desk", ENTRY), records)]
    for count, end in ((1, 2), (2, 3)):
        await write_log(tmp_path, derived[:count])
        assert published_input_end(open_local_history(tmp_path), SPECS["projection.desk"], "user-1") == end
    unread = encode(NotProjected("user-1", "sym-1/ACME", 1))
    quarantined = encode(position_quarantined("projection.other", partition="user-1", position=2))
    await write_log(tmp_path, [("command", "operator", None, [quarantined])])
    await write_log(tmp_path, [("user-1", "projection/user-1/other", "a", [*derived[0][3], unread])])
    assert published_input_end(open_local_history(tmp_path), SPECS["projection.other"], "user-1") == 3
    assert published_input_end(open_local_history(tmp_path), SPECS["partitioner"], "sym-1") == 15
