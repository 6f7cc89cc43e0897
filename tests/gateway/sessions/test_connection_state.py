"""Presences: what is written, what is concluded, and that partitions which see things differently end up alike."""

import random
from collections.abc import Iterator

import pytest

from exchange.records.codec import decode, encode
from exchange.records.kinds import Kind
from exchange.records.trading.connection_state import (
    disconnect_completed,
    gateway_alive,
    session_connected,
    session_disconnected,
)
from exchange.records.trading.order_entry import new_order
from exchange.records.trading.reference_data import instrument_added, participant_added
from exchange.records.trading.trade_tape import ConnectionStateReported
from exchange.symbol_partition.matching import connection_tracker
from exchange.symbol_partition.matching.matcher import Matcher
from gateway.sessions.connection_state import ConnectionEnd, DisconnectTerms, SessionConnectionState

COVERED = DisconnectTerms(cancels=True, grace_ticks=2)


def told(fencing_token: int, canceled_for: int, good_till_cancel: bool = False) -> tuple[object, ...]:
    return ConnectionStateReported(
        Kind.CONNECTION_STATE_REPORTED, 9, 0, 1, "ACME", "CL1", fencing_token, canceled_for, good_till_cancel
    )


def test_the_terms_are_the_sessions_and_a_logon_may_turn_them_on_or_off() -> None:
    terms, logons = DisconnectTerms(grace_ticks=7), ({}, {b"8013": b"N"}, {b"8013": b"Y"})
    assert [terms.at_logon(fields).cancels for fields in logons] == [False, False, True]
    assert [COVERED.at_logon(fields).cancels for fields in logons] == [True, False, True]
    presence = SessionConnectionState(("sym-1",), terms.at_logon({b"8013": b"Y"}), 5)
    assert presence.begin("gateway-1", 4, 2, 17) == encode(session_connected(2, 17, 5, "gateway-1", 4, True, 7, False))


@pytest.mark.parametrize("end", ConnectionEnd)
def test_only_a_lost_connection_cancels_unless_every_end_does(end: ConnectionEnd) -> None:
    for terms, cancels in (
        (COVERED, end is ConnectionEnd.LOST),
        (DisconnectTerms(cancels=True, always=True), True),
        (DisconnectTerms(always=True), False),
    ):
        assert SessionConnectionState((), terms, 5).end(end, 2, 17) == encode(session_disconnected(2, 17, 5, cancels))


def test_where_orders_live_that_went_elsewhere_they_are_to_go_once() -> None:
    presence = SessionConnectionState(("sym-1", "sym-2", "sym-3"), COVERED, 5)
    presence.told("sym-1", told(4, 4))  # said to the presence before
    assert (presence.silent, presence.agreed) == (["sym-1", "sym-2", "sym-3"], False)
    presence.told("sym-1", told(5, 0))
    assert presence.completions(2, 17) == []
    presence.told("sym-2", told(5, 4, good_till_cancel=True))
    payload = encode(disconnect_completed(2, 17, 4, True))
    assert presence.completions(2, 17) == [("sym-1", payload)]
    assert presence.completions(2, 17) == []
    assert presence.completions(2, 17, waited=True) == [("sym-3", payload)]
    presence.told("sym-1", told(5, 4))
    assert not presence.agreed
    presence.told("sym-3", told(5, 4))
    assert (presence.agreed, presence.is_void) == (True, False)


def test_a_gateway_that_was_taken_for_dead_learns_it() -> None:
    presence = SessionConnectionState(("sym-1", "sym-2"), COVERED, 5)
    presence.told("sym-2", told(5, 5))
    assert presence.is_void


PARTITIONS = ("sym-1", "sym-2", "sym-3")


