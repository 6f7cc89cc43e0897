"""A FIX message leaves the gateway only once the next owner of its session would know of it."""

import select

import pytest

from exchange.records.partitions import SESSION
from gateway.clock import instant
from tests.kit.fix_client import FixClient, values
from tests.kit.in_process_venue import Venue
from tests.kit.waiting import until


def has_input(member: FixClient) -> bool:
    return bool(select.select([member.socket], [], [], 0)[0])


def set_sequencing_paused(running: Venue, is_paused: bool) -> None:
    for peer in running.sequencer.peers:
        peer.set_reading_paused(is_paused)


async def test_message_waits_until_its_journal_record_is_sequenced(running: Venue) -> None:
    acme = await running.logged_on()
    set_sequencing_paused(running, True)
    await acme.send(acme.frame("1", "112=A|"))
    await until(lambda: running.fix().next_out == 3)
    assert not has_input(acme)
    set_sequencing_paused(running, False)
    assert await acme.frames(1) == ["35=0|49=ORDINAL|56=ACME-1|34=2|52=T|112=A|"]


async def test_sequenced_record_releases_no_later_message(running: Venue) -> None:
    acme = await running.logged_on()
    await acme.heartbeat("IDLE")
    first, second = acme.frame("1", "112=A|"), acme.frame("1", "112=B|")

    def receive_second() -> None:
        running.sequencer.before_publish = None
        set_sequencing_paused(running, True)
        running.session().owned.on_data(second, instant())

    running.sequencer.before_publish = receive_second
    await acme.send(first)
    assert values(await acme.frames(1), 112) == ["A"]
    assert b"112=B" not in acme.received
    assert not has_input(acme)
    set_sequencing_paused(running, False)
    assert values(await acme.frames(1), 112) == ["B"]


@pytest.mark.parametrize(("number", "msg_type"), [(3, "A"), (2, "5")], ids=["accepted", "rejected"])
async def test_answer_to_a_logon_waits_until_it_is_durable(running: Venue, number: int, msg_type: str) -> None:
    acme, other = await running.logged_on(), await running.logged_on("ACME-2")
    await acme.log_off()
    await running.released()
    await other.heartbeat("RELEASED")
    journal = running.sequencer.appenders[SESSION].stream("ACME-1")
    answered = journal.end + 2  # the new owner's state, and the record of the answer
    running.disk.hold(lambda: journal.end >= answered)
    acme = await running.logging_on(number=number)
    await until(lambda: journal.end >= answered)
    await other.heartbeat("SEQUENCED")  # by now, the gateway knows that the answer is sequenced too
    assert not has_input(acme)
    running.disk.release()
    assert (await acme.first_frame()).startswith(f"35={msg_type}|49=ORDINAL|56=ACME-1|34=3|")
