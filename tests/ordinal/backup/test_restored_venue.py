"""A venue is backed up, trades on, loses its data and is restored, with real processes."""

import json
import re
import shutil
from pathlib import Path

import pytest

from tests.kit.configs import DISTANT_DAY_END, SEQUENCER_2, SPREAD, write_demo
from tests.kit.fix_client import FixClient, utc_now, values
from tests.kit.operations import admin, edit_config
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, call, read_totals, read_transactions, running_venue
from tests.kit.waiting import until_equal
from tests.ordinal.dropcopy.rig import CONFIG
from tests.ordinal.dropcopy.system.deployment import Deployment
from tests.ordinal.history.audit.outsider import run_reader, select_lines

pytestmark = pytest.mark.long

FIRST_RESTORED_ID = 10**15
LATE_INSTRUMENT = '[[instrument]]\nsymbol = "LATE"\npartition = "sym-2"\ntick = "0.01"\nlot = "1"\nlargest_order = 9\n'


async def trade(seller: FixClient, buyer: FixClient, name: str, quantity: int) -> list[str]:
    """Trade ALFA at 10, and return the seller's two reports."""
    await seller.order(f"S-{name}", f"sell {quantity} ALFA 10.00")
    accepted = (await seller.until(f"|11=S-{name}|"))[-1]
    await buyer.order(f"B-{name}", f"buy {quantity} ALFA 10.00")
    return [accepted, (await seller.until("|150=F|"))[-1]]


def read_alfa_total(venue: RunningVenue) -> object:
    return read_totals(venue).get("ALFA")


def read_last_id(venue: RunningVenue) -> int:
    return read_transactions(venue)[-1].id


async def continue_session(venue: RunningVenue, before: FixClient) -> tuple[FixClient, str]:
    """Log on with the sequence numbers of the lost venue, and confirm the reset. Return the client and the News."""
    client = await FixClient.connect(venue.order_entry_port, before.comp_id, before.number)
    await client.log_on()
    logon, news = await client.frames(2)
    assert (values([logon], 34), values([logon], 141), values([news], 148)) == (["1"], ["Y"], ["DATA_LOST"])
    client.number = 1
    await client.log_on("98=0|108=30|141=Y|554=demo|")
    return client, news


