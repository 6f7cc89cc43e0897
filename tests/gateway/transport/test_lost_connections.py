"""A connection may end at any point. Its work is completed or dropped, and never leaks into the next one."""

import asyncio
import gc
import random
import re
from unittest.mock import Mock

import pytest
import uvloop

from gateway.sessions.journal import SessionJournal
from gateway.transport.fix_connection import FixConnection
from gateway.transport.held_input import PauseReason
from tests.kit.fix_client import FixClient, numbers, utc_now, values
from tests.kit.in_process_venue import USER_PARTITIONS, Venue, venue
from tests.kit.waiting import until
from tests.soak import soak_after

EXPECTING = re.compile(r"expecting (\d+) but")


@pytest.mark.long
async def test_pipelined_orders_have_one_outcome_each_after_a_tcp_reset(running: Venue) -> None:
    acme = await running.logged_on()
    assert await acme.log_off() == []
    await running.released()
    for round_ in range(3):
        burst = await running.connect(number=running.session().numbers[0])
        first = burst.number + 1  # the Logon comes first
        logon = burst.frame("A", "98=0|108=30|554=demo|")
        orders = [burst.order_frame(f"R{round_}-{n}", "buy 1 ALFA 9.90") for n in range(5_000)]
        await burst.send(logon + b"".join(orders))
        burst.vanish()
        acme = await log_on_with_expected_seq_num(running)
        taken = acme.number - 1 - first
        (logon_answer, *reports) = await acme.frames(1 + taken)
        assert logon_answer.startswith("35=A|")
        assert values(reports, 150) == ["0"] * taken
        assert values(reports, 11) == [f"R{round_}-{n}" for n in range(taken)]
        # No further report arrives.
        (answer,) = await acme.heartbeat("STILL THERE")
        await acme.send(acme.frame("0", f"369={numbers([answer])[0]}|"))  # acknowledge the reports
        assert running.session().in_flight == 0
        assert await acme.log_off() == []
        await running.released()


async def log_on_with_expected_seq_num(running: Venue) -> FixClient:
    """Retry the Logon as a member does, until the old connection is gone and the MsgSeqNum is the expected one."""
    number = 1
    while True:
        member = await running.logging_on(number=number)
        answer = await member.first_frame()
        if answer.startswith("35=A|"):
            return member
        match = EXPECTING.search(answer)
        number = int(match[1]) if match is not None else number
        await member.until_closed()


async def test_orders_of_a_connection_that_was_reset_are_answered_on_the_next_one(running: Venue) -> None:
    acme = await running.logged_on()
    await acme.send(b"".join(acme.order_frame(f"A{n}", "buy 1 ALFA 9.90") for n in range(500)))
    await until(lambda: running.session().numbers[0] == 502)
    acme.vanish()
    await running.released()
    sent = running.next_out()
    acme = await running.reconnect(acme, expected=sent)
    await acme.send(acme.frame("2", "7=2|16=0|"))
    frames = [text for text in await acme.until("|11=A499|") if "|150=0|" in text]
    assert sorted({int(value[1:]) for value in values(frames, 11)}) == list(range(500))
    assert len(set(values(frames, 17))) == 500


@pytest.mark.long
@pytest.mark.parametrize("loop", soak_after(1, ["uvloop", "asyncio"]))
def test_connection_churn_leaks_neither_messages_nor_memory(loop: str) -> None:
    if loop == "uvloop":
        uvloop.run(churn())
    else:
        asyncio.run(churn())


async def churn() -> None:
    # A timer that outlives its connection would keep it for longer than this test waits.
    async with venue(logon_timeout_s=60) as running:
        names = [f"{participant}-{number}" for participant in USER_PARTITIONS for number in (1, 2)]
        gc.collect()
        gc.disable()
        journals = sum(isinstance(found, SessionJournal) for found in gc.get_objects())
        try:
            await asyncio.gather(*(reconnect_repeatedly(running, name, random.Random(name)) for name in names))
            await until(lambda: not running.fix_port().acceptor.connections)
            await until(lambda: not any(isinstance(found, FixConnection) for found in gc.get_objects()))
            await running.fix_port().registry.wait_released()
            assert sum(isinstance(found, SessionJournal) for found in gc.get_objects()) <= journals + len(names)
        finally:
            gc.enable()
        for name in names:
            # Responses are counted on delivery, which for a disconnected session is at its next logon.
            member = await running.logged_on(name)
            await member.order(f"{name}-LAST", "buy 1 GAMA 0.01")
            check_own(name, await member.until(f"|11={name}-LAST|"))
            await until(lambda name=name: running.session(name).in_flight == 0)


