"""A resend renders reports again from the user partition. Retained reports are never gap-filled."""

import re

import pytest

from exchange.records.platform.session_journal import STATE_EVERY
from gateway.transport.held_input import PauseReason
from tests.gateway.sessions.delivery.segments import remove, report_only_segments, reports_in_closed_segments
from tests.kit.fix_client import FixClient, numbers, utc_now, values
from tests.kit.in_process_venue import venue
from tests.kit.waiting import until

TIMES = re.compile(rb"\x0135=8\x01.*?\x0134=(\d+)\x0152=([^\x01]+)\x01(?:43=Y\x01122=([^\x01]+)\x01)?")

REMOVED = re.compile(r"\|148=HISTORY_REMOVED\|33=1\|58=MsgSeqNum (\d+) to (\d+); ([^ ]+) (\d+) to (\d+)\|")


def as_resent(frames: list[str]) -> list[str]:
    """Return the frames as they appear in a resend."""
    return [text.replace("|52=T|", "|52=T|43=Y|122=T|", 1) for text in frames]


def gap_fill(number: int, following: int) -> str:
    return f"35=4|49=ORDINAL|56=ACME-1|34={number}|52=T|43=Y|122=T|123=Y|36={following}|"


async def buy_in_both_partitions(client: FixClient, pairs: int) -> list[str]:
    """Enter resting orders alternately in two symbol partitions, and return their reports."""
    reports = []
    for pair in range(pairs):
        for symbol in ("ALFA", "GAMA"):
            await client.order(f"{symbol}{pair}", f"buy 10 {symbol} 9.90")
            reports += await client.frames(1)
    return reports


async def test_resend_has_the_same_bytes_with_poss_dup_and_orig_sending_time() -> None:
    async with venue() as running:
        client = await running.logged_on()
        reports = await buy_in_both_partitions(client, 3)
        await client.heartbeat("A")
        reports += await buy_in_both_partitions(client, 1)
        await client.send(client.frame("2", "7=1|16=0|"))
        assert await client.frames(10) == [
            gap_fill(1, 2),
            *as_resent(reports[:6]),
            gap_fill(8, 9),
            *as_resent(reports[6:]),
        ]
        await client.send(client.frame("2", "7=3|16=4|"))
        assert await client.frames(2) == as_resent(reports[1:3])
        first_sent: dict[bytes, bytes] = {}
        for number, sent, originally in TIMES.findall(client.received):
            assert originally in (b"", first_sent.get(number))
            first_sent.setdefault(number, sent)
        assert len(first_sent) == 8


@pytest.mark.long
async def test_live_reports_wait_for_the_resend() -> None:
    async with venue(outbound_bytes=16_384) as running:
        acme = await running.logged_on(receive_buffer=4_096)
        bolt = await running.logged_on("BOLT-1")
        await acme.order("A1", "buy 9000 ALFA 9.90")
        sales = b"".join(bolt.order_frame(f"B{n}", "sell 1 ALFA 9.90") for n in range(2_000))
        await bolt.send(sales)
        await bolt.frames(4_000)
        reports = await acme.frames(2_001)
        await until(running.is_live)
        await acme.send(acme.frame("2", "7=2|16=0|"))
        # The socket blocks during the resend, and new fills must not overtake it.
        await until(lambda: running.connection().is_paused_for(PauseReason.OUTBOUND_BYTES))
        assert running.fix().resending
        await bolt.send(b"".join(bolt.order_frame(f"C{n}", "sell 1 ALFA 9.90") for n in range(300)))
        await bolt.until("|11=C299|")
        assert await acme.frames(2_001) == as_resent(reports)
        assert [int(value) for value in values(await acme.frames(300), 14)] == list(range(2_001, 2_301))


async def test_concurrent_resend_requests_are_served_in_order() -> None:
    async with venue() as running:
        client = await running.logged_on()
        reports = await buy_in_both_partitions(client, 5)
        asked = [(2, 6), (4, 0), (11, 11), (2, 3)]
        await client.send(b"".join(client.frame("2", f"7={begin}|16={end}|") for begin, end in asked))
        expected = reports[0:5] + reports[2:] + reports[9:10] + reports[0:2]
        assert await client.frames(len(expected)) == as_resent(expected)


async def test_resend_waits_for_the_sequencer_instead_of_gap_filling() -> None:
    async with venue() as running:
        client = await running.logged_on()
        reports = await buy_in_both_partitions(client, 2)
        await running.stop_sequencer()
        await client.send(client.frame("2", "7=2|16=0|") + client.frame("1", "112=A|"))
        await until(lambda: running.session().numbers[0] == client.number)
        await running.start_sequencer()
        # The Heartbeat uses a new sequence number, so it waits for the journal.
        assert await client.frames(5) == ["35=0|49=ORDINAL|56=ACME-1|34=6|52=T|112=A|", *as_resent(reports)]
        await client.order("LAST", "buy 1 ALFA 9.90")
        assert numbers(await client.frames(1)) == [7]


