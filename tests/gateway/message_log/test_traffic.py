"""What a gateway writes to its message logs, as `ordinal messages` shows it."""

import re
import shutil
from dataclasses import replace

from gateway.message_log.files import ChunkKind, read_session
from gateway.run_gateway import Gateway
from ordinal.history.messages import format_entry, search_messages
from tests.kit.fix_client import framed, utc_now
from tests.kit.in_process_venue import Venue, venue
from tests.kit.waiting import until


async def written(running: Venue) -> None:
    await until(lambda: (status := running.gateway.status()).message_log_processed == status.message_log_queued)


async def show(running: Venue, session: str = "ACME-1", grep: str | None = None) -> list[str]:
    """Return the lines without their time and gateway, with T for a timestamp and P for a port."""
    await written(running)
    entries = read_session(sorted((running.directory / "messages").glob("*")), session)
    lines = (format_entry(entry, False) for entry in (entries if grep is None else search_messages(entries, grep)))
    return [re.sub(r"\d{8}-[\d:.]+", "T", re.sub(r":\d+$", ":P", line.split(" ", 2)[2])) for line in lines]


def heads(lines: list[str]) -> list[str]:
    return [" ".join(line.split()[:3]) for line in lines]


async def reject_logon(running: Venue, data: bytes) -> None:
    client = await running.connect()
    await client.send(data)
    await client.until_closed()


def logon(sender: str, password: str) -> bytes:
    return framed(f"35=A|49={sender}|56=ORDINAL|34=7|52={utc_now()}|98=0|108=30|554={password}|")


async def test_both_directions_are_shown_with_resends_and_garbled_input(running: Venue) -> None:
    member = await running.logged_on()
    order = member.order_frame("a b\x1b", "buy 10 ALFA 9.90")
    await member.send(b"junk\x07|" + order[:40])
    await member.send(order[40:])
    await member.frames(1)
    await member.send(member.frame("2", "7=2|16=2|"))
    await member.until("43=Y")
    lines = [line for line in await show(running) if "TestRequest" not in line]
    assert lines[:2] == [
        "--  connected from 127.0.0.1:P",
        "in  Logon(A) BeginString(8)=FIX.4.4 SenderCompID(49)=ACME-1 TargetCompID(56)=ORDINAL MsgSeqNum(34)=1 "
        "SendingTime(52)=T EncryptMethod(98)=0(NONE) HeartBtInt(108)=30 ResetSeqNumFlag(141)=Y Password(554)=***",
    ]
    assert lines[3] == r"in  garbled junk\x07\x7c"
    assert r'ClOrdID(11)="a b\x1b" Symbol(55)=ALFA Side(54)=1(BUY)' in lines[4]
    assert heads(lines[4:]) == [
        "in NewOrderSingle(D) MsgSeqNum(34)=2",
        "out ExecutionReport(8) MsgSeqNum(34)=2",
        "in ResendRequest(2) MsgSeqNum(34)=3",
        "out ExecutionReport(8) MsgSeqNum(34)=2",
    ]


async def test_grep_finds_the_reject_that_refers_to_a_match_but_not_one_after_a_reset(running: Venue) -> None:
    for cl_ord_id in ("wanted", "other"):
        member = await running.logged_on()
        await member.order(cl_ord_id, "buy ten ALFA 9.90")
        await member.send(member.frame("E", f"66=list|11={cl_ord_id}|"))
        await member.log_off()
        await running.released()
    expected = [
        "in NewOrderSingle(D) MsgSeqNum(34)=2",
        "in UnsupportedMessage(E) MsgSeqNum(34)=3",
        "out BusinessMessageReject(j) MsgSeqNum(34)=3",
        "out Reject(3) MsgSeqNum(34)=2",
    ]
    for text in ("wanted", "ClOrdID=wanted", "|11=wanted|"):
        assert sorted(heads(await show(running, grep=text))) == expected
    rejects = ["out Reject(3) MsgSeqNum(34)=2", "out BusinessMessageReject(j) MsgSeqNum(34)=3"]
    assert heads(await show(running, grep="Reject")) == rejects * 2