class Network:
    """Three matchers, whose clocks and links fail apart from each other, and a session that comes and goes.

    Under each presence it enters one order in each partition, named after it.
    """

    def __init__(self, choice: random.Random) -> None:
        self.choice = choice
        self.matchers = {name: Matcher(name) for name in PARTITIONS}
        self.positions = dict.fromkeys(PARTITIONS, 0)
        self.down: dict[str, list[tuple[str, bytes]]] = {}
        """What the gateway keeps for the partitions that are down."""
        self.orders: dict[tuple[str, int], str] = {}
        """Partition and incarnation to what has become of that order."""
        self.life = 1
        self.fencing_token = 0
        self.presence: SessionConnectionState | None = None
        for name in PARTITIONS:
            self.sequence(name, "refdata", encode(instrument_added("ABC", (1, 2, 1, 0), 9)))
            self.sequence(name, "refdata", encode(participant_added("ACME", "user-1")))

    def sequence(self, partition: str, stream: str, payload: bytes) -> None:
        position = self.positions[partition]
        self.positions[partition] += 1
        for _, caused in self.matchers[partition].outputs(position, stream, 0, 0, position, payload):
            fields = decode(caused)
            if fields[0] == Kind.ORDER_ACCEPTED:
                self.orders[partition, int(fields[9])] = "lives"
            elif fields[0] == Kind.ORDER_CANCELED:
                assert self.orders[partition, int(fields[11])] == "lives"
                self.orders[partition, int(fields[11])] = "canceled"
            elif fields[0] == Kind.CONNECTION_STATE_REPORTED and self.presence is not None:
                self.presence.told(partition, fields)

    def write(self, partition: str, stream: str, payload: bytes) -> None:
        if partition in self.down:
            self.down[partition].append((stream, payload))
        else:
            self.sequence(partition, stream, payload)

    def write_session(self, payload: bytes) -> None:
        for name in PARTITIONS:
            self.write(name, "orders/ACME/CL1", payload)

    def fall(self, partition: str) -> None:
        self.down.setdefault(partition, [])

    def rise(self, partition: str) -> None:
        waiting = self.down.pop(partition, [])
        self.sequence(partition, "epochs", encode((int(Kind.EPOCH_BEGAN), partition, 2, 0, ())))
        for stream, payload in waiting:
            self.sequence(partition, stream, payload)

    def log_on(self, dies_at: int = 99) -> None:
        """As a gateway does it, unless it dies behind so many steps."""
        self.fencing_token += 1
        self.presence = SessionConnectionState(PARTITIONS, COVERED, self.fencing_token)
        present = self.presence.begin("gateway-1", self.life, 1, 1)
        steps = [(name, present) for name in PARTITIONS]
        for name, payload in steps[:dies_at]:
            self.write(name, "orders/ACME/CL1", payload)
        if dies_at < len(steps):
            return self.die()
        self.complete(waited=True)
        order = new_order(1, 2, str(self.fencing_token), None, "ABC", 1, 2, 0, 1, 9)
        return self.write_session(encode(order))

    def complete(self, waited: bool = False) -> None:
        assert self.presence is not None
        while due := self.presence.completions(1, 1, waited):
            for name, payload in due:
                self.write(name, "orders/ACME/CL1", payload)

    def log_out(self, end: ConnectionEnd) -> None:
        assert self.presence is not None
        payload = self.presence.end(end, 1, 1)
        self.presence = None
        self.write_session(payload)

    def die(self) -> None:
        """What the gateway has kept is lost with it; another life of it begins."""
        self.presence = None
        self.life += 1
        for waiting in self.down.values():
            waiting.clear()

    def step(self) -> None:
        draw, partition = self.choice.randrange(100), self.choice.choice(PARTITIONS)
        if draw < 60:
            if partition not in self.down:
                self.sequence(partition, "clock", b"")
        elif draw < 78:
            self.write(partition, "gateways/gateway-1", encode(gateway_alive(self.life)))
        elif draw < 80:
            self.fall(partition)
        elif draw < 85 and partition in self.down:
            self.rise(partition)
        elif self.presence is None:
            self.log_on(self.choice.choice((99, 99, 99, 0, 1, 2)))
        elif draw < 87:
            self.die()
        elif draw < 90:
            self.log_out(self.choice.choice((ConnectionEnd.LOST, ConnectionEnd.LOST, ConnectionEnd.LOGOUT)))
        if self.presence is not None:
            self.complete()
            if self.presence.is_void:
                self.log_out(ConnectionEnd.LOST)


@pytest.fixture
def soon_silent(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(connection_tracker, "GATEWAY_LAPSE_TICKS", 5)
    yield


@pytest.mark.usefixtures("soon_silent")
def test_what_one_presence_entered_goes_in_every_partition_or_in_none() -> None:
    outcomes = set()
    for seed in range(400):
        network = Network(random.Random(seed))
        for _ in range(150):
            network.step()
        for name in list(network.down):
            network.rise(name)
        if network.presence is not None:
            network.log_out(ConnectionEnd.LOGOUT)
        network.log_on()
        assert network.presence is not None
        assert network.presence.agreed
        for fencing_token in range(1, network.fencing_token + 1):
            became = {network.orders.get((name, fencing_token)) for name in PARTITIONS} - {None}
            assert len(became) <= 1, (seed, fencing_token, network.orders)
            outcomes |= became
        assert {network.orders[name, network.fencing_token] for name in PARTITIONS} == {"lives"}
    assert outcomes == {"lives", "canceled"}


def test_a_partition_that_was_down_cancels_before_anything_newer() -> None:
    network = Network(random.Random(0))
    network.log_on()
    network.fall("sym-2")
    network.log_out(ConnectionEnd.LOST)
    for _ in range(3):
        network.sequence("sym-1", "clock", b"")
    assert network.orders["sym-1", 1] == "canceled"
    network.log_on()
    crossing = encode(new_order(1, 3, "7", None, "ABC", 2, 2, 0, 1, 9))
    network.write("sym-2", "orders/ACME/CL1", crossing)
    network.rise("sym-2")
    assert network.orders["sym-2", 1] == "canceled", "it did not trade with what came later"
