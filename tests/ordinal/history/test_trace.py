"""A trace contains every record that an order caused or that refers to it, and no others."""

from io import StringIO
from pathlib import Path

import pytest
from rich.console import Console

from exchange.hosting.engine import open_local_history
from exchange.records.codec import encode
from exchange.records.positions import End
from exchange.records.trading.operator_commands import CancelOnBehalf
from exchange.records.trading.order_entry import (
    OrderType,
    Side,
    decode_order_stream,
)
from exchange.records.trading.reference_data import LimitSet
from exchange.streams.api import HistoryRemovedError, LogError, RecordsLostError
from exchange.streams.local.history import LocalHistory
from exchange.streams.retention import REMOVE
from ordinal.errors import CheckFailedError, UsageError
from ordinal.history.order_search import find_orders
from ordinal.history.trace import TraceEntry, print_trace, trace_order
from ordinal.history.venue_log import observer_config, read_log
from tests.exchange.streams.local.storage import sealed_log
from tests.kit.configs import DEMO, demo_venue
from tests.kit.logs import Writes, write_derived_log, write_log
from tests.kit.program import ordinal
from tests.kit.records import (
    UNITS,
    bust_trade,
    cancel_order,
    instrument_set,
    new_order,
    participant_set,
    poss_dup_request,
    refuse,
    replace_order,
    rules_set,
    status_request,
)

pytestmark = pytest.mark.long

ACME, BOLT = "orders/ACME/ACME-1", "orders/BOLT/BOLT-1"
BUY, SELL = Side.BUY, Side.SELL


def order(seq_num: int, cl_ord_id: str, side: Side, quantity: int, symbol: str = "ALFA") -> bytes:
    return encode(new_order(cl_ord_id, side, quantity=quantity, price=1050, symbol=symbol, msg_seq_num=seq_num))


def replace(seq_num: int, cl_ord_id: str, orig_cl_ord_id: str, quantity: int) -> bytes:
    request = replace_order(
        cl_ord_id, orig_cl_ord_id=orig_cl_ord_id, side=SELL, quantity=quantity, price=1050, msg_seq_num=seq_num
    )
    return encode(request)


ORDERS: Writes = [
    ("sym-1", ACME, None, [order(1, "A1", SELL, 100), order(2, "A2", SELL, 100)]),  # 6, 7
    ("sym-1", BOLT, None, [order(1, "A1", BUY, 40)]),  # 9, after the binding of its stream
    ("sym-1", ACME, None, [replace(3, "A3", "A1", 90)]),  # 10
    (
        "sym-1",
        ACME,
        None,
        [encode(cancel_order("A4", orig_cl_ord_id="A1", side=SELL, msg_seq_num=4))],
    ),  # 11: by an old ClOrdID
    ("sym-1", ACME, None, [encode(status_request("A3", request_id="S1", side=SELL, msg_seq_num=5))]),  # 12
    ("sym-1", ACME, None, [encode(status_request("A3", request_id="S2", side=BUY, msg_seq_num=6))]),  # 13: wrong side
    ("sym-1", BOLT, None, [encode(cancel_order("B2", orig_cl_ord_id="A1", msg_seq_num=2))]),  # 14: BOLT's own A1
    ("sym-1", "operator", None, [encode(CancelOnBehalf(6, "ops", "asked"))]),  # 16
    (
        "sym-1",
        ACME,
        None,
        [encode(cancel_order("A7", orig_cl_ord_id="NONE", order_position=6, side=SELL, msg_seq_num=7))],
    ),  # 17: too late
]


def trace(directory: Path, order_id: str, durable: dict[str, End] | None = None) -> list[TraceEntry]:
    return trace_order(
        demo_venue(),
        read_log(observer_config(demo_venue(), directory)),
        durable or {},
        order_id,
        lambda name, done, total: None,
    )[0]


def outline(traced: list[TraceEntry]) -> list[str]:
    return [
        f"{entry.partition} {entry.record.stream} {entry.kind} {entry.exec_id or '-'} "
        f"{'-' if entry.request is None else ' '.join(map(str, entry.request))}"
        for entry in traced
    ]