async def test_restored_venue_issues_no_id_again_and_its_members_notice(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ORDINAL_TOKEN", "demo")
    committer = '[process.committer-2]\nruns = ["committer"]\ndirectory = "other-disk"\n'
    limits = "[limits]\nstall_timeout_ms = 120_000\nsegment_blocks = 200\n"
    config = write_demo(
        tmp_path, *SPREAD, DISTANT_DAY_END, append=SEQUENCER_2 + committer + limits, clearing=True, market_data=True
    )
    data, backup = tmp_path / "venue", tmp_path / "backup"
    with running_venue(data, config) as venue:
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        await trade(acme, bolt, "kept", 1)
        await acme.order("resting", "sell 5 ALFA 11.00")
        await acme.until("|11=resting|")
        (tmp_path / "kept").write_text(venue.output("audit"))
        assert f"{backup}: backup of demo up to" in venue.output("backup", str(backup))
        with venue.paused(*venue.find_all("sequencer"), "sequencer-2"):
            report = venue.report("audit", "sym-1")
        assert (report["digests"], "no sequencer responds" in report["no_digest"][0]) == ([], True)
        first_sent = utc_now()
        lost = await trade(acme, bolt, "lost", 20)
        crux = await venue.logged_on("CRUX-2")  # the backup has no journal for it
        await until_equal(lambda: read_alfa_total(venue), -21)
        lost_transaction = read_last_id(venue)
        ends = {name: read_last_position(venue, name) + 1 for name in ("sym-1", "user-1", "clearing")}
        with Deployment(tmp_path, CONFIG.read_text(), None, venue.drop_copy_port) as member:
            member.start()
            member.wait_for(lambda: member.health().get("status") == "ok" and len(member.fills()) == 2)
    (tmp_path / "lost").write_text(venue.output("audit", "sym-1"))
    shutil.rmtree(data)
    edit_config(config, append=LATE_INSTRUMENT)

    restored = ordinal("restore", str(config), str(backup), "--data", str(data), "--by", "ada", "--why", "it burnt")
    assert restored.returncode == 0, restored.stderr
    with running_venue(data, config) as venue:
        acme, news = await continue_session(venue, acme)
        await continue_session(venue, crux)
        assert "|58=sym-1 lost positions " in news
        assert values((await acme.until("|58=DATA_LOST: "))[-1:], 11) == ["resting"]
        assert admin(venue, "leave-safe-mode")[0] == 0
        await acme.order("halted", "sell 1 ALFA 10.00")
        assert "HALTED" in (await acme.until("|11=halted|"))[-1]
        await acme.order("late", "sell 1 LATE 10.00")
        assert "HALTED" in (await acme.until("|11=late|"))[-1]
        assert admin(venue, "instrument", "resume", "ALFA")[0] == 0
        await acme.send(acme.order_frame("S-lost", "sell 20 ALFA 10.00", f"43=Y|122={first_sent}|"))
        assert "STALE" in (await acme.until("|11=S-lost|"))[-1]
        new = await trade(acme, await venue.logged_on("BOLT-1"), "new", 300)
        assert min(int(text.split("-")[2]) for tag in (37, 17, 527) for text in values(new, tag)) > FIRST_RESTORED_ID
        assert admin(venue, "cancel", values(lost, 37)[0])[0] == 1
        await until_equal(lambda: read_alfa_total(venue), -301)
        assert FIRST_RESTORED_ID < read_last_id(venue) < 2**53
        venue.wait_until_healthy()
        await check_tools(venue, values(lost, 37)[0], values(new, 37)[0], lost_transaction)
        check_consumers(venue, ends)
        check_ingestion(tmp_path, venue, values(lost, 17)[1])
    check_digests(tmp_path, venue)


def read_last_position(venue: RunningVenue, partition: str) -> int:
    return venue.report("tail", partition, "--last", "1")["position"]


def check_consumers(venue: RunningVenue, lost_ends: dict[str, int]) -> None:
    """A position that was lost is an error, although its partition has grown. Earlier ones lead to the new records."""
    url = f"http://{venue.host}:{venue.http_port}"
    for partition, end in lost_ends.items():
        status, reply = call(f"{url}/api/v1/admin/streams/{partition}/records?from={end}", "demo")
        assert (status, reply["code"]) == (410, "position_lost")
        intact_end = re.findall(r"continue from (\d+)", reply["message"])[0]
        _, page = call(f"{url}/api/v1/admin/streams/{partition}/records?from={intact_end}&stream=operator", "demo")
        assert page["records"][0]["kind"] == "records_lost"
    for options in (("--stream", "sym-1/ACME"), ("--stream", "sym-1/ACME", "--last", "9")):
        local, remote = (venue.run("tail", "user-1", *options, *it) for it in ((), ("--url", url)))
        assert (remote.returncode, remote.stdout, remote.stderr) == (0, local.stdout, local.stderr)


def check_digests(directory: Path, venue: RunningVenue) -> None:
    """Digests show the loss, and an outsider can read across the lost range and the logs of both sequencers."""
    audit = venue.output("audit", "--verify", str(directory / "kept"))
    lost = venue.run("audit", "sym-1", "--verify", str(directory / "lost"))
    assert "the venue lost its latest records" in lost.stderr
    venue.output("backup", str(directory / "second"))
    read = run_reader(directory / "second").stdout
    assert select_lines(read, "digest") == select_lines(audit, "digest")
    assert [line.split()[2:] for line in select_lines(read, "volume")] == [["ALFA", "301"]]


async def check_tools(venue: RunningVenue, lost_order: str, new_order: str, lost_transaction: int) -> None:
    where = ("--data", str(venue.data))
    assert "its position was lost" in ordinal("trace", str(venue.config), lost_order, *where).stderr
    for command in (("export", "--all", "--out", str(venue.data.parent / "export")), ("tail", "sym-1")):
        assert "were lost in a restore or an accepted loss" in venue.run(*command).stderr
    last_id = str(read_last_id(venue))
    await until_equal(lambda: venue.output("ledger", "status").count(last_id), 3)
    await until_equal(lambda: last_id in venue.output("trace", new_order, "--json"), True)
    shown = ordinal("ledger", str(venue.config), "transaction", last_id, "--json", *where)
    assert json.loads(shown.stdout)["operation"]["quantity"] == "300"
    assert ordinal("ledger", str(venue.config), "transaction", str(lost_transaction), *where).returncode == 1


def check_ingestion(directory: Path, venue: RunningVenue, lost_exec_id: str) -> None:
    """Follow the runbook: list the lost fills, bust them and accept the loss."""
    with Deployment(directory, CONFIG.read_text(), None, venue.drop_copy_port) as member:
        member.start()
        member.wait_for(lambda: [hole["detail"][:9] for hole in member.health().get("holes", ())], ["DATA_LOST"])
        status = json.loads(member.command("status", "--json", exit_code=1))
        hole = str(status["holes"][0]["id"])
        member.wait_for(lambda: "` lists the booked fills" in str(member.health()))
        (fill,) = json.loads(member.command("fills", "--hole", hole, "--json"))
        assert (fill["exec_id"], fill["quantity"]) == (lost_exec_id, "20")
        (directory / "busts.csv").write_text(
            "exec_id,transact_time,account,symbol,side,quantity,price,action,ref_exec_id\n"
            f"bust-1,{utc_now()},ACME,ALFA,sell,20,10,bust,{lost_exec_id}\n"
        )
        member.command("reconcile", "busts.csv")
        member.command("accept-loss", "--hole", hole, "--by", "ann", "--why", "busted")
        member.wait_until_healthy()
        member.wait_for(lambda: [row["quantity"] for row in member.positions()], ["-301"])
