"""A cluster with TLS is backed up while it trades and lacks a server. It is restored on its old data, and trades."""

import asyncio
import os
import re
import secrets
import shutil
import signal
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from exchange.streams.api import ignore_progress
from exchange.streams.jetstream import saved_log
from ordinal.backup.commands import create_backup
from ordinal.client import AdminClient, ApiError, connect_admin
from ordinal.config.loader import load_venue
from tests.kit.configs import DISTANT_DAY_END, write_cluster
from tests.kit.fix_client import FixClient, values
from tests.kit.nats_cluster import TLS, write_certificates
from tests.kit.operations import administer, edit_config
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, call, running_venue
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.long

FIRST_RESTORED_ID = 10**15


def run(venue: RunningVenue, *arguments: str) -> tuple[int, str]:
    done = venue.run(*arguments, "--port-base", str(venue.port_base))
    return done.returncode, done.stdout + done.stderr


def restore(venue: RunningVenue, backup: Path) -> None:
    """Restore a backup once the servers of a starting cluster are up. Its nodes wait for that, and then open."""
    code, output = wait_until(lambda: run(venue, "restore", str(backup)), lambda result: result[0] != 3)
    assert code == 0, output
    venue.wait_for_banner()
    assert re.findall(r"history +(.*)", venue.printed)[-1] == "continued from the cluster's log"


async def trade(seller: FixClient, buyer: FixClient) -> str:
    """Trade one ALFA, and return the seller's fill."""
    await seller.order(secrets.token_hex(8), "sell 1 ALFA 10.00")
    await buyer.order(secrets.token_hex(8), "buy 1 ALFA 10.00")
    await buyer.until("|150=F|")
    return (await seller.until("|150=F|"))[-1]


async def back_up_while_trading(venue: RunningVenue, backup: Path) -> FixClient:
    acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
    await acme.order("resting", "sell 5 ALFA 11.00")
    await trade(acme, bolt)
    previous = backup.with_name("previous")
    code, output = await asyncio.to_thread(run, venue, "backup", str(previous))
    assert code == 0, output
    os.kill(int(re.findall(r"NATS server pid (\d+)", venue.printed)[-1]), signal.SIGTERM)
    backing_up = asyncio.create_task(asyncio.to_thread(run, venue, "backup", str(backup), "--previous", str(previous)))
    while not backing_up.done():
        await trade(acme, bolt)
        await asyncio.sleep(0.02)
    assert (backing_up.result()[0], "it continues the audit" in backing_up.result()[1]) == (0, True), backing_up
    shutil.rmtree(previous)
    await trade(acme, bolt)
    return acme


async def read_errors(venue: RunningVenue, starts: dict[str, int]) -> dict[str, str]:
    """Return the error, if any, of a consumer that continues at these positions."""
    errors = {}
    async with connect_consumer(venue) as admin:
        for partition, start in starts.items():
            try:
                await anext(admin.follow(partition, start=start))
            except ApiError as error:
                errors[partition] = error.code
    return errors


async def read_ends(venue: RunningVenue) -> dict[str, int]:
    async with connect_consumer(venue) as admin:
        return {partition.name: partition.end for partition in (await admin.list_streams()).partitions}


def connect_consumer(venue: RunningVenue) -> AbstractAsyncContextManager[AdminClient]:
    return connect_admin([f"http://{venue.host}:{venue.http_port + node}" for node in range(3)], "demo")


def read_api(venue: RunningVenue, path: str, token: str = "acme") -> Any:
    """Return a reply of the first node, once it is ready."""
    url = f"http://{venue.host}:{venue.http_port}/api/v1/{path}"
    return wait_until(lambda: call(url, token), lambda reply: reply[0] != 503)[1]


def check_http_clients(venue: RunningVenue, member_cursor: str, trades_cursor: int) -> None:
    assert read_api(venue, f"fills?cursor={member_cursor}")["code"] == "position_lost"
    assert read_api(venue, f"admin/trades?cursor={trades_cursor}", "demo")["code"] == "position_lost"
    assert read_api(venue, f"fills?cursor={read_api(venue, 'member')['cursor']}")["fills"]
    assert [read_api(venue, "news", it)["data_loss"]["headline"] for it in ("acme", "demo")] == ["DATA_LOST"] * 2


