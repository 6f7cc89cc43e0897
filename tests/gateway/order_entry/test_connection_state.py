"""Connection state records, and the agreement of partitions on cancel on disconnect."""

import random
from collections.abc import Iterator

import pytest

from exchange.matching import connection_tracker
from exchange.matching.matcher import Matcher
from exchange.records.codec import encode
from exchange.records.kinds import Kind
from exchange.records.registry import decode_record
from exchange.records.trading.order_entry import (
    DisconnectCompleted,
    GatewayAlive,
    SessionDisconnected,
    Side,
)
from exchange.records.trading.trade_tape import ConnectionStateReported, OrderAccepted, OrderCanceled
from gateway.order_entry.connection_state import DisconnectSettings, SessionConnectionState
from gateway.sessions.handler import ConnectionEnd
from tests.kit.decoders import with_rules
from tests.kit.records import instrument_set, new_order, participant_set, session_connected

ENABLED = DisconnectSettings(cancels=True, grace_ticks=2)


def report(fencing_token: int, canceled_for: int, good_till_cancel: bool = False) -> tuple[object, ...]:
    return ConnectionStateReported(
        cause=9,
        ordinal=0,
        transact_time=1,
        participant="ACME",
        session="CL1",
        route=b"",
        fencing_token=fencing_token,
        canceled_for=canceled_for,
        good_till_cancel=good_till_cancel,
    )


def test_logon_overrides_the_cancel_on_disconnect_setting() -> None:
    settings, logons = DisconnectSettings(grace_ticks=7), ({}, {b"8013": b"N"}, {b"8013": b"Y"})
    assert [settings.at_logon(fields).cancels for fields in logons] == [False, False, True]
    assert [ENABLED.at_logon(fields).cancels for fields in logons] == [True, False, True]
    connection_state = SessionConnectionState(("sym-1",), settings.at_logon({b"8013": b"Y"}), 5)
    assert connection_state.begin("gateway-1", 4, 2, 17) == encode(
        session_connected(fencing_token=5, instance_id=4, cancels=True, grace_ticks=7, sequence_index=2, msg_seq_num=17)
    )


@pytest.mark.parametrize("end", ConnectionEnd)
def test_only_a_lost_connection_cancels_unless_always_is_set(end: ConnectionEnd) -> None:
    for settings, cancels in (
        (ENABLED, end is ConnectionEnd.LOST),
        (DisconnectSettings(cancels=True, always=True), True),
        (DisconnectSettings(always=True), False),
    ):
        payloads = SessionConnectionState((), settings, 5).end(end, 2, 17)
        assert payloads == [encode(SessionDisconnected(2, 17, 5, cancels))]


def test_disconnect_without_a_grace_period_does_not_wait_for_a_clock_tick() -> None:
    connection_state = SessionConnectionState((), DisconnectSettings(True, grace_ticks=0, good_till_cancel=True), 5)
    assert connection_state.end(ConnectionEnd.LOST, 2, 17) == [
        encode(SessionDisconnected(2, 17, 5, True)),
        encode(DisconnectCompleted(2, 17, 5, True)),
    ]
    assert connection_state.end(ConnectionEnd.LOGOUT, 2, 17) == [encode(SessionDisconnected(2, 17, 5, False))]


def test_cancel_is_completed_once_in_each_lagging_partition() -> None:
    connection_state = SessionConnectionState(("sym-1", "sym-2", "sym-3"), ENABLED, 5)
    connection_state.on_report("sym-1", report(4, 4))  # a report about the previous connection
    assert (connection_state.unanswered, connection_state.agreed) == (["sym-1", "sym-2", "sym-3"], False)
    connection_state.on_report("sym-1", report(5, 0))
    assert connection_state.completions(2, 17) == []
    connection_state.on_report("sym-2", report(5, 4, good_till_cancel=True))
    payload = encode(DisconnectCompleted(2, 17, 4, True))
    assert connection_state.completions(2, 17) == [("sym-1", payload)]
    assert connection_state.completions(2, 17) == []
    assert connection_state.completions(2, 17, timed_out=True) == [("sym-3", payload)]
    connection_state.on_report("sym-1", report(5, 4))
    assert not connection_state.agreed
    connection_state.on_report("sym-3", report(5, 4))
    assert (connection_state.agreed, connection_state.is_canceled) == (True, False)


def test_gateway_detects_that_a_partition_timed_it_out() -> None:
    connection_state = SessionConnectionState(("sym-1", "sym-2"), ENABLED, 5)
    connection_state.on_report("sym-2", report(5, 5))
    assert connection_state.is_canceled


PARTITIONS = ("sym-1", "sym-2", "sym-3")


