"""Generates a sandbox's partition for the decoder laws: every step, whether it applies or not, among real orders."""

import random

from exchange.records.codec import Payload, encode
from exchange.records.positions import Record
from exchange.records.trading import scripts
from exchange.records.trading.operator_commands import KillScope
from exchange.records.trading.order_entry import (
    HeldRequest,
    OrderOptions,
    OrdStatus,
    TimeInForce,
)
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import LimitSet
from tests.kit.records import (
    amend_trade,
    day_end_at,
    instrument_set,
    kill_switch_set,
    new_order,
    participant_set,
    phase_set,
    release_request,
)
from tests.laws.partitions import SequencedPartition, corrupt, request_on

_PENDING = (None, None, OrdStatus.PENDING_CANCEL, OrdStatus.PENDING_NEW, OrdStatus.DONE_FOR_DAY)
_ENDINGS = (OrdStatus.CANCELED, OrdStatus.EXPIRED, OrdStatus.REJECTED, OrdStatus.DONE_FOR_DAY)


def script_program(seed: int, length: int) -> list[Record]:
    """Generate a seeded partition with scripted and matched orders, auctions, a kill switch and day ends."""
    choice, sequence = random.Random(seed), SequencedPartition()
    for record in (
        instrument_set("ALFA", (1, 2, 1, 0), 50),
        participant_set("ACME"),
        participant_set(scripts.COUNTERPARTY),
        LimitSet("remembered_orders", choice.choice((4, 1000))),
        day_end_at(60_000),
    ):
        sequence.put("refdata", encode(record))
    phases = {20: TradingPhase.OPENING_AUCTION, 28: TradingPhase.CONTINUOUS}
    for number in range(length):
        if number % 50 in phases:
            sequence.put("operator", encode(phase_set(phases[number % 50], symbol=None)))
        elif number % 100 in (90, 93):
            sequence.put("operator", encode(kill_switch_set(KillScope.VENUE, active=number % 100 == 90)))
        elif number % 15 == 7:
            sequence.put("clock", b"")
        else:
            payload = encode(_choose_step(choice, sequence, f"N{number}"))
            sequence.put(scripts.STREAM, corrupt(choice, payload) if choice.random() < 0.03 else payload)
    return sequence.records


def _choose_step(choice: random.Random, sequence: SequencedPartition, cl_ord_id: str) -> Payload:
    position, overrides = len(sequence.records), choice.choice((b"", b"58=scripted\x01"))
    if not sequence.accepted or choice.random() < 0.25:
        options = OrderOptions(is_scripted=choice.random() < 0.7, echo=b"9001=x\x01", status=choice.choice(_PENDING))
        order = new_order(
            cl_ord_id,
            choice.choice((1, 2)),
            quantity=choice.randrange(1, 9),
            price=choice.randrange(99, 102),
            time_in_force=TimeInForce.GOOD_TILL_CANCEL,
            options=options,
            msg_seq_num=position,
        )
        sequence.put("orders/ACME/ACME-1", encode(HeldRequest(order, b"35=D\x01")))
        return release_request(
            "ACME",
            session="ACME-1",
            request=order,
            held=position,
            is_rejected=choice.random() < 0.1,
            overrides=overrides,
        )
    target = choice.choice(sequence.accepted[-5:])
    named = target.order_position if position % 5 else scripts.LATEST_ORDER
    head = "ACME", named, overrides, choice.choice(_PENDING)
    steps = [
        scripts.ReleaseRequest(
            *head,
            session="ACME-1",
            held=None,
            request=request_on(choice, position, cl_ord_id, target),
            is_rejected=choice.random() < 0.2,
        ),
        scripts.FillOrder(*head, quantity=choice.randrange(1, 4), price=100, is_late=choice.random() < 0.3),
        scripts.FillOrder(*head, quantity=target.attributes.quantity, price=101),
        scripts.RestateOrder(*head, choice.choice((None, 2, 12)), choice.choice((None, 98))),
        scripts.EndOrder(*head[:3], choice.choice(_ENDINGS)),
    ]
    for trade in sequence.trades[-2:]:
        price, quantity = choice.choice(((None, "0"), ("0.9", None), (None, "1")))
        amendment = amend_trade(trade.cause, trade_number=trade.number, price=price, quantity=quantity, who="sandbox")
        steps.append(
            scripts.AmendFill("ACME", trade.maker.order_position, overrides=b"", status=head[3], amendment=amendment)
        )
    step = choice.choice(steps)
    if isinstance(step, scripts.EndOrder) and position % 2:
        taken_over = named if position % 3 else None
        return scripts.SendMessage(
            "ACME",
            order_position=taken_over,
            overrides=b"",
            status=None,
            session="ACME-1",
            route=b"",
            message=b"35=8\x01",
            is_verbatim=False,
            is_copied=True,
            held=None,
            order_key=None,
        )
    return step
