"""Generates orders that the rules of releases 1.3 and 1.4 limit differently."""

import random

from exchange.records.codec import Payload, encode
from exchange.records.positions import Record
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.rules import Rules
from tests.kit.records import UNITS, instrument_set, new_order, participant_set, phase_set, replace_order, rules_set
from tests.kit.symbol_partition import BUY, SELL
from tests.laws.partitions import SequencedPartition


def limit_program(seed: int, length: int) -> list[Record]:
    """Return a symbol partition in which members send the same requests, half of them before an upgrade."""
    choice, partition = random.Random(seed), SequencedPartition(Rules.RELEASE_1_3)
    members = length // 5
    for number in range(members):
        if number == members // 2:
            partition.put("refdata", encode(rules_set(Rules.RELEASE_1_4)))
        _try_limits(partition, f"M{number}", f"S{number}", lots=choice.randrange(20, 50))
    return partition.records


def _try_limits(partition: SequencedPartition, member: str, symbol: str, lots: int) -> None:
    orders = f"orders/{member}/{member}-1"

    def put(stream: str, record: Payload) -> None:
        partition.put(stream, encode(record))

    put("refdata", instrument_set(symbol, UNITS, lots, reference_price="1"))
    put("refdata", participant_set(member, max_notional="5"))
    put(orders, new_order("large", BUY, quantity=lots, price=1, symbol=symbol))
    put("refdata", instrument_set(symbol, UNITS, 10, reference_price="1"))
    put(
        orders,
        replace_order("reduced", orig_cl_ord_id="large", symbol=symbol, quantity=lots - 1, price=1, msg_seq_num=2),
    )
    put("operator", phase_set(TradingPhase.REOPENING_AUCTION, symbol=symbol))
    put(orders, new_order("cheap", SELL, quantity=10, price=2, symbol=symbol, msg_seq_num=3))
