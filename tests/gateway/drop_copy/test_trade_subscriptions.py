"""A subscription to trades, without I/O: every interleaving of its snapshot with new trades, and lost history."""

from hypothesis import given
from hypothesis import strategies as st

from exchange.records.codec import encode
from exchange.records.positions import StreamEnd
from exchange.records.trading.user_stream import UserStreamPayload
from gateway.drop_copy.trade_subscriptions import TradeSubscriptions
from gateway.fix.codec.fields import FieldViolation
from gateway.fix.codec.messages import Message
from gateway.fix.codec.parser import split_fields
from gateway.messages.dictionary.wire_format import Dialect
from gateway.messages.value_texts import UTC_DATES
from tests.gateway.drop_copy.feeds import WHOLE, always
from tests.kit.fix_client import values
from tests.kit.records import amend
from tests.kit.reports import ACCEPTED, FILL
from tests.kit.wire import FIX44, soh, text

SCOPE = always(WHOLE)
ONE, TWO = "sym-1/ACME", "sym-2/ACME"
REMOVED = "35=AQ|568=S|569=0|263=1|749=99|750=2|58=HISTORY_REMOVED: the venue's history was removed while it was read|"


class Subscriber:
    """Drives the subscriptions of a session, as its renderer does. `sent` has their output."""

    def __init__(self) -> None:
        self.subscriptions = TradeSubscriptions((), Dialect.STRICT, UTC_DATES)
        self.streams: dict[str, list[UserStreamPayload]] = {}
        self.sent: list[str] = []

    def request(self, body: str = "263=1|") -> None:
        fields = split_fields(soh(f"35=AD|49=DC|56=XCHG|34=2|52=20260105-09:00:00|568=S|569=0|{body}"), FIX44)
        assert not isinstance(fields, FieldViolation)
        self._send(self.subscriptions.on_request(fields, SCOPE, self.list_ends()))

    def fill(self, stream: str, has_room: bool = True) -> str:
        """Append an order and its fill to a stream, and return the fill's ExecID."""
        records = self.streams.setdefault(stream, [])
        first = len(records)
        records += [amend(ACCEPTED, cause=first), amend(FILL, cause=first)]
        for subscription in self.subscriptions.active.values() if has_room else ():
            self._send(subscription.on_records(stream, first, records[first:], SCOPE))
        return f"{stream.partition('/')[0]}-{first}-1"

    def read(self, most: int = 100, is_removed: bool = False) -> bool:
        """Perform the next read, and return whether there was one."""
        needed = self.subscriptions.find_read(self.list_ends(), most)
        if needed is None:
            return False
        subscription, read = needed
        payloads = [*map(encode, self.streams[read.stream][read.first :][: min(most, read.max_records)])]
        self._send(self.subscriptions.on_read(subscription, read, None if is_removed else payloads, SCOPE))
        return True

    def catch_up(self) -> None:
        while self.read():
            pass

    def list_ends(self) -> dict[str, StreamEnd]:
        return {stream: StreamEnd(len(records)) for stream, records in self.streams.items()}

    def _send(self, messages: list[Message]) -> None:
        self.sent += [f"35={msg_type.decode()}|{text(body)}" for msg_type, body in messages]


STREAM = st.sampled_from((ONE, TWO))


@given(st.lists(STREAM, max_size=4), st.lists(st.tuples(STREAM, st.booleans()) | st.integers(1, 5), max_size=40))
def test_each_trade_is_sent_once_however_reads_and_trades_interleave(
    before: list[str], steps: list[tuple[str, bool] | int]
) -> None:
    subscriber = Subscriber()
    old, new = [subscriber.fill(stream) for stream in before], []
    subscriber.request()
    for step in steps:
        if isinstance(step, int):
            subscriber.read(step)
        else:
            new.append(subscriber.fill(*step))
    subscriber.catch_up()
    ack, *reports = subscriber.sent
    assert ack == f"35=AQ|568=S|569=0|263=1|748={len(old)}|749=0|750=0|"
    assert values(reports, 570) == ["Y"] * len(old) + ["N"] * len(new)
    for partition in ("sym-1", "sym-2"):
        assert [it for it in values(reports, 17) if partition in it] == [it for it in old + new if partition in it]


def test_history_removed_during_the_snapshot_ends_the_subscription() -> None:
    subscriber = Subscriber()
    subscriber.fill(ONE)
    subscriber.request()
    subscriber.read()
    subscriber.read()
    subscriber.read(is_removed=True)
    subscriber.fill(ONE)
    assert not subscriber.read()
    assert subscriber.sent == [REMOVED]


def test_history_removed_before_a_slow_client_has_its_updates_ends_the_subscription() -> None:
    subscriber = Subscriber()
    subscriber.request()
    subscriber.fill(ONE, has_room=False)
    subscriber.read(is_removed=True)
    subscriber.fill(ONE)
    assert not subscriber.read()
    assert subscriber.sent[1:] == [REMOVED]


def test_a_read_for_an_ended_subscription_does_not_reach_the_next_one_with_its_id() -> None:
    subscriber = Subscriber()
    subscriber.request()
    subscriber.fill(ONE, has_room=False)
    needed = subscriber.subscriptions.find_read(subscriber.list_ends(), 100)
    assert needed is not None
    subscriber.request("263=2|")
    subscriber.request()
    assert subscriber.subscriptions.on_read(*needed, None, SCOPE) == []
    subscriber.catch_up()
    assert values(subscriber.sent, 17) == ["sym-1-0-1"]


def test_an_exec_id_selects_nothing_in_another_partition() -> None:
    subscriber = Subscriber()
    subscriber.request("263=1|17=sym-2-0-1|")
    subscriber.fill(ONE)
    subscriber.fill(TWO)
    assert values(subscriber.sent, 17) == ["sym-2-0-1"]
