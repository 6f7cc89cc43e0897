"""Checks that a close-out trades only as its command allows, and only on balances that are still valid.

Its participant has had no trade or amendment in the partition since they were read. It never goes beyond a
collateralized position, and takes no more cash than the command states. The budgets checker covers the budgets.
"""

from collections import Counter
from fractions import Fraction

from exchange.records.registry import decode_record
from exchange.records.trading.entities import CLOSE_OUT_SESSIONS
from exchange.records.trading.operator_commands import CloseOut
from exchange.records.trading.order_entry import Side
from exchange.records.trading.trade_tape import Report, Trade, TradeAmended, TradeHalf
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.checkers.payments import CountedPositions
from tests.simulation.hosting import QUOTE


def is_close_out(report: Report | TradeHalf) -> bool:
    """Return whether the venue has entered the order of a report."""
    return report.session.startswith(CLOSE_OUT_SESSIONS)


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first fill of a close-out that its command does not justify."""
    for partition in evidence.symbol_partitions():
        positions, spent = CountedPositions(evidence.max_prices), Counter[int]()
        changed_at: dict[str, int] = {}
        for _, record in evidence.tape(partition):
            if isinstance(record, TradeAmended):
                positions.add_amendment(record)
            elif not isinstance(record, Trade):
                continue
            elif (costs := positions.add_trade(record)) and is_close_out(record.taker):
                name, command = (
                    record.taker.participant,
                    decode_record(evidence.records[partition][record.cause].payload),
                )
                assert isinstance(command, CloseOut) and command.participant == name != record.maker.participant, record
                last = changed_at.get(name, -1)
                assert last < command.read_end or last == record.cause, f"{command} follows a trade at {last}"
                spent[record.cause] += sum(
                    cost for half, asset, cost in costs if (half, asset) == (record.taker, QUOTE)
                )
                assert spent[record.cause] <= Fraction(command.cash), f"{command} has added to a debt: {record}"
                if record.symbol in evidence.max_prices:
                    left = positions.net[name, record.symbol] * (-1 if command.side is Side.BUY else 1)
                    assert left >= 0, f"{command} has gone beyond the position: {record}"
            changed_at |= dict.fromkeys((record.maker.participant, record.taker.participant), record.cause)
