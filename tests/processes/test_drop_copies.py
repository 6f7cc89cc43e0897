"""Drop copy on a running venue: QuickFIX clients, gateway failures and replay."""

import os
import signal
from pathlib import Path

import pytest

from tests.kit.configs import NO_FEED_HEARTBEATS, write_demo
from tests.kit.fix_client import FixClient, numbers, until_open, values
from tests.kit.running_venue import running_venue
from tests.kit.stock_quickfix import StockClient

pytestmark = pytest.mark.long

ORDERS = 2_000


async def test_quickfix_accepts_drop_copies_trade_replay_and_order_reject(scratch: Path) -> None:
    with running_venue(scratch / "data", write_demo(scratch, NO_FEED_HEARTBEATS, layout="single")) as venue:
        port = venue.order_entry_port
        with StockClient(scratch, port, "ACME-1") as acme, StockClient(scratch, port + 1, "ACME-DC") as copy:
            for cl_ord_id, side in (("a1", "1"), ("a2", "2")):
                acme.send("D", {11: cl_ord_id, 55: "ALFA", 54: side, 38: "10", 40: "2", 44: "100.50"})
            reports = sorted(acme.report().items() for _ in range(4))
            copies = [copy.report() for _ in range(4)]
            copy.send("AD", {568: "R1", 569: "0"}, timed=False)
            answer = [copy.report() for _ in range(3)]
            copy.send("D", {11: "a3", 55: "ALFA", 54: "1", 38: "10", 40: "2", 44: "100.50"})
            reject = copy.report()
            assert (acme.rejected, copy.rejected) == ([], [])
    headers = [(report.pop(115), report.pop(627), report.pop(628), report.pop(797)) for report in copies]
    assert headers == [("ACME-1", "1", "sym-1/ACME", "Y")] * 4
    positions = [int(report.pop(630)) for report in copies]
    assert positions == sorted(positions)
    assert sorted(report.items() for report in copies) == reports
    assert [message[35] for message in answer] == ["AQ", "AE", "AE"]
    assert (reject[35], reject[380], reject[372]) == ("j", "6", "D")


async def test_quickfix_with_empty_store_receives_every_drop_copy(scratch: Path) -> None:
    """Its first Logons have too low a MsgSeqNum. QuickFIX counts the Logout reply in place of a drop copy."""
    with running_venue(scratch / "data", write_demo(scratch, NO_FEED_HEARTBEATS, layout="single")) as venue:
        port = venue.order_entry_port
        copy = await FixClient.connect(port + 1, "ACME-DC")
        await copy.log_on("98=0|108=30|141=Y|554=demo|")
        with StockClient(scratch, port, "ACME-1") as acme:
            for number in range(5):
                acme.send("D", {11: f"a{number}", 55: "ALFA", 54: "1", 38: "10", 40: "2", 44: "100.50"})
        assert values(await copy.frames(6), 11) == [f"a{number}" for number in range(5)]
        for _ in range(3):
            await copy.send(copy.frame("0"))
        copy.close()
        with StockClient(scratch, port + 1, "ACME-DC", reset="N") as stock:
            copies = [stock.report() for _ in range(9)]
            poss_dups = [(f"a{number}", "Y", None) for number in range(1, 5)]
            poss_resends = [(f"a{number}", None, "Y") for number in range(5)]
            assert [(copy[11], copy.get(43), copy.get(97)) for copy in copies] == poss_dups + poss_resends
            assert stock.rejected == []


