"""Cancel on disconnect: detection, grace periods and reconnects. Time is measured in clock ticks."""

from typing import Any

import pytest
from msgspec import structs

from exchange.matching.connection_tracker import MAX_TRACKED_CONNECTIONS
from exchange.records.kinds import Kind
from exchange.records.platform.epochs import EpochBegan
from exchange.records.trading.order_entry import (
    GATEWAY_TIMEOUT_TICKS,
    DisconnectCompleted,
    GatewayAlive,
    SessionDisconnected,
)
from exchange.records.trading.reference_data import LimitSet
from exchange.records.trading.trade_tape import (
    CancelReason,
    ConnectionStateReported,
    InputRejected,
    OrderCanceled,
)
from tests.kit.records import UNITS, order_attributes, session_connected
from tests.kit.symbol_partition import BUY, GTC, SEQ_INDEX, SymbolPartition, time_of

GRACE = 3


class ConnectedPartition(SymbolPartition):
    """ACME-1 is connected to gateway-1 with fencing token 1, and has entered A1 (Day) and A2 (GTC)."""

    def __init__(self, **options: Any) -> None:
        super().__init__()
        self.connect(1, **options)
        self.order("ACME-1", "A1", BUY, 10, 990)
        self.order("ACME-1", "A2", BUY, 10, 980, time_in_force=GTC)
        self.order("ACME-2", "A3", BUY, 10, 970)

    def send(self, record: Any) -> list[Any]:
        return self.put("orders/ACME/ACME-1", record)

    def connect(
        self, fencing_token: int, instance_id: int = 1, cancels: bool = True, good_till_cancel: bool = False
    ) -> list[Any]:
        return self.send(
            session_connected(
                fencing_token=fencing_token,
                instance_id=instance_id,
                cancels=cancels,
                grace_ticks=GRACE,
                good_till_cancel=good_till_cancel,
                sequence_index=SEQ_INDEX,
                msg_seq_num=4,
            )
        )

    def disconnect(self, fencing_token: int = 1, cancels: bool = True) -> list[Any]:
        return self.send(SessionDisconnected(SEQ_INDEX, 4, fencing_token, cancels))

    def send_heartbeat(self, instance_id: int = 1) -> None:
        assert self.put("gateways/gateway-1", GatewayAlive(instance_id)) == []

    def ticks_until_canceled(self, max_ticks: int = 100) -> int | None:
        """Return the number of ticks until cancel on disconnect runs, or None if it exceeds `max_ticks`."""
        for ticks in range(1, max_ticks + 1):
            if self.tick():
                return ticks
        return None

    def live(self) -> list[str]:
        return [cl_ord_id for cl_ord_id, _, _ in self.book()[0]]


def test_day_orders_are_canceled_and_reported_after_the_grace_period() -> None:
    partition = ConnectedPartition()
    report = ConnectionStateReported(
        cause=9,
        ordinal=0,
        transact_time=time_of(9),
        participant="ACME",
        session="ACME-1",
        route=b"",
        fencing_token=1,
        canceled_for=0,
        good_till_cancel=False,
    )
    assert partition.disconnect() == [report]
    assert [partition.tick() for _ in range(GRACE)] == [[]] * GRACE
    assert partition.tick() == [
        OrderCanceled(
            cause=13,
            ordinal=0,
            transact_time=time_of(13),
            participant="ACME",
            session="ACME-1",
            route=b"",
            order_position=6,
            cl_ord_id="A1",
            attributes=order_attributes(BUY, quantity=10, price=990),
            units=UNITS,
            cum_qty=0,
            leaves_qty=0,
            notional=0,
            requester=None,
            reason=CancelReason.CANCEL_ON_DISCONNECT,
        ),
        ConnectionStateReported(
            cause=13,
            ordinal=1,
            transact_time=time_of(13),
            participant="ACME",
            session="ACME-1",
            route=b"",
            fencing_token=1,
            canceled_for=1,
            good_till_cancel=False,
        ),
    ]
    assert partition.live() == ["A2", "A3"]
    assert partition.ticks_until_canceled() is None


def test_gtc_orders_are_canceled_if_configured() -> None:
    partition = ConnectedPartition(good_till_cancel=True)
    partition.disconnect()
    assert partition.ticks_until_canceled() == GRACE + 1
    assert partition.live() == ["A3"]


@pytest.mark.parametrize("cancels", [False, True])
def test_orders_survive_if_disabled_or_after_a_clean_logout(cancels: bool) -> None:
    partition = ConnectedPartition(cancels=cancels)
    partition.disconnect(cancels=not cancels)
    assert partition.ticks_until_canceled() is None


