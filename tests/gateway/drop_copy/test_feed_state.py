"""The feed state handles batches of any size, and records repeated after a reset."""

import random
from collections import defaultdict

import msgspec
import pytest
from msgspec.structs import replace

from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import OrderAccepted
from exchange.records.trading.user_stream import UserStreamPayload, decode_user_stream
from exchange.reference.drop_copy_scope import OrderEvent, Scope, ScopeHistory
from gateway.drop_copy.encoder import DropCopyEncoder
from gateway.drop_copy.feed_state import DropCopyFeedState
from gateway.fix.codec.messages import Message
from gateway.messages.dictionary.wire_format import Dialect
from gateway.messages.news import RunningTotals
from gateway.sessions.delivery.dispatcher import RejectReport, ReportBatch
from tests.kit.records import amend
from tests.laws.programs import user_program

pytestmark = pytest.mark.long

SINCE = 400
"""The stream position at which the second scope takes effect."""
SECOND = [
    Scope(frozenset({"ACME", "BOLT", "CRUX"})),
    Scope(frozenset({"CRUX"}), frozenset({("HOUSE", "ACME")}), frozenset({("BOLT-1", "BOLT")})),
]


def streams(seed: int) -> dict[str, list[UserStreamPayload]]:
    """Generate user streams of order events, including admission rejects. Even seeds add other record kinds.

    Batches containing only events are common in production but rare in generated programs, hence the odd seeds.
    """
    found = defaultdict(list)
    for record in user_program(seed, 3_000):
        report = decode_user_stream(record.payload)
        if isinstance(report, RejectReport) and len(found[record.stream]) % 50 == 0:
            report = amend(report, reject_reason=RejectReason.THROTTLED)
        if not record.stream.endswith("*") and (seed % 2 == 0 or isinstance(report, OrderEvent)):
            found[record.stream].append(report)
    return found


@pytest.mark.parametrize("second", SECOND)
@pytest.mark.parametrize("seed", range(4))
def test_scope_and_totals_do_not_depend_on_batching(seed: int, second: Scope) -> None:
    rng, copied = random.Random(seed), 0
    for name, records in streams(seed).items():
        since = records[min(SINCE, len(records) // 2)].transact_time
        scopes = ScopeHistory([(0, Scope(frozenset({"ACME", "BOLT"}))), (since, second)])
        feed_state = DropCopyFeedState("DC", scopes, counts=True, state=b"", dialect=Dialect.STRICT)
        stream, totals, expected = DropCopyEncoder(name), RunningTotals(name), dict[int, Message]()
        for position, report in enumerate(records):
            session = scopes.reporting_session(report) if isinstance(report, OrderEvent) else None
            totals.add(None if session is None else report)
            if session is not None:
                expected[position] = stream.wrap(position, session, stream.report(report, session))
        end = 0
        while end < len(records):
            first = max(0, end - rng.choice((0, 0, 0, 7)))
            unsent = rng.choice((first, end))  # a reset resends everything; otherwise only new records
            end = min(len(records), end + rng.choice((1, 5, 40)))
            sent: list[tuple[int, Message]] = []
            for output in feed_state.on_records(name, first, records[first:end], [None] * (end - first), unsent):
                if isinstance(output, ReportBatch):
                    sent += zip(output.positions, output.messages, strict=True)
            assert sent == [(at, expected[at]) for at in range(unsent, end) if at in expected]
            copied += len(sent)
        assert msgspec.msgpack.decode(feed_state.state())[0] == {name: list(totals.state())}
    assert copied > 300


def test_an_event_before_its_scope_is_not_copied_with_one_of_a_false_future() -> None:
    report = next(it for it in streams(0)["sym-1/ACME"] if isinstance(it, OrderAccepted))
    records = [replace(report, transact_time=time) for time in (900, 100)]
    scopes = ScopeHistory([(200, Scope(frozenset({"ACME"})))])
    feed_state = DropCopyFeedState("DC", scopes, counts=False, state=b"", dialect=Dialect.STRICT)
    (batch,) = feed_state.on_records("sym-1/ACME", 0, records, [None, None], 0)
    assert len(batch.messages) == 1