async def test_unauthenticated_peers_name_no_file_and_displace_no_history() -> None:
    async with venue(message_log_logon_bytes=2_000, message_log_bytes=4_000) as running:
        await (await running.logged_on()).log_off()
        await running.released()
        before = await show(running)
        for _ in range(4):
            for sender in ("ACME-1", "../x") * 5:
                await reject_logon(running, logon(sender, "wrong"))
            await written(running)
        after = await show(running)
        assert after[: len(before)] == before
        assert after[-1] == "--  disconnected: LOGON_REJECTED: credentials do not match"
        assert "SenderCompID(49)=../x" in (await show(running, "_unidentified"))[-2]
        logs = running.directory / "messages" / "gateway-1"
        names = sorted(str(path.relative_to(logs)) for path in logs.glob("*/*"))
        assert names == ["logons/ACME-1", "logons/_unidentified", "sessions/ACME-1"]
        rejected = running.gateway.status().rejected_logons[-2]
        assert (rejected.peer.rpartition(":")[0], rejected.version) == ("127.0.0.1", "FIX.4.4")
        assert (rejected.msg_seq_num, rejected.next_in, rejected.next_out) == (7, 3, 4)


async def test_garbled_logon_is_shown_with_the_session_that_it_names() -> None:
    async with venue(garbled_messages=1) as running:
        await reject_logon(running, logon("ACME-1", "demo").replace(b"108=30", b"108=31") * 2)
        lines = await show(running)
        assert [line.partition("|10=")[0] for line in lines[1:3]] == [
            "in  garbled 8=FIX.4.4|9=73|35=A|49=ACME-1|56=ORDINAL|34=7|52=T|98=0|108=31|554=****"
        ] * 2
        assert await show(running, "ACME-2") == []


async def test_failing_disk_is_counted_and_trading_continues(running: Venue) -> None:
    (running.directory / "messages").write_text("not a directory")
    member = await running.logged_on()
    await member.order("lost", "buy 10 ALFA 9.90")
    assert "|39=0|" in (await member.frames(1))[0]
    await written(running)
    status = running.gateway.status()
    assert 0 < status.counters.message_log_dropped_bytes == status.message_log_queued
    (running.directory / "messages").unlink()
    for reference in ("repaired", "deleted"):
        await member.heartbeat(reference)
        assert len(await show(running, grep=reference)) == 2
        shutil.rmtree(running.directory / "messages")


async def test_full_queue_and_low_disk_space_drop_data() -> None:
    for limits in ({"message_log_queue_bytes": 1}, {"message_log_free_bytes": 2**52}):
        async with venue(**limits) as running:
            await running.logged_on()
            assert await show(running) == []
            assert running.gateway.status().counters.message_log_dropped_bytes > 0


async def test_logs_of_several_gateways_are_merged_and_the_switch_turns_one_off(running: Venue) -> None:
    config = running.config()
    assert config.gateway is not None
    logs = running.directory / "messages"
    for number, (place, is_on) in enumerate((("b", True), ("a", True), ("c", False), ("b", True))):
        await running.stop_gateway()
        entry = replace(config.gateway, message_log=is_on)
        (logs / place).mkdir(parents=True, exist_ok=True)
        running.gateway = Gateway(replace(config, data_dir=str(logs / place)), entry)
        running.gateway.start()
        await running.gateway.open()
        running.port = running.fix_port().acceptor.port
        member = await running.logged_on()
        await member.heartbeat(f"visit-{number}")
        await member.log_off()
        await running.released()
        await written(running)
    entries = search_messages(read_session(sorted(logs.glob("*/messages/*")), "ACME-1"), "visit")
    visits = [re.findall(rb"visit-\d", entry.data) for entry in entries if entry.kind is ChunkKind.IN]
    assert visits == [[b"visit-0"], [b"visit-1"], [b"visit-3"]]


async def test_only_the_start_of_an_unauthenticated_flood_is_logged(running: Venue) -> None:
    await reject_logon(running, b"x" * 200_000 + logon("NOBODY", "demo"))
    assert (await show(running, "_unidentified"))[1:3] == [
        "in  garbled " + "x" * 4_096,
        "--  further input is not logged: too much before a Logon",
    ]