async def test_trace_has_the_terms_of_a_refused_replace_and_the_cancel_that_names_it(tmp_path: Path) -> None:
    refused = encode(refuse(decode_order_stream(replace(2, "A2", "A1", 10))))
    cancel = encode(cancel_order("A3", orig_cl_ord_id="A2", side=SELL, msg_seq_num=3))
    requests = [order(1, "A1", SELL, 100), refused, cancel]
    await write_derived_log(
        tmp_path, [("sym-1", "refdata", None, [encode(rules_set())]), ("sym-1", ACME, None, requests)]
    )
    traced = [entry for entry in trace(tmp_path, "sym-1-7") if entry.partition == "sym-1"]
    assert [entry.kind for entry in traced] == [
        "new_order", "refused_replace", "cancel_order",
        "order_accepted", "replace_rejected", "order_restricted", "order_canceled",
    ]  # fmt: skip
    shown = traced[1].describe(UNITS)
    assert (shown["quantity"], shown["price"], shown["reject_reason"]) == ("10", "10.50", "THROTTLED")
    assert traced[1].to_json()["payload"]["terms"]["quantity"] == 10


async def test_trace_lists_all_related_records_in_order(tmp_path: Path) -> None:
    await write_derived_log(tmp_path, ORDERS)
    responses = [
        "order_accepted sym-1-6-0 ACME-1 1 1",
        "trade sym-1-9-1 -",
        "order_replaced sym-1-10-0 ACME-1 1 3",
        "cancel_rejected - ACME-1 1 4",
        "order_status - ACME-1 1 5",
        "status_unknown - ACME-1 1 6",
        "order_canceled sym-1-16-0 -",
        "cancel_rejected - ACME-1 1 7",
    ]
    assert outline(trace(tmp_path, "sym-1-6")) == [
        f"sym-1 {ACME} new_order - ACME-1 1 1",
        f"sym-1 {ACME} replace_order - ACME-1 1 3",
        f"sym-1 {ACME} cancel_order - ACME-1 1 4",
        f"sym-1 {ACME} status_request - ACME-1 1 5",
        f"sym-1 {ACME} status_request - ACME-1 1 6",
        "sym-1 operator cancel_on_behalf - -",
        f"sym-1 {ACME} cancel_order - ACME-1 1 7",
        *(f"sym-1 tape {answer}" for answer in responses),
        *(f"user-1 sym-1/ACME {answer}".replace(" trade ", " fill ") for answer in responses),
    ]


async def test_taker_trace_has_only_its_own_side_and_requests(tmp_path: Path) -> None:
    await write_derived_log(tmp_path, ORDERS)
    traced = trace(tmp_path, "sym-1-9")
    assert outline(traced) == [
        f"sym-1 {BOLT} new_order - BOLT-1 1 1",
        f"sym-1 {BOLT} cancel_order - BOLT-1 1 2",
        "sym-1 tape order_accepted sym-1-9-0 BOLT-1 1 1",
        "sym-1 tape trade sym-1-9-2 -",
        "sym-1 tape cancel_rejected - BOLT-1 1 2",
        "user-2 sym-1/BOLT order_accepted sym-1-9-0 BOLT-1 1 1",
        "user-2 sym-1/BOLT fill sym-1-9-2 -",
        "user-2 sym-1/BOLT cancel_rejected - BOLT-1 1 2",
    ]
    trade = traced[3].subject
    assert (trade.participant, trade.last_qty, trade.leaves_qty) == ("BOLT", 40, 0)


async def test_trade_id_is_shown_and_leads_to_both_orders(tmp_path: Path) -> None:
    sweep = ("sym-1", BOLT, None, [order(1, "B1", BUY, 150)])  # 9: it trades with 6, and then with 7
    bust = ("sym-1", "operator", None, [encode(bust_trade(9, trade_number=2, who="ops", why="asked"))])
    await write_derived_log(tmp_path, [ORDERS[0], sweep, bust])
    traced = trace(tmp_path, "sym-1-7")
    expected = dict.fromkeys(("trade", "fill", "trade_amended", "fill_amended"), "sym-1-9-T2")
    expected |= {"new_order": None, "order_accepted": None}
    assert {entry.kind: entry.describe(UNITS).get("trade_id") for entry in traced} == expected
    assert {entry.kind: entry.to_json()["trade_id"] for entry in traced} == expected

    def find(trade_id: str) -> list[str]:
        matches = find_orders(demo_venue(), open_local_history(tmp_path), {}, trade_id, lambda *_: None)
        return [match.order_id for match in matches]

    assert (find("sym-1-9-T1"), find("sym-1-9-T2")) == (["sym-1-6", "sym-1-9"], ["sym-1-7", "sym-1-9"])
    for absent in ("sym-1-9-T0", "sym-1-9-T3", "sym-1-6-T1", "sym-1-11-T2", "sym-2-9-T1"):
        with pytest.raises(CheckFailedError, match="no order has this"):
            find(absent)


