"""Verifies a run's reports after timing stops: each request is answered once and both sides of each trade match.

Also records when each request was sent (or due) and when its response arrived.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field

from tests.kit.load.client import LoadClient, LoadSession
from tests.kit.load.order_program import OrderProgram

Fields = dict[bytes, bytes]
NEW, REJECTED, CANCELED, TRADED = b"0", b"8", b"4", b"F"
_CHECKED_FIELD = re.compile(rb"\x01(11|14|31|32|35|41|54|55|150|527)=([^\x01]*)")


class ReportError(AssertionError):
    """The reports are incomplete or inconsistent."""


@dataclass(slots=True)
class RunReports:
    """A run's outcome. Times are nanoseconds of one clock; `answer_delays` are those of NewOrderSingle(D) only."""

    requests: int = 0
    rejected: int = 0
    reports: int = 0
    trades: int = 0
    first_send: int = 0
    last_report: int = 0
    answer_delays: list[int] = field(default_factory=list)
    answers: list[tuple[int, int]] = field(default_factory=list)
    """(sent or due, answered) of every request, in no order."""
    arrivals: list[int] = field(default_factory=list)

    @property
    def seconds(self) -> float:
        """Time from the first request to the last report."""
        return (self.last_report - self.first_send) / 1e9

    @property
    def orders_per_second(self) -> float:
        """Requests per second over the whole run."""
        return self.requests / self.seconds


class _Ledger:
    """Filled quantity by symbol and side, and the two sides of each trade."""

    def __init__(self) -> None:
        self.filled: Counter[tuple[bytes, bytes]] = Counter()
        self.sides: dict[bytes, list[tuple[bytes, bytes, bytes]]] = defaultdict(list)

    def add(self, fields: Fields) -> None:
        self.filled[fields[b"55"], fields[b"54"]] += int(fields[b"32"])
        if b"527" in fields:
            self.sides[fields[b"55"] + fields[b"527"]].append((fields[b"54"], fields[b"31"], fields[b"32"]))

    def check(self) -> None:
        """Check that bought equals sold per symbol, and that each trade's sides agree on price and quantity."""
        for symbol in {symbol for symbol, _ in self.filled}:
            bought, sold = self.filled[symbol, b"1"], self.filled[symbol, b"2"]
            if bought != sold:
                raise ReportError(f"{symbol.decode()}: bought {bought}, sold {sold}")
        for trade, sides in self.sides.items():
            if len(sides) != 2 or {fill[0] for fill in sides} != {b"1", b"2"} or sides[0][1:] != sides[1][1:]:
                raise ReportError(f"trade {trade.decode()}: sides {sides}")


def check_run(client: LoadClient, program: OrderProgram) -> RunReports:
    """Verify the last run. Raise ReportError unless each request has one response and the fills balance."""
    result = RunReports(requests=len(program))
    ledger = _Ledger()
    filled: dict[bytes, int] = {}
    for number, session in enumerate(client.sessions):
        _read_session(number, session, program, result, filled, ledger)
    result.first_send = min(session.sends[0][0] for session in client.sessions if session.sends)
    result.last_report = max(result.arrivals)
    ledger.check()
    return result


def _read_session(
    number: int,
    session: LoadSession,
    program: OrderProgram,
    result: RunReports,
    filled: dict[bytes, int],
    ledger: _Ledger,
) -> None:
    kinds = program.kinds[number]
    sent_at = [0] * len(kinds)
    for at, first, count in session.sends:
        sent_at[first : first + count] = [at] * count
    answered = bytearray(len(kinds))
    for arrived, fields in _reports(session):
        result.reports += 1
        exec_type = fields.get(b"150", b"")
        if fields[b"35"] == b"9" or b"41" in fields or exec_type in (NEW, REJECTED):
            index = int(fields[b"11"][-6:])
            answered[index] += 1
            result.answers.append((sent_at[index], arrived))
            if kinds[index] == ord("D"):
                result.answer_delays.append(arrived - sent_at[index])
        if exec_type == REJECTED:
            result.rejected += 1
        elif exec_type == NEW:
            filled[fields[b"11"]] = 0
        elif exec_type == TRADED:
            _add_fill(fields, filled, ledger, result)
    result.arrivals += [arrived for arrived, _ in session.arrivals]
    wrong = [index for index, times in enumerate(answered) if times != 1]
    if wrong:
        raise ReportError(f"{session.comp_id}: {len(wrong)} requests not answered exactly once, first {wrong[0]}")


def _add_fill(fields: Fields, filled: dict[bytes, int], ledger: _Ledger, result: RunReports) -> None:
    if fields[b"54"] == b"1":
        result.trades += 1
    ledger.add(fields)
    order_id = fields.get(b"41", fields[b"11"])
    if order_id not in filled:
        return  # entered in an earlier run of the same sessions
    filled[order_id] += int(fields[b"32"])
    if filled[order_id] != int(fields[b"14"]):
        raise ReportError(f"order {order_id.decode()}: CumQty {int(fields[b'14'])}, fills sum to {filled[order_id]}")


def _reports(session: LoadSession) -> Iterator[tuple[int, Fields]]:
    """Yield each ExecutionReport(8) and OrderCancelReject(9) with its arrival time."""
    for arrived, chunk in session.arrivals:
        for message in chunk.split(b"\x018=FIX"):
            fields: Fields = dict(_CHECKED_FIELD.findall(message))
            if fields.get(b"35") in (b"8", b"9"):
                yield arrived, fields


def percentile(values: list[int], share: float) -> int:
    """Return the `share` quantile of `values`."""
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, int(len(ordered) * share))]