async def test_drop_copy_keeps_seq_nums_after_gateway_kill(scratch: Path) -> None:
    with running_venue(scratch / "data", write_demo(scratch, NO_FEED_HEARTBEATS)) as venue:
        port = venue.order_entry_port
        copy, _ = await until_open(port + 1, "ACME-DC", 1, "98=0|108=30|141=Y|554=demo|")
        acme, _ = await until_open(port, "ACME-1", 1, "98=0|108=30|141=Y|554=demo|")
        await acme.send(b"".join(acme.order_frame(f"A{n}", "buy 1 ALFA 9.90") for n in range(ORDERS)))
        copied = await copy.frames(ORDERS // 10)
        venue.kill("gateway-1")
        copied += await copy.until_closed()
        acme.close()
        # Reset sequence numbers, so that the client does not have to serve a ResendRequest.
        acme, _ = await until_open(port, "ACME-1", 1, "98=0|108=30|141=Y|554=demo|")
        await acme.order("LAST", "buy 1 ALFA 9.90")
        copy, logon = await until_open(port + 1, "ACME-DC", copy.number, "98=0|108=30|554=demo|")
        expected = numbers(copied)[-1] + 1
        if numbers(logon)[0] > expected:
            await copy.send(copy.frame("2", f"7={expected}|16={numbers(logon)[0] - 1}|"))
        copied += [frame for frame in await copy.until("|11=LAST|") if frame.startswith("35=8|")]
        reports = await acme.until("|11=LAST|")
        # The new reports may all have been sent before the ResendRequest arrived.
        while missing := set(values(reports, 17)) - set(values(copied, 17)):
            copied += [frame for frame in await copy.frames(len(missing)) if frame.startswith("35=8|")]
        assert len(values(copied, 17)) == len(set(values(copied, 17)))
        assert len(set(numbers(copied))) == len(copied)
        copy.close()
        acme.close()


async def test_resend_and_replay_survive_dialect_change_and_gateway_kill(
    scratch: Path,
) -> None:
    data = scratch / "data"
    strict = write_demo(scratch, NO_FEED_HEARTBEATS).rename(scratch / "strict.toml")
    extended = write_demo(
        scratch, NO_FEED_HEARTBEATS, ('comp_id = "ACME-DC"', 'comp_id = "ACME-DC"\ndialect = "extended"')
    )
    reset, resume = "98=0|108=30|141=Y|554=demo|", "98=0|108=30|554=demo|"
    with running_venue(data, strict) as venue:
        copy, _ = await until_open(venue.drop_copy_port, "ACME-DC", 1, reset)
        acme, _ = await until_open(venue.order_entry_port, "ACME-1", 1, reset)
        await acme.send(b"".join(acme.order_frame(f"A{n}", "buy 1 ALFA 9.90") for n in range(ORDERS)))
        copied = await copy.frames(ORDERS)
        copy.close()
        acme.close()
    with running_venue(data, extended) as venue:
        copy, _ = await until_open(venue.drop_copy_port, "ACME-DC", copy.number, resume)
        await copy.send(copy.frame("BW", "1346=R1|1347=0|"))
        answer = await copy.until("|1352=Y|")
        venue.kill("gateway-1")
        answer += await copy.until_closed()
        copy, _ = await until_open(venue.drop_copy_port, "ACME-DC", copy.number, resume)
        await copy.send(copy.frame("2", f"7={numbers(copied)[0]}|16={numbers(answer)[-1]}|"))
        last = f"|34={numbers(answer)[-1]}|"
        resent = [frame for frame in await copy.until(last) if frame.startswith(("35=8|", "35=BX|"))]
        originals = [frame for frame in [*copied, *answer] if frame.startswith(("35=8|", "35=BX|"))]
        assert resent == [frame.replace("|52=T|", "|52=T|43=Y|122=T|", 1) for frame in originals]
        await copy.send(copy.frame("BW", "1346=R1|1347=0|"))
        replayed = [frame for frame in await copy.until("|1426=3|") if "|1352=Y|" in frame]
        copy.close()
    assert values(replayed, 17) == values(copied, 17)
    assert values(replayed, 1181) == values(copied, 630)
    assert set(values(replayed, 1180)) == set(values(copied, 628)) == {"sym-1/ACME"}


async def test_replay_respects_the_session_commit_level(scratch: Path) -> None:
    waiting = ('comp_id = "ACME-DC"', 'comp_id = "ACME-DC"\ndialect = "extended"\ncommitted = 2')
    committer = '\n[process.committer-2]\nruns = ["committer"]\ndirectory = "other-disk"\n'
    reset = "98=0|108=30|141=Y|554=demo|"
    with running_venue(scratch / "data", write_demo(scratch, NO_FEED_HEARTBEATS, waiting, append=committer)) as venue:
        copy, _ = await until_open(venue.drop_copy_port, "ACME-DC", 1, reset)
        acme, _ = await until_open(venue.order_entry_port, "ACME-1", 1, reset)
        await acme.order("A1", "buy 1 ALFA 9.90")
        await acme.order("A2", "sell 1 ALFA 9.90")
        early = await copy.frames(4)
        second_disk = (await venue.processes())["committer-2"]
        os.kill(second_disk, signal.SIGSTOP)
        await acme.order("A3", "buy 1 ALFA 9.90")
        await acme.order("A4", "sell 1 ALFA 9.90")
        await acme.frames(8)
        await copy.send(copy.frame("AD", "568=R1|569=0|"))
        trades = await copy.frames(3)
        await copy.send(copy.frame("BW", "1346=R2|1347=0|"))
        copies = await copy.until("|1426=3|")
        os.kill(second_disk, signal.SIGCONT)
        late = await copy.frames(4)
        copy.close()
        acme.close()
    assert values(early, 11) == ["A1", "A2", "A1", "A2"]
    assert values(trades, 748) == ["2", "2", "2"]
    assert values(copies, 17) == values(early, 17)
    assert values(late, 11) == ["A3", "A4", "A3", "A4"]