def resent(request: bytes, poss_resend: bool = False) -> bytes:
    return encode(
        poss_dup_request(decode_order_stream(request), orig_sending_time=1, sending_time=2, poss_resend=poss_resend)
    )


async def test_resent_order_is_traced(tmp_path: Path) -> None:
    requests = [
        resent(order(1, "A1", SELL, 100)),  # 6
        resent(replace(2, "A2", "A1", 90)),
        resent(order(3, "A2", SELL, 100), poss_resend=True),
        resent(order(4, "A4", SELL, 100), poss_resend=True),
    ]
    await write_derived_log(tmp_path, [("sym-1", ACME, None, requests)])
    traced, units = trace_order(
        demo_venue(), open_local_history(tmp_path), {}, "sym-1-6", lambda name, done, total: None
    )
    responses = [
        "order_accepted sym-1-6-0 ACME-1 1 1",
        "order_replaced sym-1-7-0 ACME-1 1 2",
        "order_status - ACME-1 1 3",
    ]
    assert outline(traced) == [
        f"sym-1 {ACME} poss_dup_request - ACME-1 1 1",
        f"sym-1 {ACME} poss_dup_request - ACME-1 1 2",
        f"sym-1 {ACME} poss_dup_request - ACME-1 1 3",
        *(f"sym-1 tape {answer}" for answer in responses),
        *(f"user-1 sym-1/ACME {answer}" for answer in responses),
    ]
    out = StringIO()
    print_trace(traced[:1], units, Console(file=out))
    shown = out.getvalue().splitlines()[1]
    attributes = "side=SELL symbol=ALFA order_type=LIMIT time_in_force=DAY quantity=100 price=10.50"
    assert shown.endswith(f"kind=new_order cl_ord_id=A1 {attributes}")
    with pytest.raises(CheckFailedError) as caught:
        trace(tmp_path, "sym-1-8")  # answered with the first order's status
    assert caught.value.lines == ("sym-1-8: no order has this OrderID",)


async def test_same_position_in_another_partition_is_a_different_order(tmp_path: Path) -> None:
    gama = [encode(instrument_set("GAMA", (1, 2, 1, 0), 1_000)), encode(participant_set("BOLT", "user-2"))]
    orders = [order(seq_num, f"B{seq_num}", SELL, 10, "GAMA") for seq_num in range(1, 5)]  # 4 to 7
    await write_derived_log(tmp_path, [*ORDERS[:1], ("sym-2", "refdata", None, gama), ("sym-2", BOLT, None, orders)])
    assert outline(trace(tmp_path, "sym-1-6")) == [
        f"sym-1 {ACME} new_order - ACME-1 1 1",
        "sym-1 tape order_accepted sym-1-6-0 ACME-1 1 1",
        "user-1 sym-1/ACME order_accepted sym-1-6-0 ACME-1 1 1",
    ]
    assert outline(trace(tmp_path, "sym-2-6")) == [
        f"sym-2 {BOLT} new_order - BOLT-1 1 3",
        "sym-2 tape order_accepted sym-2-6-0 BOLT-1 1 3",
        "user-2 sym-2/BOLT order_accepted sym-2-6-0 BOLT-1 1 3",
    ]


