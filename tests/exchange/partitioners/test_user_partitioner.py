"""The user partitioner routes tape records to each participant's stream."""

from collections.abc import Sequence
from typing import Any

import pytest

from exchange.partitioners.user_partitioner import UserPartitioner
from exchange.records.codec import encode
from exchange.records.positions import Outputs, Record
from exchange.records.trading.clock import MatcherHeartbeat
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.user_stream import FeedHeartbeat, Fill, Liquidity, decode_user_stream
from tests.kit.decoders import with_rules
from tests.kit.records import TRADE, UNITS, amend, invalid_order, order_attributes, participant_set
from tests.kit.symbol_partition import BUY, GTC, SELL, SymbolPartition, time_of


class PartitionerHarness:
    """A symbol partition whose tape is partitioned: ACME and CRUX in user-1, BOLT in user-2."""

    def __init__(self) -> None:
        self.symbols = SymbolPartition()
        self.partitioner = with_rules(UserPartitioner("sym-1"))
        self.position = 0
        for participant, user_partition in (("ACME", "user-1"), ("BOLT", "user-2"), ("CRUX", "user-1")):
            self.put("refdata", encode(participant_set(participant, user_partition)))

    def put(self, stream: str, payload: bytes) -> Outputs:
        record = Record(
            self.position,
            stream,
            stream_position=40,
            event_time=time_of(self.position),
            sequencing_time=time_of(self.position),
            payload=payload,
        )
        self.position += 1
        return list(self.partitioner.apply(*record))

    def tape(self, records: Sequence[Any]) -> Outputs:
        return [output for record in records for output in self.put("tape", encode(record))]


def test_non_trade_records_are_forwarded_unchanged() -> None:
    harness = PartitionerHarness()
    symbols = harness.symbols
    invalid = invalid_order("U1", RejectReason.UNKNOWN_SYMBOL, detail="ZZ", symbol="ZZ", msg_seq_num=2)
    records = [
        *symbols.order("ACME-1", "A1", BUY, 10, 990),
        *symbols.put("orders/BOLT/BOLT-1", invalid),
        *symbols.cancel("CRUX-1", "C1", "X", BUY),
        *symbols.cancel("ACME-2", "A2", "A1", BUY),
    ]
    assert harness.tape(records) == [
        (("user-1", "sym-1/ACME"), encode(records[0])),
        (("user-2", "sym-1/BOLT"), encode(records[1])),
        (("user-1", "sym-1/CRUX"), encode(records[2])),
        (("user-1", "sym-1/ACME"), encode(records[3])),
    ]


def test_trade_becomes_maker_then_taker_fill_without_counterparty() -> None:
    harness = PartitionerHarness()
    harness.symbols.order("ACME-1", "A1", SELL, 4, 1000, account="HOUSE")
    _, trade = harness.symbols.order("BOLT-2", "B1", BUY, 10, 1005, time_in_force=GTC)
    sell = {
        "participant": "ACME",
        "session": "ACME-1",
        "route": b"",
        "order_position": 5,
        "cl_ord_id": "A1",
        "attributes": order_attributes(SELL, quantity=4, price=1000, account="HOUSE"),
        "units": UNITS,
    }
    buy = {
        "participant": "BOLT",
        "session": "BOLT-2",
        "route": b"",
        "order_position": 6,
        "cl_ord_id": "B1",
        "attributes": order_attributes(BUY, quantity=10, price=1005, time_in_force=GTC),
        "units": UNITS,
    }
    maker = Fill(
        cause=6,
        ordinal=1,
        transact_time=time_of(6),
        **sell,
        cum_qty=4,
        leaves_qty=0,
        notional=4000,
        last_px=1000,
        last_qty=4,
        liquidity=Liquidity.ADDED,
        trade_number=1,
    )
    taker = Fill(
        cause=6,
        ordinal=2,
        transact_time=time_of(6),
        **buy,
        cum_qty=4,
        leaves_qty=6,
        notional=4000,
        last_px=1000,
        last_qty=4,
        liquidity=Liquidity.REMOVED,
        trade_number=1,
    )
    assert harness.tape([trade]) == [
        (("user-1", "sym-1/ACME"), encode(maker)),
        (("user-2", "sym-1/BOLT"), encode(taker)),
    ]


