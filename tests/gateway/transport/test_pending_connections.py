"""Idle connections do not keep a member out."""

import resource
from pathlib import Path

import pytest

from tests.kit.fix_client import FixClient, close_all
from tests.kit.in_process_venue import enable_mutual_tls, rejected_logons, venue
from tests.kit.macos import needs_linux
from tests.kit.running_venue import running_venue
from tests.kit.waiting import until, wait_until

PER_ADDRESS = (
    "TOO_MANY_PENDING_CONNECTIONS: more unauthenticated connections from one address than the limit "
    "`pending_connections` (127.0.0.2)"
)
PER_PORT = "TOO_MANY_CONNECTIONS: more connections than the limit `connections` (127.0.0.2)"


@pytest.mark.parametrize("has_tls", [False, True])
@pytest.mark.parametrize(
    ("limits", "reason"), [({"pending_connections": 3}, PER_ADDRESS), ({"connections": 4}, PER_PORT)]
)
@needs_linux
async def test_the_oldest_connections_of_the_busiest_address_are_evicted(
    limits: dict[str, int], reason: str, has_tls: bool
) -> None:
    async with venue(logon_timeout_s=600, **limits) as running:
        if has_tls:
            await enable_mutual_tls(running)
        member = await running.connect()
        idle = [await FixClient.connect(running.port, address="127.0.0.2") for _ in range(10)]
        for client in idle[:7]:
            assert await client.until_closed() == []
        assert rejected_logons(running) == [(None, reason)] * 7
        connections = running.fix_port().acceptor.connections
        assert [connection.address for connection in connections] == ["127.0.0.1"] + ["127.0.0.2"] * 3
        for client in (member, *idle):
            client.close()
        await until(lambda: not connections)


async def test_authenticated_connections_do_not_count_against_the_address() -> None:
    async with venue(pending_connections=1) as running:
        for name in ("ACME-1", "ACME-2", "BOLT-1"):
            await running.logged_on(name)
        assert rejected_logons(running) == []


@pytest.mark.long
@needs_linux
async def test_descriptor_exhaustion_is_logged_and_a_member_still_logs_on(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data") as running:
        resource.prlimit(running.pids()["gateway-1"], resource.RLIMIT_NOFILE, (64, 64))
        for _ in range(100):
            await FixClient.connect(running.order_entry_port, address="127.0.0.2")
        member = await FixClient.connect(running.order_entry_port)
        await member.log_on()
        assert await member.frames(1) == ["35=A|49=ORDINAL|56=ACME-1|34=1|52=T|98=0|108=30|"]
        close_all()
        expected = (
            "FILE_DESCRIPTORS_EXHAUSTED: the gateway is out of file descriptors; raise RLIMIT_NOFILE (`ulimit -n`), "
            "now 64 (127.0.0.2)"
        )
        wait_until(
            lambda: [event.get("reason") for event in running.poll_events()], lambda reasons: expected in reasons
        )