async def test_reused_cl_ord_id_belongs_to_the_new_order(tmp_path: Path) -> None:
    forget = encode(LimitSet("remembered_orders", 1))
    ended = [
        encode(new_order(f"A{n}", BUY, quantity=5, order_type=OrderType.MARKET, msg_seq_num=n)) for n in range(1, 5)
    ]
    reused = [order(5, "A1", SELL, 9), encode(cancel_order("A6", orig_cl_ord_id="A1", side=SELL, msg_seq_num=6))]
    await write_derived_log(tmp_path, [("sym-1", "refdata", None, [forget]), ("sym-1", ACME, None, [*ended, *reused])])
    assert outline(trace(tmp_path, "sym-1-7")) == [
        f"sym-1 {ACME} new_order - ACME-1 1 1",
        "sym-1 tape order_accepted sym-1-7-0 ACME-1 1 1",
        "sym-1 tape order_canceled sym-1-7-1 -",
        "user-1 sym-1/ACME order_accepted sym-1-7-0 ACME-1 1 1",
        "user-1 sym-1/ACME order_canceled sym-1-7-1 -",
    ]
    assert outline(trace(tmp_path, "sym-1-11"))[1] == f"sym-1 {ACME} cancel_order - ACME-1 1 6"


async def test_table_shows_decimal_prices_and_json_the_raw_record(tmp_path: Path) -> None:
    await write_derived_log(tmp_path, ORDERS[:1])
    traced, units = trace_order(
        demo_venue(), open_local_history(tmp_path), {}, "sym-1-7", lambda name, done, total: None
    )
    out = StringIO()
    print_trace(traced, units, Console(file=out, width=80))
    lines = [line.split() for line in out.getvalue().splitlines()]
    unfilled = ["cum_qty=0", "leaves_qty=100"]
    assert [line[:3] + line[4:] for line in lines] == [
        ["partition", "position", "stream", "kind", "ExecID", "session", "seq_index", "MsgSeqNum", "details"],
        [
            "sym-1", "7", f"{ACME}[1]", "new_order", "-", "ACME-1", "1", "2", "cl_ord_id=A2", "side=SELL",
            "symbol=ALFA", "order_type=LIMIT", "time_in_force=DAY", "quantity=100", "price=10.50",
        ],
        ["sym-1", "10", "tape[1]", "order_accepted", "sym-1-7-0", "ACME-1", "1", "2", *unfilled],
        ["user-1", "2", "sym-1/ACME[1]", "order_accepted", "sym-1-7-0", "ACME-1", "1", "2", *unfilled],
    ]  # fmt: skip
    first = traced[0].to_json()
    assert {key: first[key] for key in ("partition", "position", "exec_id", "request")} == {
        "partition": "sym-1", "position": 7, "exec_id": None,
        "request": {"session": "ACME-1", "sequence_index": 1, "msg_seq_num": 2},
    }  # fmt: skip
    assert first["payload"]["attributes"]["price"] == 1050


async def test_narrow_terminal_drops_columns(tmp_path: Path) -> None:
    await write_derived_log(tmp_path, ORDERS[:1])
    traced, units = trace_order(
        demo_venue(), open_local_history(tmp_path), {}, "sym-1-7", lambda name, done, total: None
    )

    def shown(width: int) -> list[str]:
        out = StringIO()
        print_trace(traced, units, Console(file=out, width=width, force_terminal=True, color_system=None))
        return [line.rstrip() for line in out.getvalue().splitlines()]

    assert shown(80) == [
        "partition  position  kind            details",
        "sym-1      7         new_order       cl_ord_id=A2 side=SELL symbol=ALFA",
        "                                     order_type=LIMIT time_in_force=DAY",
        "                                     quantity=100 price=10.50",
        "sym-1      10        order_accepted  cum_qty=0 leaves_qty=100",
        "user-1     2         order_accepted  cum_qty=0 leaves_qty=100",
    ]
    assert shown(130)[0].split() == ["partition", "position", "time", "kind", "ExecID", "session", "details"]
    assert len(shown(300)) == 4


@pytest.mark.parametrize("error", [HistoryRemovedError("removed"), RecordsLostError("lost", 1)])
async def test_order_is_traced_although_older_reports_are_gone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: LogError
) -> None:
    await write_derived_log(tmp_path, ORDERS[:1])
    read = LocalHistory.stream_records

    def read_retained(history: LocalHistory, partition: str, stream: str, first: int = 0) -> object:
        if (partition, stream, first) == ("user-1", "sym-1/ACME", 0):
            raise error
        return read(history, partition, stream, first)

    monkeypatch.setattr(LocalHistory, "stream_records", read_retained)
    assert outline(trace(tmp_path, "sym-1-7"))[2:] == ["user-1 sym-1/ACME order_accepted sym-1-7-0 ACME-1 1 2"]