class Network:
    """Three matchers with independent clocks and link failures, and a session that reconnects repeatedly.

    Each connection enters one order per partition, with its fencing token as the ClOrdID.
    """

    def __init__(self, choice: random.Random) -> None:
        self.choice = choice
        self.matchers = {name: with_rules(Matcher(name)) for name in PARTITIONS}
        self.positions = dict.fromkeys(PARTITIONS, 0)
        self.down: dict[str, list[tuple[str, bytes]]] = {}
        """The records that the gateway retains for partitions that are down."""
        self.orders: dict[tuple[str, int], str] = {}
        """The state of each order, by (partition, fencing token)."""
        self.instance_id = 1
        self.fencing_token = 0
        self.connection_state: SessionConnectionState | None = None
        for name in PARTITIONS:
            self.sequence(name, "refdata", encode(instrument_set("ABC", (1, 2, 1, 0), 9)))
            self.sequence(name, "refdata", encode(participant_set("ACME")))

    def sequence(self, partition: str, stream: str, payload: bytes) -> None:
        position = self.positions[partition]
        self.positions[partition] += 1
        for _, caused in self.matchers[partition].apply(position, stream, 0, 0, position, payload):
            output = decode_record(caused)
            if isinstance(output, OrderAccepted):
                self.orders[partition, int(output.cl_ord_id)] = "lives"
            elif isinstance(output, OrderCanceled):
                assert self.orders[partition, int(output.cl_ord_id)] == "lives"
                self.orders[partition, int(output.cl_ord_id)] = "canceled"
            elif isinstance(output, ConnectionStateReported) and self.connection_state is not None:
                self.connection_state.on_report(partition, output)

    def write(self, partition: str, stream: str, payload: bytes) -> None:
        if partition in self.down:
            self.down[partition].append((stream, payload))
        else:
            self.sequence(partition, stream, payload)

    def write_session(self, payload: bytes) -> None:
        for name in PARTITIONS:
            self.write(name, "orders/ACME/CL1", payload)

    def stop_partition(self, partition: str) -> None:
        self.down.setdefault(partition, [])

    def start_partition(self, partition: str) -> None:
        waiting = self.down.pop(partition, [])
        self.sequence(partition, "epochs", encode((int(Kind.EPOCH_BEGAN), partition, 2, 0, ())))
        for stream, payload in waiting:
            self.sequence(partition, stream, payload)

    def log_on(self, dies_at: int = 99) -> None:
        """Log on as a gateway does, but crash after `dies_at` writes."""
        self.fencing_token += 1
        self.connection_state = SessionConnectionState(PARTITIONS, ENABLED, self.fencing_token)
        connected = self.connection_state.begin("gateway-1", self.instance_id, 1, 1)
        steps = [(name, connected) for name in PARTITIONS]
        for name, payload in steps[:dies_at]:
            self.write(name, "orders/ACME/CL1", payload)
        if dies_at < len(steps):
            return self.die()
        self.complete(timed_out=True)
        order = new_order(str(self.fencing_token), Side.BUY, quantity=1, price=9, symbol="ABC", msg_seq_num=2)
        return self.write_session(encode(order))

    def complete(self, timed_out: bool = False) -> None:
        assert self.connection_state is not None
        while due := self.connection_state.completions(1, 1, timed_out):
            for name, payload in due:
                self.write(name, "orders/ACME/CL1", payload)

    def log_out(self, end: ConnectionEnd) -> None:
        assert self.connection_state is not None
        (payload,) = self.connection_state.end(end, 1, 1)
        self.connection_state = None
        self.write_session(payload)

    def die(self) -> None:
        """Restart the gateway, losing its retained records."""
        self.connection_state = None
        self.instance_id += 1
        for waiting in self.down.values():
            waiting.clear()

    def step(self) -> None:
        draw, partition = self.choice.randrange(100), self.choice.choice(PARTITIONS)
        if draw < 60:
            if partition not in self.down:
                self.sequence(partition, "clock", b"")
        elif draw < 78:
            self.write(partition, "gateways/gateway-1", encode(GatewayAlive(self.instance_id)))
        elif draw < 80:
            self.stop_partition(partition)
        elif draw < 85 and partition in self.down:
            self.start_partition(partition)
        elif self.connection_state is None:
            self.log_on(self.choice.choice((99, 99, 99, 0, 1, 2)))
        elif draw < 87:
            self.die()
        elif draw < 90:
            self.log_out(self.choice.choice((ConnectionEnd.LOST, ConnectionEnd.LOST, ConnectionEnd.LOGOUT)))
        if self.connection_state is not None:
            self.complete()
            if self.connection_state.is_canceled:
                self.log_out(ConnectionEnd.LOST)


@pytest.fixture
def short_gateway_timeout(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(connection_tracker, "GATEWAY_TIMEOUT_TICKS", 5)
    yield


@pytest.mark.long
@pytest.mark.usefixtures("short_gateway_timeout")
def test_orders_of_a_connection_are_canceled_in_every_partition_or_none() -> None:
    outcomes = set()
    for seed in range(400):
        network = Network(random.Random(seed))
        for _ in range(150):
            network.step()
        for name in list(network.down):
            network.start_partition(name)
        if network.connection_state is not None:
            network.log_out(ConnectionEnd.LOGOUT)
        network.log_on()
        assert network.connection_state is not None
        assert network.connection_state.agreed
        for fencing_token in range(1, network.fencing_token + 1):
            states = {network.orders.get((name, fencing_token)) for name in PARTITIONS} - {None}
            assert len(states) <= 1, (seed, fencing_token, network.orders)
            outcomes |= states
        assert {network.orders[name, network.fencing_token] for name in PARTITIONS} == {"lives"}
    assert outcomes == {"lives", "canceled"}


def test_a_partition_that_was_down_cancels_before_anything_newer() -> None:
    network = Network(random.Random(0))
    network.log_on()
    network.stop_partition("sym-2")
    network.log_out(ConnectionEnd.LOST)
    for _ in range(3):
        network.sequence("sym-1", "clock", b"")
    assert network.orders["sym-1", 1] == "canceled"
    network.log_on()
    crossing = encode(new_order("7", Side.SELL, quantity=1, price=9, symbol="ABC", msg_seq_num=3))
    network.write("sym-2", "orders/ACME/CL1", crossing)
    network.start_partition("sym-2")
    assert network.orders["sym-2", 1] == "canceled", "it must not trade with the later order"