def test_reconnect_voids_the_cancel_unless_its_token_is_stale() -> None:
    partition = ConnectedPartition()
    partition.disconnect()
    partition.connect(1)
    assert partition.ticks_until_canceled(GRACE) is None
    partition.connect(2)
    partition.disconnect(1)
    partition.send_heartbeat()
    assert partition.ticks_until_canceled(GATEWAY_TIMEOUT_TICKS) is None
    assert partition.live() == ["A1", "A2", "A3"]


def test_gateway_heartbeat_restarts_the_timeout() -> None:
    partition = ConnectedPartition()
    assert partition.ticks_until_canceled(GATEWAY_TIMEOUT_TICKS + GRACE) is None
    partition.send_heartbeat()
    assert partition.ticks_until_canceled() == GATEWAY_TIMEOUT_TICKS + GRACE + 1


@pytest.mark.parametrize(("interval_ms", "ticks"), [(100, 34), (200, 17), (1000, 4), (300, 34)])
def test_timeouts_are_independent_of_the_tick_interval(interval_ms: int, ticks: int) -> None:
    partition = ConnectedPartition()
    partition.put("refdata", LimitSet("tick_interval_ms", interval_ms))  # 300 is invalid, and ignored
    assert partition.ticks_until_canceled() == ticks  # the first tick after 3.3 s


def test_gateway_restart_disconnects_its_sessions() -> None:
    partition = ConnectedPartition()
    partition.send_heartbeat(2)
    assert partition.ticks_until_canceled() == GRACE + 1
    partition = ConnectedPartition()
    partition.send_heartbeat(2)
    partition.connect(2, instance_id=2)
    assert partition.ticks_until_canceled(GATEWAY_TIMEOUT_TICKS) is None


def test_gateway_that_restarts_with_an_earlier_clock_keeps_its_new_sessions() -> None:
    partition = ConnectedPartition(instance_id=9)
    partition.connect(2, instance_id=5)
    for _ in range(3):
        partition.send_heartbeat(9)  # the replaced instance
        partition.send_heartbeat(5)
        assert partition.ticks_until_canceled(GATEWAY_TIMEOUT_TICKS) is None


def test_new_epoch_restarts_timeout_and_grace_period() -> None:
    partition = ConnectedPartition()
    partition.ticks_until_canceled(GATEWAY_TIMEOUT_TICKS + GRACE)
    assert partition.put("epochs", EpochBegan("sym-1", 2, 0, ())) == []
    assert partition.ticks_until_canceled() == GATEWAY_TIMEOUT_TICKS + GRACE + 1
    partition = ConnectedPartition()
    partition.disconnect()
    partition.ticks_until_canceled(GRACE)
    partition.put("epochs", EpochBegan("sym-1", 2, 0, ()))
    assert partition.ticks_until_canceled() == GRACE + 1


def test_completing_a_disconnect_spares_orders_of_later_connections() -> None:
    partition = ConnectedPartition()
    partition.disconnect()
    partition.connect(2)
    partition.order("ACME-1", "A4", BUY, 10, 960)
    partition.replace("ACME-1", "A5", "A1", BUY, 9, 990)
    completed = DisconnectCompleted(SEQ_INDEX, 4, 1, True)
    *canceled, report = partition.send(completed)
    assert [order.cl_ord_id for order in canceled] == ["A5", "A2"]
    assert structs.astuple(report)[3:] == ("ACME", "ACME-1", b"", 2, 1, True)
    assert partition.live() == ["A3", "A4"]
    (again,) = partition.send(completed)
    assert structs.astuple(again)[3:] == structs.astuple(report)[3:]


def test_completing_an_evicted_disconnect_cancels_nothing() -> None:
    for connections, live in (
        (MAX_TRACKED_CONNECTIONS, ["A2", "A3"]),
        (MAX_TRACKED_CONNECTIONS + 1, ["A1", "A2", "A3"]),
    ):
        partition = ConnectedPartition()
        for fencing_token in range(2, 2 + connections):
            partition.connect(fencing_token)
        assert partition.send(DisconnectCompleted(SEQ_INDEX, 4, 1, False))[-1].canceled_for == 1
        assert partition.live() == live


def test_malformed_gateway_heartbeat_is_rejected() -> None:
    partition = SymbolPartition()
    (rejected,) = partition.put("gateways/gateway-1", (int(Kind.GATEWAY_ALIVE), -1))
    assert rejected == InputRejected(
        cause=5,
        ordinal=0,
        transact_time=time_of(5),
        stream="gateways/gateway-1",
        detail="not a valid record for this stream",
    )


def test_logon_that_a_replaced_gateway_instance_sequences_late_is_disconnected() -> None:
    partition = ConnectedPartition()
    partition.send_heartbeat(2)
    partition.connect(2, instance_id=1)
    assert partition.ticks_until_canceled() == GRACE + 1
