"""The runbooks for a full disk and for a damaged store, followed on a running cluster (docs/venue/cluster.md)."""

import asyncio
import os
import re
import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from tests.kit.configs import write_cluster
from tests.kit.disks import small_file_system
from tests.kit.fix_client import values
from tests.kit.nats_cluster import flip_bit
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import wait_for

NODES = ("n1", "n2", "n3")
MIB = 1024 * 1024
DISK_MIB = 64


@pytest.fixture
def data(tmp_path: Path) -> Iterator[Path]:
    """A data directory in which each node has a small disk."""
    with ExitStack() as mounts:
        for node in NODES:
            mounts.enter_context(small_file_system(tmp_path / "data" / node, DISK_MIB))
        yield tmp_path / "data"


def read_health(venue: RunningVenue, *names: str) -> tuple[str, ...]:
    """Return the status and the reasons of some checks, with N for each number that stands alone."""
    health = venue.health()
    reasons = {check["name"]: re.sub(r"\b\d+\b", "N", check["reason"]) for check in health["checks"]}
    return health["status"], *(reasons.get(name, "") for name in names)


def list_other_faults(venue: RunningVenue) -> list[str]:
    """Return the reasons in health, except that a server lacks a message, which a failed write can cause."""
    checks = venue.health()["checks"]
    return [
        check["reason"] for check in checks if check["reason"] and "which another server has" not in check["reason"]
    ]


async def enter_order(venue: RunningVenue, session: str, order: str, last_report: str) -> list[str]:
    member = await venue.logged_on(session)
    await member.order(f"order-of-{session}", order)
    reports = await member.until(last_report)
    await member.log_off()
    return reports[-1:]


def run_out_of_space(venue: RunningVenue) -> None:
    ballast = [venue.data / node / "ballast" for node in NODES]
    ballast[1].write_bytes(bytes((DISK_MIB - 20) * MIB))
    warning = "the disk is nearly full: N bytes free"
    wait_for(lambda: read_health(venue, "server n1", "server n2"), ("degraded", "", warning))
    for file in ballast:
        with suppress(OSError):
            file.write_bytes(bytes(DISK_MIB * MIB))
    stopped = (
        "has stopped storing, because the disk is full or has failed: N bytes free; "
        "free space, and it resumes (docs/venue/cluster.md, A full disk)"
    )
    wait_for(lambda: read_health(venue, "server n2"), ("failed", stopped))
    wait_for(lambda: read_health(venue, "sym-1")[1].startswith("has no leader: the store is full on n"), True)
    assert 'ordinal_server_store_fault{fault="stopped",server="n2"} 1.0' in venue.http("/metrics")[1]
    for file in ballast:
        file.unlink()
    wait_for(lambda: list_other_faults(venue), [])


def check_audit(venue: RunningVenue) -> None:
    audit = ordinal("audit", str(venue.config), "--port-base", str(venue.port_base), "--jobs", "1")
    assert audit.returncode == 0, audit.stderr


def replace_damaged_store(venue: RunningVenue) -> None:
    store = venue.data / "n3" / "nats"
    flip_bit(store, b"ACME-1")
    advice = "which another server has: replace this server's store (docs/venue/cluster.md, A damaged store)"
    wait_for(lambda: read_health(venue, "server n3")[1].endswith(advice), True)
    assert read_health(venue, "server n1", "server n2") == ("degraded", "", "")
    check_audit(venue)
    pid = int(re.findall(r"NATS server pid (\d+)", venue.printed)[2])
    os.kill(pid, signal.SIGTERM)
    wait_for(Path(f"/proc/{pid}").exists, False)
    store.rename(store.with_name("nats.damaged"))
    venue.wait_until_healthy()  # the trial restarts the server


def check_no_loss(data: Path, config: Path, recover: Callable[[RunningVenue], None]) -> None:
    """Check that a bid from before a fault trades after it."""
    with running_venue(data, config) as venue:
        venue.wait_until_healthy()
        asyncio.run(enter_order(venue, "ACME-1", "buy 100 BETA 9.90", "|150=0|"))
        recover(venue)
        fill = asyncio.run(enter_order(venue, "BOLT-1", "sell 40 BETA 9.90", "|150=F|"))
        assert [values(fill, tag) for tag in (31, 32)] == [["9.90"], ["40"]]
        check_audit(venue)


@pytest.mark.long
def test_trading_resumes_without_loss_once_full_disks_have_space(tmp_path: Path, data: Path) -> None:
    check_no_loss(data, write_cluster(tmp_path, append=f"[limits]\nlog_free_bytes = {32 * MIB}\n"), run_out_of_space)


@pytest.mark.long
@pytest.mark.soak
def test_damaged_store_is_named_and_replaced_without_loss(tmp_path: Path) -> None:
    check_no_loss(tmp_path / "data", write_cluster(tmp_path), replace_damaged_store)