async def trade_after_restore(venue: RunningVenue, before: FixClient) -> None:
    acme = await FixClient.connect(venue.order_entry_port, before.comp_id, before.number)
    await acme.log_on()
    logon, news = await acme.frames(2)
    assert (values([logon], 34), values([logon], 141), values([news], 148)) == (["1"], ["Y"], ["DATA_LOST"])
    acme.number = 1
    await acme.log_on("98=0|108=30|141=Y|554=demo|")
    assert values((await acme.until("|58=DATA_LOST: "))[-1:], 11) == ["resting"]
    await acme.order("early", "sell 1 ALFA 10.00")
    assert "|58=SAFE_MODE: " in (await acme.until("|11=early|"))[-1]
    administer(venue, "leave-safe-mode")
    await acme.order("halted", "sell 1 ALFA 10.00")
    assert "HALTED" in (await acme.until("|11=halted|"))[-1]
    administer(venue, "instrument", "resume", "ALFA")
    fill = await trade(acme, await venue.logged_on("BOLT-1"))
    assert min(int(text.split("-")[2]) for tag in (37, 17, 527) for text in values([fill], tag)) > FIRST_RESTORED_ID


def check_shared_file_is_repaired(venue: RunningVenue, previous: Path) -> None:
    """Continue a backup that has a flipped bit, as if its files were large enough to be shared."""
    backup, name, notices = previous.with_name("linked"), "saved-logs/sym-1.messages", list[str]()
    intact, status = (previous / name).read_bytes(), (previous / name).stat()
    (previous / name).write_bytes(intact.replace(b"ALFA", b"ALFC", 1))
    os.utime(previous / name, ns=(status.st_atime_ns, status.st_mtime_ns))
    with patch.object(saved_log, "SMALL_FILE_BYTES", 100):
        config = load_venue(venue.config, venue.port_base)
        create_backup(config, venue.data, backup, previous, ignore_progress, notices.append)
    assert "repaired it" in notices[0]
    assert ((backup / name).samefile(previous / name), (backup / name).read_bytes()) == (True, intact)
    audit = ordinal("audit", str(backup))
    assert audit.returncode == 0, audit.stderr


def test_cluster_is_restored_from_a_backup_taken_while_it_trades(tmp_path: Path) -> None:
    write_certificates(tmp_path)
    config, data, backup = write_cluster(tmp_path, DISTANT_DAY_END, append=TLS), tmp_path / "data", tmp_path / "backup"
    with running_venue(data, config) as venue:
        acme = asyncio.run(back_up_while_trading(venue, backup))
        cursors = read_api(venue, "member")["cursor"], read_api(venue, "admin/trades", "demo")["next"]
        # A consumer loses nothing in a quiet partition until that has had a clock tick since the backup.
        saved = asyncio.run(read_ends(venue))
        ends = wait_until(lambda: asyncio.run(read_ends(venue)), lambda now: all(now[it] > saved[it] for it in saved))
        code, refusal = run(venue, "restore", str(backup))
        assert (code, "jetstream.generation: 0 is not above that of the backup" in refusal) == (2, True), refusal
        edit_config(config, append="generation = 7\n")
        code, refusal = run(venue, "restore", str(backup))
        assert (code, "rejected this process" in refusal) == (1, True), refusal
    audit = ordinal("audit", str(backup))
    assert audit.returncode == 0, audit.stderr

    with RunningVenue(data, config) as venue:
        restore(venue, backup)
        asyncio.run(trade_after_restore(venue, acme))
        venue.wait_until_healthy()
        assert asyncio.run(read_errors(venue, ends)) == dict.fromkeys(ends, "position_lost")
        assert asyncio.run(read_errors(venue, dict.fromkeys(ends, 1))) == {}
        check_http_clients(venue, *cursors)
        code, refusal = run(venue, "restore", str(backup))
        assert (code, "jetstream.generation: 7 already has logs" in refusal) == (2, True), refusal
        code, output = run(venue, "backup", str(tmp_path / "next"), "--previous", str(tmp_path))
        assert (code, f"continues the audit of {backup}," in output) == (0, True), output
        (tmp_path / "digests").write_text(audit.stdout + output)
        code, output = run(venue, "audit", "--verify", str(tmp_path / "digests"))
        assert code == 0, output
        check_shared_file_is_repaired(venue, tmp_path / "next")