async def reconnect_repeatedly(running: Venue, name: str, choice: random.Random) -> None:
    for round_ in range(84):
        await running.released(name)
        member = await running.connect(name)
        end = choice.choice(("silent", "half a logon", "logon unread", "trade", "trade", "trade and log off"))
        logon = member.frame("A", "98=0|108=30|141=Y|554=demo|")
        if end == "half a logon":
            await member.send(logon[: choice.randrange(1, len(logon))])
        elif end == "logon unread":
            await member.send(logon)
        elif end != "silent":
            await member.send(logon)
            if not await member.first_frame():
                continue  # the previous connection's Logon was processed late
            await trade(member, f"{name}-{round_}-", choice)
        if end == "trade and log off":
            await member.send(member.frame("5"))
            check_own(name, await member.until("35=5|"))
        member.vanish() if choice.random() < 0.7 else member.close()


async def trade(member: FixClient, prefix: str, choice: random.Random) -> None:
    count = choice.randrange(1, 20)
    for number in range(count):
        side = choice.choice(("buy", "sell"))
        await member.order(
            f"{prefix}{number}", f"{side} {choice.randrange(1, 5)} {choice.choice(('ALFA', 'GAMA'))} 9.90"
        )
    if choice.random() < 0.7:
        frames = await member.until("35=A|") + await member.until(f"|11={prefix}{count - 1}|")
        check_own(member.comp_id, frames)
        assert numbers(frames) == list(range(1, len(frames) + 1))


def check_own(name: str, frames: list[str]) -> None:
    """Assert that every ClOrdID belongs to this session."""
    assert [value for value in values(frames, 11) if not value.startswith(f"{name}-")] == []


async def test_orders_after_an_unanswered_logon_are_requested_again(running: Venue) -> None:
    acme = await running.logged_on()
    assert await acme.log_off() == []
    await running.released()
    session = running.session()
    running.disk.hold(lambda: session.owned is not None and session.owned.fix.connected)
    member = await running.connect(number=acme.number)
    await member.send(member.frame("A", "98=0|108=30|554=demo|") + member.order_frame("A1", "buy 10 ALFA 9.90"))
    await until(lambda: session.owned is not None and session.owned.fix.established)
    running.connection().abort()
    running.disk.release()
    again = await running.logging_on(number=member.number)
    answer, asked = await again.frames(2)
    assert answer.startswith("35=A|")
    assert asked.startswith("35=2|") and values([asked], 7) == [str(member.number - 1)]


async def test_internal_error_closes_the_connection_and_loses_no_order(running: Venue) -> None:
    acme = await running.logged_on()
    owned = running.session().owned
    assert owned is not None
    del running.orders().writers["sym-2"]
    orders = {"A1": "buy 1 ALFA 9.90", "A2": "buy 1 GAMA 9.90"}
    await acme.send(b"".join(acme.order_frame(*order) for order in orders.items()))
    await acme.until_closed()
    await running.released()
    acme = await running.logging_on(number=acme.number)
    received = await acme.until("35=2|")
    assert "|7=2|16=0|" in received[-1]
    acme.number = 2
    again = f"43=Y|122={utc_now()}|"
    await acme.send(b"".join(acme.order_frame(*order, again) for order in orders.items()))
    acme.number += 1  # skip the Logon's MsgSeqNum
    received += await acme.until("|11=A2|")
    received += await acme.heartbeat("ALL")
    assert sorted(values(received, 11)) == ["A1", "A2"]


async def test_internal_error_at_the_end_of_held_input_releases_the_session(
    running: Venue, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the member could not log on again, and cancel on disconnect would never act."""
    acme = await running.logged_on()
    connection = running.connection()
    monkeypatch.setattr(connection.handler, "on_eof", Mock(side_effect=RuntimeError("fault")))
    connection.pause_processing(PauseReason.ALLOWANCE)
    acme.close()
    await until(lambda: connection.has_input_ended)
    connection.resume_processing(PauseReason.ALLOWANCE)
    await running.released()
