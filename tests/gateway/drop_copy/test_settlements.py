"""The News of a settlement: live, resent and replayed, in each version and dialect."""

from zlib import crc32

import pytest

from exchange.records.codec import encode
from exchange.records.positions import StreamEnd
from exchange.records.trading.trade_tape import ContractSettled
from exchange.reference.drop_copy_scope import ScopeHistory
from gateway.drop_copy.feed_state import DropCopyFeedState
from gateway.drop_copy.trade_replay import TradeReplay
from gateway.fix.dictionary.tags import Version
from gateway.messages.dictionary.wire_format import Dialect
from gateway.messages.trade_capture import TradeRequest
from gateway.messages.value_texts import UTC_DATES
from tests.gateway.drop_copy.feeds import ACCOUNT, WHOLE, always, run_replay
from tests.kit.dictionaries import ExtendedDictionaries, translate, validate_extended, validate_in
from tests.kit.reports import FILL, TIME
from tests.kit.wire import text

STREAM = "sym-1/ACME"
SETTLED = ContractSettled(cause=90, ordinal=3, transact_time=TIME + 1000, symbol="RAIN", price=(125, 2))
NEWS = "148=CONTRACT_SETTLED|33=1|58=RAIN price 1.25 exec_id sym-1-90-3 time 20260105-09:00:00.123457|"


def test_settlement_is_sent_counted_and_resent() -> None:
    feed_state = DropCopyFeedState("DC", always(ACCOUNT), counts=True, state=b"", dialect=Dialect.STRICT)
    (batch,) = feed_state.on_records(STREAM, 6, [SETTLED], [None], 6)
    (message,) = batch.messages
    assert (message[0], text(message[1])) == (b"B", f"627=1|628=sym-1/ACME|630=7|{NEWS}")
    assert feed_state.render_resend(STREAM, 6, SETTLED, Dialect.STRICT, False) == message
    assert f"reports 1 fills 0 digest {crc32(b'sym-1-90-3'):08x}" in text(feed_state.feed_heartbeat({}, TIME)[1])
    validate_in(Version.FIX_4_4, *message)
    for version in (Version.FIX_4_2, Version.FIX_5_0_SP2):
        translated = translate(version, *message)
        assert text(translated[1]).endswith(NEWS)
        validate_in(version, *translated)


def test_settlement_before_the_scope_is_not_sent() -> None:
    feed_state = DropCopyFeedState(
        "DC", ScopeHistory([(TIME + 2000, WHOLE)]), counts=True, state=b"", dialect=Dialect.STRICT
    )
    assert feed_state.on_records(STREAM, 6, [SETTLED], [None], 6)[0].messages == []


def test_replay_by_appl_seq_num_has_the_settlement(later_dictionaries: ExtendedDictionaries) -> None:
    (_, _, ack), (_, _, news), _ = run_replay("1347=0|", WHOLE, {STREAM: [encode(SETTLED)]}, 0)
    assert "|1349=1|" in text(ack[1])
    assert text(news[1]) == f"97=Y|1180=sym-1/ACME|1181=1|1352=Y|{NEWS}"
    validate_extended(later_dictionaries, *news)
    feed_state = DropCopyFeedState("DC", always(WHOLE), counts=False, state=b"", dialect=Dialect.EXTENDED)
    assert news[1] == b"97=Y\x01" + feed_state.render_resend(STREAM, 0, SETTLED, Dialect.EXTENDED, True)[1]


@pytest.mark.parametrize(
    ("filters", "expected"),
    [
        ({}, "B AQ AE"),
        ({"since": TIME + 1}, "B AQ"),
        ({"until": TIME + 1}, "AQ AE"),
        ({"symbol": "ABC"}, "AQ AE"),
        ({"cause": FILL.cause, "number": FILL.trade_number}, "AQ AE"),
    ],
)
def test_trade_replay_begins_with_the_settlements(filters: dict, expected: str) -> None:
    payloads, request = [encode(FILL), encode(SETTLED)], TradeRequest(b"R", b"1", **filters)
    replay = TradeReplay(request, always(WHOLE), {STREAM: StreamEnd(2)}, Dialect.STRICT, UTC_DATES)
    messages = replay.start()
    while replay.next_read is not None:
        _, first, most = replay.next_read
        messages += replay.on_records(payloads[first : first + most])
    assert b" ".join(msg_type for msg_type, _ in messages).decode() == expected
    assert {text(body) for msg_type, body in messages if msg_type == b"B"} <= {f"97=Y|{NEWS}"}
