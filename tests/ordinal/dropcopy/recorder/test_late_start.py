"""The venue's own feed heartbeats and trade replays tell the recorder of trades from before the drop copy."""

import pytest

from exchange.records.codec import encode
from exchange.records.positions import StreamEnd
from exchange.reference.drop_copy_scope import Scope, ScopeHistory
from exchange.runtime.times import SECOND_NS
from gateway.drop_copy.feed_state import DropCopyFeedState
from gateway.drop_copy.trade_replay import create_trade_replay
from tests.gateway.drop_copy.feeds import ACCOUNT, SESSION_2, WHOLE
from tests.kit.reports import ACCEPTED, FILL, TIME
from tests.kit.wire import text
from tests.ordinal.dropcopy.recorder.harness import Harness
from tests.ordinal.dropcopy.rig import NOW

STREAM = "sym-1/ACME"
EARLIER = "BEFORE_SCOPE: 1 trade reports of ACME until 20260105-09:00:00.123456"


class Feed(Harness):
    """A drop copy whose stream has one record, which it has not copied."""

    def __init__(self, record, scopes, version="FIX.4.4"):
        super().__init__("ordinal", version)
        self.record, self.can_replay = record, version != "FIX.4.2"
        self.feed = DropCopyFeedState("DC", ScopeHistory(scopes), counts=True, state=b"", dialect="strict")
        self.feed.start_at(STREAM, int(scopes[0][0] > TIME))
        self.feed.on_records(STREAM, 0, [record], [None], 0)
        self.streams, self.was_closed = [STREAM], False
        self.log_on()

    def run(self, scopes=None):
        """Fail over to a gateway with these scopes, and send three heartbeats. Return the holes."""
        scopes = ScopeHistory(scopes) if scopes else self.feed.scopes
        self.feed = DropCopyFeedState("DC", scopes, counts=True, state=self.feed.state(), dialect="strict")
        for _ in range(3):
            self.now, answered = self.now + SECOND_NS, len(self.requests)
            ticks = dict.fromkeys(self.streams, self.now)
            self.send("B", text(self.feed.feed_heartbeat(ticks, self.now, self.can_replay)[1]))
            self.was_closed |= self.state.current_at is None
            for request in self.requests[answered:]:
                was_current = self.state.current_at is not None
                fields = dict(field.encode().split(b"=") for field in request.split("|")[:-1])
                replay = create_trade_replay(fields, scopes, {STREAM: StreamEnd(1)}, False)
                output = replay.start()
                while replay.next_read:
                    output += replay.on_records([encode(self.record)])
                [(msg_type, body)] = output  # no trade is sent
                self.send(msg_type.decode(), text(body))
                assert (self.state.current_at is not None) == (was_current and b"BEFORE_SCOPE" not in body)
        return [hole.detail for hole in self.stored.holes]


@pytest.mark.parametrize(("record", "holes"), [(FILL, [EARLIER]), (ACCEPTED, [])])
def test_earlier_trade_opens_one_hole_and_an_earlier_order_none(record, holes):
    feed = Feed(record, [(NOW, WHOLE)])
    assert feed.run() == feed.log_on().run() == holes
    assert (len(feed.requests), feed.was_closed, feed.state.current_at) == (1, True, feed.now)


def test_earlier_trade_of_another_session_opens_no_hole():
    assert Feed(FILL, [(NOW, SESSION_2)]).run() == []


def test_scope_that_grows_is_checked_again():
    feed = Feed(FILL, [(0, SESSION_2)])
    assert feed.run() == []
    assert feed.run([(0, SESSION_2), (feed.now, ACCOUNT)]) == [EARLIER]


def test_account_that_has_never_traded_is_counted_once_while_the_feed_stays_current():
    feed = Feed(FILL, [(0, ACCOUNT)])
    feed.feed = DropCopyFeedState("DC", feed.feed.scopes, counts=True, state=b"", dialect="strict")
    feed.feed.start_at(STREAM, 0)  # the venue has the trade, which a replay would send
    feed.run()
    grown = Scope(frozenset(), accounts=ACCOUNT.accounts | {("NEW", "ACME")})
    assert feed.run([(0, ACCOUNT), (feed.now, grown)]) == []
    feed.streams.append("sym-2/ACME")
    feed.feed.start_at("sym-2/ACME", 0)
    assert (feed.run(), len(feed.requests), feed.was_closed) == ([], 1, False)


def test_new_member_with_earlier_events_is_not_current_until_they_are_counted():
    bolt = Scope(frozenset({"BOLT"}))
    feed = Feed(ACCEPTED, [(0, bolt)])
    feed.streams.append("sym-1/BOLT")
    feed.feed.start_at("sym-1/BOLT", 0)
    feed.run()
    feed.feed.start_at(STREAM, 1)
    assert feed.run([(0, bolt), (feed.now, Scope(frozenset({"ACME", "BOLT"})))]) == []
    assert (feed.was_closed, feed.state.current_at, feed.requests[-1][-6:]) == (True, feed.now, "569=3|")


def test_books_that_were_verified_after_the_start_are_not_checked():
    """This is a database of release 2.0, whose venue did not say when the scope began."""
    feed = Feed(FILL, [(0, SESSION_2)])
    feed.run()
    assert (feed.run([(0, SESSION_2), (TIME + 1, WHOLE)]), feed.requests) == ([], [])


def test_earlier_events_open_a_hole_in_fix_4_2():
    holes = Feed(FILL, [(NOW, WHOLE)], "FIX.4.2").run()
    assert holes == ["BEFORE_SCOPE: events of the member until 20260105-12:00:00.000000"]


def test_members_in_different_partitions_are_not_current_in_fix_4_2():
    feed = Harness("ordinal", "FIX.4.2").log_on()
    totals = "position 0 day none from 0 reports 0 fills 0 digest 00000000 tick_age_ms 0"
    feed.send("B", f"148=BEACON|58=sym-1/ACME {totals}; sym-2/BOLT {totals}|")
    assert (feed.state.current_at, "several participants" in feed.state.reason) == (None, True)
