"""Every settled request is answered exactly once, and every trade is told to both its sides exactly once.

Counts requests in the order streams by session, epoch and MsgSeqNum, and trades on the tape by their cause and number,
and looks for each in the user streams of the participants it concerns. A request stands in the log once, however often
it was published or sent again.

Does not check what the answers say: derivation does.
"""

from collections import Counter
from typing import Any

from exchange.records.codec import decode_fields
from exchange.records.kinds import Kind
from exchange.records.trading.order_entry import MassScope, is_request
from exchange.records.trading.trade_tape import MassAnswer
from gateway.reports.recipients import recipients
from tests.simulation.checkers.evidence import Evidence

_FILL_NUMBER = -1


def check(evidence: Evidence) -> None:
    """AssertionError for the first request or trade that is told of other than once."""
    requests: Counter[Any] = Counter()
    trades: Counter[Any] = Counter()
    for partition in evidence.symbol_partitions():
        for record in evidence.records[partition]:
            if record.stream.startswith("orders/"):
                _, participant, session = record.stream.split("/")
                fields = decode_fields(record.payload)
                if is_request(fields):
                    requests[partition, participant, session, *fields[1:3], ""] += 1
                elif fields[0] == Kind.MASS_STATUS_REQUEST:  # of the gateway itself, at a logon
                    requests[partition, participant, session, *fields[1:4]] += 1
        for _, fields in evidence.tape(partition):
            if fields[0] == Kind.TRADE:
                for half in fields[-2:]:
                    trades[partition, half[0], fields[1], fields[4], half[2]] += 1
    _compare("a request in the order streams", requests, Counter(requests.keys()))
    answers: Counter[Any] = Counter()
    fills: Counter[Any] = Counter()
    for source, participant, fields in evidence.told:
        if fields[0] == Kind.FILL:
            fills[source, participant, fields[1], fields[_FILL_NUMBER], fields[6]] += 1
        for session, epoch in recipients(fields):
            if epoch is not None:
                answers[source, participant, session, epoch, _answered_number(fields), _logon(fields)] += 1
    _compare("the answer to a request", answers, requests)
    _compare("a trade's half", fills, trades)


def _answered_number(fields: tuple[Any, ...]) -> int:
    """MsgSeqNum of the request: behind its session's epoch, wherever that stands."""
    behind_requester = fields[0] in (Kind.ORDER_CANCELED, Kind.ORDER_REPLACED)
    return int(fields[8 if behind_requester else 7])


def _logon(fields: tuple[Any, ...]) -> str:
    """What the gateway has asked for itself, by its id, since it has the number of another request; else nothing."""
    if fields[0] == Kind.MASS_STATUS_REPORTED and MassAnswer(*fields).scope == MassScope.AT_LOGON:
        return MassAnswer(*fields).request_id
    return ""


def _compare(what: str, found: Counter[Any], expected: Counter[Any]) -> None:
    for key in found.keys() | expected.keys():
        assert found[key] == expected[key], f"{what} {key}: {found[key]} times, not {expected[key]}"
