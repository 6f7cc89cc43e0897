"""The operator's news as News(B): its encoding, its recipients, and its delivery after interruptions."""

from pathlib import Path

import pytest

from exchange.records.codec import encode
from exchange.records.trading.news import NewsDelivered, NewsPublished
from gateway.fix.dictionary.tags import Version
from gateway.messages.dictionary.message_table import Port
from gateway.messages.dictionary.translation import translate_message
from gateway.messages.dictionary.wire_format import Dialect, WireFormat
from gateway.messages.news import halt_news, operator_news
from tests.kit.dictionaries import own_dictionaries, validate_frame, validate_in
from tests.kit.fix_client import framed, numbers, values
from tests.kit.in_process_venue import Venue, venue
from tests.kit.reports import TIME


def translate(version: Version, msg_type: bytes, body: bytes) -> tuple[bytes, bytes]:
    return translate_message(WireFormat(version.begin_string, Dialect.STRICT, 3), msg_type, body)


async def publish(running: Venue, headline: str, *participants: str) -> None:
    item = NewsPublished(
        id="1f",
        headline=headline,
        text="",
        participants=participants or None,
        public_partition="user-1",
        who="jane",
        key="",
    )
    await running.command("sym-1", "emergency/operator/news", [encode(item)])


@pytest.mark.parametrize(
    ("headline", "text", "is_private", "expected"),
    [
        ("Rain", "", False, "42=T|148=Rain|33=1|58=Rain|"),
        ("Rain", "a|b", True, "42=T|215=1|216=1|217=ACME|148=Rain|33=1|58=a|b|"),
        ("Rain", "a\nb", False, "347=UTF-8|42=T|148=Rain|33=1|58=a b|354=3|355=a\nb|"),
        ("雨 5", "é", True, "347=UTF-8|42=T|215=1|216=1|217=ACME|148=? 5|358=5|359=雨 5|33=1|58=?|354=2|355=é|"),
    ],
)
def test_any_text_is_valid_in_every_version(headline: str, text: str, is_private: bool, expected: str) -> None:
    message = operator_news(
        NewsDelivered(symbol_position=7, time=TIME, id="1f", headline=headline, text=text, is_private=is_private),
        "ACME",
    )
    for version in Version:
        msg_type, body = translate(version, *message)
        assert body.decode().replace("\x01", "|") == expected.replace("42=T", "42=20260105-09:00:00.123")
        validate_in(version, msg_type, body)
        validate_in(version, *translate(version, *halt_news("ALFA", headline)))


@pytest.mark.parametrize("version", Version)
def test_the_venues_own_dictionaries_accept_news(tmp_path: Path, version: Version) -> None:
    _, body = translate(
        version,
        *operator_news(
            NewsDelivered(symbol_position=7, time=TIME, id="1f", headline="雨", text="é", is_private=True), "ACME"
        ),
    )
    header = "35=B|49=ORDINAL|56=ACME-1|34=2|52=20260105-09:00:00|"
    frame = framed(header + body.decode(), version.begin_string)
    validate_frame(frame, *own_dictionaries(version, Dialect.STRICT, tmp_path, Port.ORDER_ENTRY))


async def test_news_reaches_the_order_entry_sessions_of_its_recipients_and_no_drop_copy() -> None:
    async with venue() as running:
        names = ("ACME-1", "ACME-2", "BOLT-1", "ACME-DC")
        first, second, other, copy = [await running.logged_on(name) for name in names]
        await publish(running, "hint", "ACME")
        await publish(running, "open")
        for client in (first, second):
            assert values(await client.frames(2), 148) == ["hint", "open"]
        assert values(await other.frames(1), 148) == ["open"]
        await first.order("A", "buy 1 @ 9.00")
        (report,) = await copy.frames(1)
        assert (report[:5], values([report], 630)) == ("35=8|", ["1"])  # not even its numbers reveal news


async def test_a_session_gets_each_item_once_across_a_failover_and_can_have_it_resent() -> None:
    async with venue() as running:
        await publish(running, "before the first Logon")
        witness = await running.logged_on("BOLT-1")
        await publish(running, "seen", "BOLT")
        await witness.until("148=seen")
        member = await running.logged_on()
        await publish(running, "live", "ACME")
        assert values(await member.frames(1), 148) == ["live"]
        await running.fail_over()
        await publish(running, "missed")
        member = await running.reconnect(member, 3)
        await member.send(member.frame("2", "7=2|16=2|"))
        frames = sorted(await member.frames(2), key=lambda frame: numbers([frame]))
        assert (numbers(frames), values(frames, 148)) == ([2, 4], ["live", "missed"])
        assert ["|43=Y|" in frame for frame in frames] == [True, False]
        assert numbers(await member.heartbeat("done")) == [5]