async def test_resend_waits_for_a_record_to_be_republished() -> None:
    async with venue(logon_timeout_s=60) as running:  # so that no session timer flushes the output
        client = await running.logged_on()
        await client.order("A0", "buy 10 ALFA 9.90")
        reports = await client.frames(1)
        running.hold_disk("user-1")
        await client.order("A1", "buy 10 ALFA 9.90")
        reports += await client.frames(1)
        await running.crash()
        await running.stop_client("partitioner")
        await running.start_sequencer()
        await until(lambda: all(member.connected for member in running.gateway_clients))
        await client.send(client.frame("2", "7=2|16=0|"))
        assert await client.frames(1) == as_resent(reports[:1])
        assert await client.heartbeat("A") == ["35=0|49=ORDINAL|56=ACME-1|34=4|52=T|112=A|"]
        running.start_partitioner()
        assert await client.frames(1) == as_resent(reports[1:])


async def test_removed_reports_are_replaced_by_a_news() -> None:
    async with venue(segment_bytes=1_000, block_bytes=1_000, record_bytes=1_000, recent_bytes=1) as running:
        client = await running.logged_on()
        reports = await reports_in_closed_segments(running, client)
        remove(report_only_segments(running))
        await client.send(client.frame("2", "7=2|16=0|"))
        covered: list[int] = []
        removed = 0
        while len(covered) < len(reports):
            (frame,) = await client.frames(1)
            if frame.startswith("35=B|"):
                begin, end, stream, first, last = map(str, REMOVED.findall(frame)[0])
                assert (stream, int(last) - int(first)) == ("sym-1/ACME", int(end) - int(begin))
                assert numbers([frame]) == [int(begin)]
                covered += range(int(begin), int(end) + 1)
                removed += 1
            elif frame.startswith("35=8|"):
                assert [frame] == as_resent([reports[len(covered)]])
                covered += numbers([frame])
        assert covered == numbers(reports)
        assert removed
        await client.order("next", "buy 10 ALFA 9.90")
        assert numbers((await client.until("|11=next|"))[-1:]) == [2 + len(reports)]


async def test_requests_whose_responses_were_removed_do_not_block_later_orders() -> None:
    limits = {"segment_bytes": 1_000, "block_bytes": 1_000, "record_bytes": 1_000, "recent_bytes": 1}
    async with venue(in_flight_orders=100, **limits) as running:
        client, other = await running.logged_on(), await running.logged_on("ACME-2")
        await running.stop_client("partitioner")
        await client.send(b"".join(client.order_frame(f"EARLY{n}", "buy 10 ALFA 9.90") for n in range(100)))
        await until(lambda: running.session("ACME-1").in_flight == 100)
        connection = running.connection("ACME-1")
        connection.pause_writing()  # as the transport does while the client does not read
        running.start_partitioner()
        await reports_in_closed_segments(running, other)
        remove(report_only_segments(running))
        connection.resume_writing()
        await client.until("|148=HISTORY_REMOVED|")
        await client.order("next", "buy 10 ALFA 9.90")
        assert values((await client.until("|11=next|"))[-1:], 150) == ["0"]


async def test_corrupt_reports_end_the_session_with_a_reason() -> None:
    async with venue(segment_bytes=1_000, block_bytes=1_000, record_bytes=1_000, recent_bytes=1) as running:
        client = await running.logged_on()
        await reports_in_closed_segments(running, client)
        for segment in report_only_segments(running):
            data = segment.path.read_bytes()
            segment.path.write_bytes(data[:200] + bytes(byte ^ 255 for byte in data[200:]))
        await client.send(client.frame("2", "7=2|16=0|"))
        # No Logout is sent, because the client could not process it in sequence (architecture, sessions).
        assert [frame for frame in await client.until_closed() if frame.startswith("35=5|")] == []
        # REPORTS_UNREADABLE: reports cannot be read from the venue's history any more
        assert running.fix_port().registry.rejections()["REPORTS_UNREADABLE"] == 1


