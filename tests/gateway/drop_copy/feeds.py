"""Sample scopes and user streams, and the drop copies and replays that they give."""

from collections.abc import Mapping, Sequence
from typing import Any

from exchange.records.codec import encode
from exchange.records.positions import StreamEnd
from exchange.records.trading.user_stream import FeedHeartbeat, Liquidity, NotDelivered
from exchange.reference.drop_copy_scope import Scope, ScopeHistory
from gateway.drop_copy.application_replay import (
    COPIES_PER_READ,
    ApplicationReplay,
    ReplayedCopies,
    create_application_replay,
)
from gateway.drop_copy.encoder import DropCopyEncoder
from gateway.drop_copy.feed_state import DropCopyFeedState
from gateway.fix.codec.fields import FieldViolation
from gateway.fix.codec.messages import ApplicationMessage, Message
from gateway.fix.codec.parser import split_fields
from gateway.messages.dictionary.wire_format import Dialect
from tests.kit.records import amend
from tests.kit.reports import (
    ACCEPTED,
    BY_ANOTHER,
    CANCEL_REJECTED,
    CANCELED,
    EXPIRED,
    FILL,
    LAST_FILL,
    MARKET,
    REJECTED,
    REPLACE_REJECTED,
    REPLACED,
    RESTATED,
    STATUS,
    STATUS_UNKNOWN,
    TIME,
)
from tests.kit.wire import FIX44, soh

WHOLE = Scope(frozenset({"ACME"}))
ACCOUNT = Scope(frozenset(), accounts=frozenset({("acc", "ACME")}))
SESSION_2 = Scope(frozenset(), sessions=frozenset({("CL2", "ACME")}))
COPIED = [
    ACCEPTED, MARKET, REJECTED, FILL, LAST_FILL, CANCELED, BY_ANOTHER, REPLACED, EXPIRED, RESTATED,
    CANCEL_REJECTED, REPLACE_REJECTED,
]  # fmt: skip
"""All belong to participant ACME and session CL1."""
NOT_COPIED = [STATUS, STATUS_UNKNOWN, FeedHeartbeat(2, 3), NotDelivered(4)]
STREAM = DropCopyEncoder("sym-1/ACME")
SECOND = 1_000_000_000
OTHER_SIDE = amend(
    LAST_FILL, cause=57, ordinal=2, liquidity=Liquidity.REMOVED, side=2, order_position=57, session="CL2", account=None
)
NEXT = amend(FILL, cause=99, ordinal=1, transact_time=TIME + 60 * SECOND, trade_number=1, symbol="XYZ")
NEXT_DAY = amend(FILL, cause=200, ordinal=3, transact_time=TIME + 86_400 * SECOND, trade_number=1)
FEED = [NotDelivered(40), ACCEPTED, FILL, OTHER_SIDE, NotDelivered(90), NEXT, NEXT_DAY]
"""A user stream of ACME with fills at positions 2, 3, 5 and 6."""
STREAMS = {"sym-1/ACME": list(map(encode, FEED)), "sym-2/ACME": [encode(FILL)], "sym-1/BETA": [encode(FILL)]}
Streams = Mapping[str, Sequence[bytes]]


def always(scope: Scope) -> ScopeHistory:
    """Return the history of a session whose scope has never changed."""
    return ScopeHistory([(0, scope)])


def copy_at(
    position: int,
    record: Any,
    scope: Scope,
    stream: str = STREAM.name,
    dialect: str = Dialect.STRICT,
    reports: list[Message | None] | None = None,
) -> Message | None:
    """Return the drop copy that a session with this scope gets for a record, if any. News is not a drop copy."""
    feed_state = DropCopyFeedState("DC", always(scope), counts=False, state=b"", dialect=dialect)
    batch, *_ = feed_state.on_records(stream, position, [record], reports or [None], position)
    return next((message for message in batch.messages if message[0] != b"B"), None)


def request(body: str) -> ApplicationMessage:
    """Build a parsed ApplicationMessageRequest with MsgSeqNum 9 and sequence index 3."""
    fields = split_fields(soh(f"35=BW|49=DC|56=XCHG|34=9|52=20260105-09:00:00|1346=R1|{body}"), FIX44)
    assert not isinstance(fields, FieldViolation), fields
    return ApplicationMessage(9, b"BW", fields, 3)


def run_replay(
    body: str, scope: Scope | ScopeHistory = WHOLE, streams: Streams = STREAMS, removed: int = 0
) -> list[tuple[str, int | None, Message]]:
    """Run a replay and return its messages, with each drop copy's stream and position. History starts at `removed`."""
    ends = {name: StreamEnd(len(payloads)) for name, payloads in streams.items()}
    scopes = always(scope) if isinstance(scope, Scope) else scope
    replay = create_application_replay(request(body), scopes, ends, False)
    if not isinstance(replay, ApplicationReplay):
        return [("", None, replay)]
    output = replay.start()
    while replay.next_read is not None:
        name, first, most = replay.next_read
        output += replay.on_records(None if first < removed else streams[name][first : first + most])
    sent: list[tuple[str, int | None, Message]] = []
    for each in output:
        if isinstance(each, ReplayedCopies):
            assert 0 < len(each.positions) == len(each.messages) <= COPIES_PER_READ
            sent += zip([each.stream] * len(each.positions), each.positions, each.messages, strict=True)
        else:
            sent.append(("", None, each))
    return sent
