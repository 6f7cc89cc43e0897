"""News, from the operator API to members and the public."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Any

import pytest

from ordinal import ApiError, AsyncClient, Client
from ordinal.client.admin import AdminClient, connect_admin
from tests.kit.member_client import MemberClient
from tests.kit.operations import administer
from tests.kit.running_venue import RunningVenue
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture
async def operator(venue: RunningVenue) -> AsyncIterator[AdminClient]:
    async with connect_admin(f"http://{venue.host}:{venue.http_port}", "demo") as client:
        yield client


def summarize(items: list[Any]) -> list[tuple[str, bool]]:
    return [(item["headline"], item["private"]) for item in items]


async def test_private_news_reaches_only_its_recipients(
    venue: RunningVenue, operator: AdminClient, acme: MemberClient, bolt: MemberClient
) -> None:
    async with acme.open_stream() as own, bolt.open_stream() as other:
        await operator.publish_news("Open")
        before = await bolt.expect("GET", "news")
        sent = await operator.publish_news("Подсказка", "高い\n<b>", ["ACME"])
        assert await bolt.expect("GET", "news") == before
        await operator.publish_news("Close")
        received = [await own.receive() for _ in range(3)]
        assert summarize(received) == [("Open", False), ("Подсказка", True), ("Close", False)]
        assert summarize([await other.receive(), await other.receive()]) == [("Open", False), ("Close", False)]
    hint = received[1]
    assert (hint["type"], hint["id"], hint["text"]) == ("news", sent.id, "高い\n<b>")
    listed = await acme.expect("GET", "news", limit=3)
    assert [item | {"type": "news", "cursor": ""} for item in listed["news"]] == [
        item | {"cursor": ""} for item in received[::-1]
    ]
    assert listed["cursor"] == received[-1]["cursor"]
    public = json.loads(venue.http("/api/v1/news?limit=2")[1])
    assert (summarize(public["news"]), public["cursor"]) == ([("Close", False), ("Open", False)], None)
    assert await MemberClient(acme.session, "demo").expect("GET", "news", limit=2) == public
    assert await MemberClient(acme.session, "wrong").fail("GET", "news") == (401, "unauthorized")
    assert "incomplete" in await acme.expect("GET", "news", limit=2)
    assert "incomplete" not in await acme.expect("GET", "news", limit=1_000)
    past = (await operator.list_news(2)).news
    assert [(it.headline, it.who, it.participants) for it in past] == [
        ("Close", "token:demo", None), ("Подсказка", "token:demo", ("ACME",)),
    ]  # fmt: skip


async def test_a_cursor_resumes_news_and_a_flood_for_others_displaces_none(
    venue: RunningVenue, operator: AdminClient
) -> None:
    async with AsyncClient(f"http://{venue.host}:{venue.http_port}", "acme") as client:
        cursor = await client.get_cursor()
        await operator.publish_news("first", participants=["ACME", "ACME"])
        await asyncio.gather(*(operator.publish_news(f"{n}", participants=["BOLT"]) for n in range(100)))
        await operator.publish_news("second")
        assert [item.headline for item in await client.list_news(2)] == ["second", "first"]
        for expected in ("first", "second"):
            async with aclosing(client.follow_news(cursor)) as items:
                item = await anext(items)
            assert item.headline == expected
            cursor = item.cursor


async def test_an_idempotency_key_publishes_once(operator: AdminClient) -> None:
    keyed = operator.with_key("hint-1")
    results = [*await asyncio.gather(*(keyed.publish_news("once") for _ in range(3))), await keyed.publish_news("once")]
    assert len({result.id for result in results}) == 1
    assert [item.headline for item in (await operator.list_news()).news].count("once") == 1
    with pytest.raises(ApiError, match="already used for a different request"):
        await keyed.publish_news("once", participants=["ACME"])


@pytest.mark.parametrize(
    ("arguments", "code", "remedy"),
    [
        (("x", "", ["ACME", "NOBODY"]), "not_found", "participants: no participant NOBODY"),
        (("x", "", []), "invalid_request", "omit the key to send the item to all"),
        (("x", "", ["ACME"] * 1001), "invalid_request", "name 1 to 1000 participants"),
        ((" ",), "invalid_request", "one line of 1 to 200 characters"),
        (("a\nb",), "invalid_request", "one line of 1 to 200 characters"),
        (("x" * 201,), "invalid_request", "one line of 1 to 200 characters"),
        (("x", "a\x0110=000"), "invalid_request", "without control characters"),
        (("x", "x" * 2001), "invalid_request", "up to 2000 characters"),
    ],
)
async def test_an_invalid_item_reaches_nobody(
    operator: AdminClient, acme: MemberClient, arguments: Any, code: str, remedy: str
) -> None:
    before = await acme.expect("GET", "news")
    with pytest.raises(ApiError, match=remedy) as raised:
        await operator.publish_news(*arguments)
    assert raised.value.code == code
    assert await acme.expect("GET", "news") == before


async def test_the_command_reaches_fix_and_a_viewer_cannot_read_it_in_the_message_log(venue: RunningVenue) -> None:
    session = await venue.logged_on("ACME-1")
    arguments = ("news", "Secret", "--text", "yields", "--to", "ACME", "--key", "k")
    assert administer(venue, *arguments).endswith(" sent to 1 participant\n")
    await session.until("|217=ACME|148=Secret|33=1|58=yields|")
    await session.log_off()
    assert 'headline="Secret" text="yields" participants=["ACME"]' in administer(venue, "past-news", "--limit", "1")
    assert "Headline(148)=Secret" in venue.output("messages", "ACME-1")
    logged = venue.http("/api/v1/operator/messages?session=ACME-1")[1]
    assert ("Headline(148)=(private)" in logged, "Secret" in logged, "yields" in logged) == (True, False, False)
    assert json.loads(venue.http("/api/v1/operator/messages?session=ACME-1&search=Secret")[1])["total"] == 0


async def test_the_reason_for_a_halt_is_public(venue: RunningVenue, operator: AdminClient) -> None:
    with Client(f"http://{venue.host}:{venue.http_port}", "acme") as client:
        assert client.get_book("GAMA").status_reason is None
        await operator.halt("GAMA", "Paused by the teacher")
        book = await asyncio.to_thread(wait_until, lambda: client.get_book("GAMA"), lambda it: it.status == "halted")
    instrument = json.loads(venue.http("/api/v1/instruments?search=GAMA")[1])["instruments"][0]
    snapshot = json.loads(venue.http("/api/v1/book?symbol=GAMA")[1])
    assert {book.status_reason, instrument["status_reason"], snapshot["status_reason"]} == {"Paused by the teacher"}
    await operator.resume("GAMA")
