"""The feed state handles batches of any size, and records repeated after a reset."""

import random
from collections import defaultdict
from typing import Any

import pytest

from exchange.records.codec import decode
from exchange.records.trading.reject_reasons import RejectReason
from exchange.symbol_partition.drop_copy_scope import COPIED_KINDS, Scope
from gateway.drop_copy.encoder import DropCopyEncoder
from gateway.drop_copy.feed_state import DropCopyBatch, DropCopyFeedState
from gateway.drop_copy.scope_history import ScopeHistory
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.dialect import Dialect
from gateway.messages.news import RunningTotals
from gateway.reports.recipients import REJECTED_AT
from tests.laws.programs import user_program

TIME = 3
SINCE = 400
"""The stream position at which the second scope takes effect."""
SECOND = [
    Scope(frozenset({"ACME", "BOLT", "CRUX"})),
    Scope(frozenset({"CRUX"}), frozenset({("HOUSE", "ACME")}), frozenset({("BOLT-1", "BOLT")})),
]


def streams(seed: int) -> dict[str, list[tuple[Any, ...]]]:
    """Generate user streams of order events, including admission rejects. Even seeds add other record kinds.

    Batches containing only events are common in production but rare in generated programs, hence the odd seeds.
    """
    found = defaultdict(list)
    for record in user_program(seed, 3_000):
        fields = decode(record.payload)
        if fields[0] in REJECTED_AT and len(found[record.stream]) % 50 == 0:
            at = REJECTED_AT[fields[0]]
            fields = (*fields[:at], int(RejectReason.THROTTLED), *fields[at + 1 :])
        if not record.stream.endswith("*") and (seed % 2 == 0 or fields[0] in COPIED_KINDS):
            found[record.stream].append(fields)
    return found


@pytest.mark.parametrize("second", SECOND)
@pytest.mark.parametrize("seed", range(4))
def test_scope_and_totals_do_not_depend_on_batching(seed: int, second: Scope) -> None:
    rng, copied = random.Random(seed), 0
    for name, records in streams(seed).items():
        since = records[min(SINCE, len(records) // 2)][TIME]
        scopes = ScopeHistory([(0, Scope(frozenset({"ACME", "BOLT"}))), (since, second)])
        feed_state = DropCopyFeedState("DC", scopes, counts=True, state=(), dialect=Dialect.STRICT)
        stream, totals, expected = DropCopyEncoder(name), RunningTotals(name), dict[int, Message]()
        for position, fields in enumerate(records):
            session = scopes.on(name).reporting_session(fields)
            totals.add(fields, session is not None)
            if session is not None:
                expected[position] = stream.wrap(position, session, stream.report(fields, session))
        end = 0
        while end < len(records):
            first = max(0, end - rng.choice((0, 0, 0, 7)))
            unsent = rng.choice((first, end))  # a reset resends everything; otherwise only new records
            end = min(len(records), end + rng.choice((1, 5, 40)))
            sent: list[tuple[int, Message]] = []
            for output in feed_state.on_records(name, first, records[first:end], [None] * (end - first), unsent):
                if isinstance(output, DropCopyBatch):
                    sent += zip(output.positions, output.messages, strict=True)
            assert sent == [(at, expected[at]) for at in range(unsent, end) if at in expected]
            copied += len(sent)
        assert feed_state.state()[0] == ((name, tuple(totals.state())),)
    assert copied > 300
