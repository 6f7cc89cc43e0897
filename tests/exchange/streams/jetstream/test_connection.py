"""Requests with several replies."""

import asyncio

import pytest
from nats.aio.msg import Msg

from ordinal.exchange.streams.jetstream.connection import Connection

pytestmark = pytest.mark.long


async def test_request_waits_as_long_as_replies_keep_arriving(admin: Connection) -> None:
    async def reply_slowly(inbox: str) -> None:
        for number in range(25):
            admin.publish(inbox, b"%d" % number)
            await asyncio.sleep(0.1)

    async def on_request(request: Msg) -> None:
        admin.spawn(reply_slowly(request.reply))

    admin.subscribe("slow", on_request)
    replies = await admin.request_many("slow", b"", 2.0, lambda reply: reply.data == b"24")
    assert len(replies) == 25


async def test_lost_request_makes_the_next_ones_repeat_sooner(admin: Connection) -> None:
    received: list[Msg] = []

    async def answer_every_second(request: Msg) -> None:
        received.append(request)
        if len(received) % 2 == 0:
            admin.publish(request.reply, request.data)

    admin.subscribe("lossy", answer_every_second)
    await admin.request_many("lossy", b"first", 30, lambda _: True, max_sends=100)
    async with asyncio.timeout(30):  # its regular resend would take an hour
        (reply,) = await admin.request_many("lossy", b"second", 7200, lambda _: True, max_sends=2)
    assert reply.data == b"second"