def test_self_trade_yields_two_fills() -> None:
    harness = PartitionerHarness()
    harness.symbols.order("ACME-1", "A1", SELL, 4, 1000)
    _, trade = harness.symbols.order("ACME-2", "A2", BUY, 4, 1000)
    outputs = harness.tape([trade])
    assert [stream for (_, stream), _ in outputs] == ["sym-1/ACME"] * 2
    assert [decode_user_stream(payload).cl_ord_id for _, payload in outputs] == ["A1", "A2"]


def test_one_feed_heartbeat_is_sent_per_user_partition() -> None:
    harness = PartitionerHarness()
    payload = encode(FeedHeartbeat(3, 999))
    assert harness.put("heartbeat", encode(MatcherHeartbeat(12, 999))) == [
        (("user-1", "sym-1/*"), payload),
        (("user-2", "sym-1/*"), payload),
    ]
    assert list(harness.put("heartbeat", b"\x92\x1e\x01")) == []


def test_unknown_participant_is_skipped_but_its_counterparty_gets_a_fill() -> None:
    harness = PartitionerHarness()
    (rejected,) = harness.symbols.order("NOBODY-1", "N1", BUY, 1, 1)
    assert harness.tape([rejected]) == []
    harness.symbols.order("ACME-1", "A1", SELL, 4, 1000)
    _, trade = harness.symbols.order("BOLT-1", "B1", BUY, 4, 1000)
    for half, expected in (("maker", ["sym-1/BOLT"]), ("taker", ["sym-1/ACME"])):
        with_unknown = amend(trade, **{half: amend(getattr(trade, half), participant="NOBODY")})
        outputs = harness.tape([with_unknown])
        assert [stream for (_, stream), _ in outputs] == expected
        assert decode_user_stream(outputs[0][1]).ordinal == (2 if half == "maker" else 1)


def test_input_rejected_is_not_forwarded() -> None:
    harness = PartitionerHarness()
    assert harness.tape(harness.symbols.put("orders/ACME/ACME-1", (99, 1))) == []


def test_a_participants_user_partition_never_changes() -> None:
    harness = PartitionerHarness()
    assert list(harness.put("refdata", encode(participant_set("ACME", "user-9")))) == []
    (accepted,) = harness.symbols.order("ACME-1", "A1", BUY, 10, 990)
    assert [partition for (partition, _), _ in harness.tape([accepted])] == ["user-1"]


@pytest.mark.parametrize(
    "payload",
    [
        b"",
        b"\xc1",
        b"\x92\x28\x01",
        encode((40, 1, 2, 3)),
        encode((40, 1, 2, 3, None)),
        encode((40, 1, 2, 3, {"a": 1})),
        encode((42, 1)),
        encode(amend(TRADE, maker=(1,))),
        encode(amend(TRADE, ordinal="1")),
        encode(amend(TRADE, maker=amend(TRADE.maker, participant={}))),
    ],
)
def test_malformed_tape_record_is_dropped(payload: bytes) -> None:
    assert list(PartitionerHarness().put("tape", payload)) == []


def test_trade_that_cannot_be_reencoded_is_dropped() -> None:
    harness = PartitionerHarness()
    assert len(harness.tape([amend(TRADE, ordinal=2**64 - 2)])) == 2
    assert harness.tape([amend(TRADE, ordinal=2**64 - 1)]) == []


@pytest.mark.parametrize("depth", [1, 510, 511, 512, 1019, 1020, 1021, 1022, 1023, 1024, 1025, 5000])
def test_deep_nesting_does_not_raise(depth: int) -> None:
    payload = encode(TRADE)
    for marker in ("ALFA", "ACME"):
        outputs = PartitionerHarness().put("tape", payload.replace(encode(marker), b"\x91" * depth + b"\x01", 1))
        assert len(outputs) == 0


def test_partitioner_reads_tape_heartbeats_and_reference_data() -> None:
    streams = ("orders/ACME/ACME-1", "refdata", "clock", "heartbeat", "tape", "streams", "new")
    assert [stream for stream in streams if UserPartitioner("sym-1").reads(stream)] == ["refdata", "heartbeat", "tape"]


def test_malformed_snapshot_is_rejected() -> None:
    with pytest.raises(ValueError, match="Expected `array`"):
        UserPartitioner("sym-1").restore({"state": b"\x91\x63"})