async def test_records_not_yet_durable_are_omitted(tmp_path: Path) -> None:
    await write_derived_log(tmp_path, ORDERS)
    durable = {"sym-1": End(10), "user-1": End(0)}
    assert outline(trace(tmp_path, "sym-1-6", durable)) == [f"sym-1 {ACME} new_order - ACME-1 1 1"]


async def test_malformed_and_unknown_order_ids_raise_different_errors(tmp_path: Path) -> None:
    await write_derived_log(tmp_path, ORDERS)
    for malformed in ("x", "sym-1", "sym-9-1", "user-1-1", "sym-1-01", "sym-1--1"):
        with pytest.raises(UsageError):
            trace(tmp_path, malformed)
    for absent in ("sym-1-0", "sym-1-10", "sym-1-99999", "sym-2-1"):
        with pytest.raises(CheckFailedError) as caught:
            trace(tmp_path, absent)
        assert caught.value.lines == (f"{absent}: no order has this OrderID",)


async def test_orders_are_found_by_any_of_their_identifiers(tmp_path: Path) -> None:
    later = [
        order(8, "R1", SELL, 1, "NONE"),  # 18: rejected
        order(9, "sym-1-0", SELL, 1),
        encode(cancel_order("C2", orig_cl_ord_id="A2", side=SELL, msg_seq_num=10)),
    ]
    await write_derived_log(tmp_path, [*ORDERS, ("sym-1", ACME, None, later)])

    def find(identifier: str) -> list[str]:
        matches = find_orders(demo_venue(), open_local_history(tmp_path), {}, identifier, lambda *_: None)
        return [f"{match.order_id} {match.session}" for match in matches]

    for identifier in ("sym-1-6", "sym-1-6-0", "sym-1-9-1", "sym-1-16-0", "A3", "A7"):
        assert find(identifier) == ["sym-1-6 ACME-1"]
    assert find("sym-1-9-2") == ["sym-1-9 BOLT-1"]
    assert find("A1") == ["sym-1-6 ACME-1", "sym-1-9 BOLT-1"]
    assert find("R1") == find("sym-1-18-0") == ["sym-1-18 ACME-1"]
    assert find("sym-1-0") == ["sym-1-19 ACME-1"]
    assert find("C2") == ["sym-1-7 ACME-1"]
    unanswered = find_orders(demo_venue(), open_local_history(tmp_path), {"sym-1": End(7)}, "sym-1-6", lambda *_: None)
    assert [match.order_id for match in unanswered] == ["sym-1-6"]
    for absent in ("A", "ALFA", "sym-1-10", "sym-1-6-9", "sym-1-99999", "\udcff"):
        with pytest.raises(CheckFailedError, match="no order has this OrderID, ExecID or ClOrdID"):
            find(absent)


async def test_retained_records_are_found_although_earlier_ones_were_removed(tmp_path: Path) -> None:
    complete, data = tmp_path / "complete", tmp_path / "data"
    complete.mkdir()
    data.mkdir()
    await write_derived_log(complete, ORDERS)
    tape = [record.payload for record in open_local_history(complete).stream_records("sym-1", "tape")]
    await sealed_log.write(data)
    tape = [record.payload for record in open_local_history(data).stream_records("sym-1", "tape")] + tape
    await write_log(data, [("sym-1", "tape", "a", tape)])  # a replica starts at the stream's beginning
    await sealed_log.retain(data, REMOVE, sealed_log.SEALED)
    matches = find_orders(demo_venue(), open_local_history(data), {}, "A1", lambda *_: None)
    assert [match.order_id for match in matches] == ["sym-1-6", "sym-1-9"]
    with pytest.raises(CheckFailedError, match=r"; sym-1 has removed records, and was searched from position \d+; "):
        find_orders(demo_venue(), open_local_history(data), {}, "absent", lambda *_: None)
    shown = ordinal("tail", str(DEMO), "sym-1", "--stream", "tape", "--data", str(data))
    assert (shown.stderr, len(shown.stdout.splitlines())) == ("", 14)
