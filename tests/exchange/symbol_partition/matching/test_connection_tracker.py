"""Cancel on disconnect: who is disconnected, when that ends orders, and what voids it. Time is ticks."""

from typing import Any

import pytest

from exchange.records.kinds import Kind
from exchange.records.platform.epochs import epoch_began
from exchange.records.trading.cancel_reasons import CancelReason
from exchange.records.trading.connection_state import (
    GATEWAY_LAPSE_TICKS,
    disconnect_completed,
    gateway_alive,
    session_connected,
    session_disconnected,
)
from exchange.records.trading.trade_tape import ConnectionStateReported, InputRejected, OrderCanceled
from exchange.symbol_partition.matching.connection_tracker import PRESENCES_REMEMBERED
from tests.exchange.symbol_partition.tape import BUY, DAY, EPOCH, GTC, LIMIT, UNITS, SymbolPartition, time_of

GRACE = 3


class Connected(SymbolPartition):
    """ACME-1 is present at gateway-1 with incarnation 1, and has entered A1 for the day and A2 till cancel."""

    def __init__(self, **terms: Any) -> None:
        super().__init__()
        self.present(1, **terms)
        self.order("ACME-1", "A1", BUY, 10, 990)
        self.order("ACME-1", "A2", BUY, 10, 980, time_in_force=GTC)
        self.order("ACME-2", "A3", BUY, 10, 970)

    def say(self, record: Any) -> list[Any]:
        return self.put("orders/ACME/ACME-1", record)

    def present(
        self, fencing_token: int, life: int = 1, cancels: bool = True, good_till_cancel: bool = False
    ) -> list[Any]:
        return self.say(session_connected(EPOCH, 4, fencing_token, "gateway-1", life, cancels, GRACE, good_till_cancel))

    def gone(self, fencing_token: int = 1, cancels: bool = True) -> list[Any]:
        return self.say(session_disconnected(EPOCH, 4, fencing_token, cancels))

    def alive(self, life: int = 1) -> None:
        assert self.put("gateways/gateway-1", gateway_alive(life)) == []

    def ticks_until_canceled(self, most: int = 100) -> int | None:
        """How many ticks pass before A1 ends with one; None when it outlives so many."""
        for ticks in range(1, most + 1):
            if self.tick():
                return ticks
        return None

    def live(self) -> list[str]:
        return [cl_ord_id for cl_ord_id, _, _ in self.book()[0]]


def test_orders_of_the_day_end_when_the_grace_has_passed_and_it_is_told() -> None:
    partition = Connected()
    told = ConnectionStateReported(Kind.CONNECTION_STATE_REPORTED, 9, 0, time_of(9), "ACME", "ACME-1", 1, 0, False)
    assert partition.gone() == [told]
    assert [partition.tick() for _ in range(GRACE)] == [[]] * GRACE
    assert partition.tick() == [
        OrderCanceled(
            Kind.ORDER_CANCELED, 13, 0, time_of(13), "ACME", "ACME-1", None, None, None, None, 6, "A1", None, "ALFA",
            UNITS, BUY, LIMIT, DAY, 10, 990, 0, 0, CancelReason.CANCEL_ON_DISCONNECT,
        ),
        ConnectionStateReported(Kind.CONNECTION_STATE_REPORTED, 13, 1, time_of(13), "ACME", "ACME-1", 1, 1, False),
    ]  # fmt: skip
    assert partition.live() == ["A2", "A3"]
    assert partition.ticks_until_canceled() is None


def test_good_till_cancel_orders_end_if_that_is_agreed() -> None:
    partition = Connected(good_till_cancel=True)
    partition.gone()
    assert partition.ticks_until_canceled() == GRACE + 1
    assert partition.live() == ["A3"]


@pytest.mark.parametrize("cancels", [False, True])
def test_no_order_ends_without_an_agreement_or_after_a_proper_end(cancels: bool) -> None:
    partition = Connected(cancels=cancels)
    partition.gone(cancels=not cancels)
    assert partition.ticks_until_canceled() is None


def test_a_new_presence_within_the_grace_voids_it_and_an_old_one_does_not() -> None:
    partition = Connected()
    partition.gone()
    partition.present(1)
    assert partition.ticks_until_canceled(GRACE) is None
    partition.present(2)
    partition.gone(1)
    partition.alive()
    assert partition.ticks_until_canceled(GATEWAY_LAPSE_TICKS) is None
    assert partition.live() == ["A1", "A2", "A3"]


def test_a_silent_gateway_has_lost_its_sessions_until_it_is_heard_again() -> None:
    partition = Connected()
    assert partition.ticks_until_canceled(GATEWAY_LAPSE_TICKS + GRACE) is None
    partition.alive()
    assert partition.ticks_until_canceled() == GATEWAY_LAPSE_TICKS + GRACE + 1


def test_another_life_of_a_gateway_has_none_of_the_former_ones_sessions() -> None:
    partition = Connected()
    partition.alive(2)
    assert partition.ticks_until_canceled() == GRACE + 1
    partition = Connected()
    partition.alive(2)
    partition.present(2, life=2)
    assert partition.ticks_until_canceled(GATEWAY_LAPSE_TICKS) is None


def test_a_recovery_cancels_nobody_before_everybody_could_come_back() -> None:
    partition = Connected()
    partition.ticks_until_canceled(GATEWAY_LAPSE_TICKS + GRACE)
    assert partition.put("epochs", epoch_began("sym-1", 2, 0, ())) == []
    assert partition.ticks_until_canceled() == GATEWAY_LAPSE_TICKS + GRACE + 1
    partition = Connected()
    partition.gone()
    partition.ticks_until_canceled(GRACE)
    partition.put("epochs", epoch_began("sym-1", 2, 0, ()))
    assert partition.ticks_until_canceled() == GRACE + 1


def test_what_went_elsewhere_goes_here_and_nothing_that_was_entered_since() -> None:
    partition = Connected()
    partition.gone()
    partition.present(2)
    partition.order("ACME-1", "A4", BUY, 10, 960)
    partition.replace("ACME-1", "A5", "A1", BUY, 9, 990)
    completed = disconnect_completed(EPOCH, 4, 1, True)
    *canceled, told = partition.say(completed)
    assert [order.order_cl_ord_id for order in canceled] == ["A5", "A2"]
    assert told[4:] == ("ACME", "ACME-1", 2, 1, True)
    assert partition.live() == ["A3", "A4"]
    (again,) = partition.say(completed)
    assert again[4:] == told[4:]


def test_a_disconnect_too_far_back_is_completed_by_canceling_nothing() -> None:
    for presences, live in ((PRESENCES_REMEMBERED, ["A2", "A3"]), (PRESENCES_REMEMBERED + 1, ["A1", "A2", "A3"])):
        partition = Connected()
        for fencing_token in range(2, 2 + presences):
            partition.present(fencing_token)
        assert partition.say(disconnect_completed(EPOCH, 4, 1, False))[-1].canceled_for == 1
        assert partition.live() == live


def test_what_no_gateway_says_of_itself_is_rejected() -> None:
    partition = SymbolPartition()
    (rejected,) = partition.put("gateways/gateway-1", (int(Kind.GATEWAY_ALIVE), -1))
    assert rejected == InputRejected(
        Kind.INPUT_REJECTED, 5, 0, time_of(5), "gateways/gateway-1", "not a record that a writer of this stream makes"
    )
