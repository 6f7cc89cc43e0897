"""A drop copy's records come in blocks, as large as they may be, and some come again after a reset."""

import random
from collections import defaultdict
from typing import Any

import pytest

from exchange.records.codec import decode
from exchange.records.trading.reject_reasons import RejectReason
from exchange.symbol_partition.drop_copy_scope import COPIED_KINDS, Scope
from gateway.drop_copy.encoder import CopiedStream
from gateway.drop_copy.feed_state import Copies, DropCopyFeedState
from gateway.drop_copy.scope_history import ScopeHistory
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.dialect import Dialect
from gateway.messages.news import RunningTotals
from gateway.reports.recipients import REJECTED_AT
from tests.laws.programs import user_program

TIME = 3
SINCE = 400
"""The record of a stream with which the second scope begins."""
SECOND = [
    Scope(frozenset({"ACME", "BOLT", "CRUX"})),
    Scope(frozenset({"CRUX"}), frozenset({("HOUSE", "ACME")}), frozenset({("BOLT-1", "BOLT")})),
]


def streams(seed: int) -> dict[str, list[tuple[Any, ...]]]:
    """What happened to participants' orders, some of which are rejected at the gate; with even seeds other records, too.

    Blocks of nothing but events are usual in a venue, and rare in the programs of these tests.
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
def test_a_record_is_copied_by_the_scope_of_its_time_and_counted_once_whatever_comes_with_it(
    seed: int, second: Scope
) -> None:
    randomly, copied = random.Random(seed), 0
    for name, records in streams(seed).items():
        since = records[min(SINCE, len(records) // 2)][TIME]
        scopes = ScopeHistory([(0, Scope(frozenset({"ACME", "BOLT"}))), (since, second)])
        copies = DropCopyFeedState("DC", scopes, counts=True, state=(), dialect=Dialect.STRICT)
        stream, totals, expected = CopiedStream(name), RunningTotals(name), dict[int, Message]()
        for position, fields in enumerate(records):
            told = scopes.on(name).told_as(fields)
            totals.take(fields, told is not None)
            if told is not None:
                expected[position] = stream.copied(position, told, stream.report(fields, told))
        end = 0
        while end < len(records):
            first = max(0, end - randomly.choice((0, 0, 0, 7)))
            unsent = randomly.choice((first, end))  # after a reset all is sent again, else only what is new
            end = min(len(records), end + randomly.choice((1, 5, 40)))
            sent: list[tuple[int, Message]] = []
            for told_of in copies.take(name, first, records[first:end], [None] * (end - first), unsent):
                if isinstance(told_of, Copies):
                    sent += zip(told_of.positions, told_of.messages, strict=True)
            assert sent == [(at, expected[at]) for at in range(unsent, end) if at in expected]
            copied += len(sent)
        assert copies.state()[0] == ((name, tuple(totals.state())),)
    assert copied > 300