async def test_removed_journal_records_are_announced_and_do_not_block_the_session() -> None:
    async with venue(segment_bytes=1_000, block_bytes=1_000, record_bytes=1_000, recent_bytes=1) as running:
        client = await running.logged_on()
        await buy_in_both_partitions(client, 3)
        for number in range(STATE_EVERY):  # recovery needs the newest part of the journal
            await client.heartbeat(f"H{number}")
        remove(running.sequencer.log.reader.segments[4:5])  # those of GAMA0, ALFA1 and GAMA1
        await client.send(client.frame("2", "7=1|16=0|"))
        begin, first, news, skipped, *kept, rest = await client.frames(7)
        assert (begin, skipped, rest) == (gap_fill(1, 2), gap_fill(4, 6), gap_fill(8, 8 + STATE_EVERY))
        assert values([first, *kept], 11) == ["ALFA0", "ALFA2", "GAMA2"]
        assert news.startswith(
            "35=B|49=ORDINAL|56=ACME-1|34=3|52=T|43=Y|122=T|148=HISTORY_REMOVED|33=1|58=MsgSeqNum 3 to 5"
        )
        await client.send(client.frame("2", "7=6|16=7|"))  # from the first message after the removed ones
        assert await client.frames(2) == kept
        await client.order("next", "buy 10 ALFA 9.90")
        assert numbers(await client.frames(1)) == [8 + STATE_EVERY]
        client.close()
        await running.released("ACME-1")
        later = await running.logged_on()
        await later.order("later", "buy 10 ALFA 9.90")
        frames = await later.frames(9)
        assert values(frames, 148) == ["HISTORY_REMOVED"] * 3  # both symbol partitions, and the journal
        assert sorted(values(frames, 11)) == ["ALFA0", "ALFA2", "GAMA0", "GAMA2", "later", "next"]  # what is retained


def cancel_all(client: FixClient, number: int) -> bytes:
    """Build a mass cancel that matches no order. Its response is stored only in the journal."""
    return client.frame("q", f"11=M{number}|530=7|60={utc_now()}|")


async def test_reject_is_not_requeued_after_a_reset() -> None:
    async with venue() as running:
        client = await running.logged_on()
        await client.send(client.frame("D", "11=A1|") + client.frame("6", "23=I1|"))
        assert [frame[:5] for frame in await client.frames(2)] == ["35=3|", "35=j|"]
        client.vanish()
        await running.released()
        client = await running.logged_on()
        assert len(await client.heartbeat("NOTHING BEFORE")) == 1


async def test_second_reset_requeues_each_stored_message_once() -> None:
    async with venue(unsettled_seq_nums=40) as running:
        client = await running.logged_on()
        answers = []
        for number in range(50):
            await client.send(cancel_all(client, number))
            answers += await client.frames(1)
        client.vanish()
        await running.released()
        session, disk = running.session(), running.disk
        disk.hold(
            lambda: session.owned is not None and session.owned.fix.sequence_index == 3 and running.next_out() > 2
        )
        client = await running.connect()
        await client.log_on("98=0|108=30|141=Y|554=demo|")
        assert len(await client.frames(1 + 30)) == 31
        client.vanish()
        disk.release()
        await running.released()
        client = await running.connect()
        await client.log_on("98=0|108=30|141=Y|554=demo|")
        again = (await client.frames(1 + 50))[1:]
        assert len(await client.heartbeat("NO MORE")) == 1
        assert sorted(frame.split("|97=Y|")[1] for frame in again) == sorted(
            frame.split("|52=T|")[1] for frame in answers
        )


async def test_resend_request_is_served_between_requeued_messages() -> None:
    async with venue(unsettled_seq_nums=40) as running:
        client = await running.logged_on()
        for number in range(50):
            await client.send(cancel_all(client, number))
            await client.frames(1)
        client.vanish()
        await running.released()
        session, disk = running.session(), running.disk
        disk.hold(
            lambda: session.owned is not None and session.owned.fix.sequence_index == 3 and running.next_out() > 2
        )
        client = await running.connect()
        await client.log_on("98=0|108=30|141=Y|554=demo|")
        before = await client.frames(1 + 30)
        await client.send(client.frame("2", "7=2|16=2|"))
        await until(lambda: running.fix().resending)
        disk.release()
        after_release = await client.frames(1 + 20)
        (again,) = (frame for frame in after_release if "|43=Y|" in frame)
        assert numbers([again, *before, *(frame for frame in after_release if frame != again)]) == [2, *range(1, 52)]
        assert again != after_release[-1]


async def test_requeued_messages_respect_unsettled_seq_nums() -> None:
    async with venue(unsettled_seq_nums=40) as running:
        client = await running.logged_on()
        await client.send(b"".join(cancel_all(client, number) for number in range(100)))
        answers = await client.frames(100)
        client.vanish()
        await running.released()
        session, disk = running.session(), running.disk
        disk.hold(
            lambda: session.owned is not None and session.owned.fix.sequence_index == 3 and running.next_out() > 2
        )
        client = await running.connect()
        await client.log_on("98=0|108=30|141=Y|554=demo|")
        first = await client.frames(1 + 30)
        assert len(await client.heartbeat("NO MORE")) == 1
        disk.release()
        again = first[1:] + await client.frames(70)
        assert [frame.split("|97=Y|")[1] for frame in again] == [frame.split("|52=T|")[1] for frame in answers]
