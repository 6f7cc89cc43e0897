"""Runs a load while processes are killed, and checks the reports and the log."""

import asyncio
import contextlib
import os
import random
import re
import signal
from pathlib import Path

from tests.kit.load.client import LoadClient, LoadSession
from tests.kit.load.config import COMP_IDS
from tests.kit.load.order_program import OrderProgram, seeded_program
from tests.kit.load.report_check import check_run
from tests.kit.program import assert_audit_passes
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S
from tests.soak import scale_for_ci

RATE = scale_for_ci(5_000)
SECONDS = 5
KILLS = 4
MSG_SEQ_NUM = re.compile(rb"\x0134=(\d+)\x01")
EXEC_ID = re.compile(rb"\x0117=([^\x01]+)\x01")


async def load_with_kills(roles: tuple[str, ...], seed: int, config: Path) -> None:
    """Kill the processes of these roles together, several times. No session may be disconnected."""
    program = seeded_program(RATE * SECONDS, len(COMP_IDS), seed)
    rng = random.Random(f"{'+'.join(roles)} {seed}")
    moments = sorted(rng.uniform(0.2, SECONDS - 0.2) for _ in range(KILLS))
    with running_venue(config.parent / "data", config) as venue:
        processes = venue.find_all(*roles)
        assert len(processes) == len(roles)
        client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
        client.load(program, window=0)
        killing = asyncio.create_task(kill_at(venue, processes, moments))
        await client.run_rate(program.turns, RATE, DEADLINE_S)
        assert await killing == KILLS * len(processes)
        check_reports(client, program)
        if roles == ("sequencer",):
            assert await rewinds(venue) == 0, "blocks are written before they are sent, so a kill needs no rewind"
        await client.close()
        venue.stop()
        venue.assert_no_role_failed()
        assert_audit_passes(config, venue.data)


async def rewinds(venue: RunningVenue) -> int:
    """Return how many times decoder replicas have rewound to a checkpoint."""
    processes = venue.find_all(*(f"{kind}:sym-1:{tag}" for kind in ("matcher", "partitioner") for tag in "ab"))
    return sum([replica.rewinds for name in processes for replica in (await venue.status(name)).decoders])


async def kill_at(venue: RunningVenue, processes: list[str], moments: list[float]) -> int:
    start = asyncio.get_running_loop().time()
    killed: set[int] = set()
    for moment in moments:
        await asyncio.sleep(start + moment - asyncio.get_running_loop().time())
        pids = [await running_pid(venue, process, killed) for process in processes]
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        killed.update(pids)
    return len(killed)


async def running_pid(venue: RunningVenue, process: str, killed: set[int]) -> int:
    """Wait until the process has been restarted since its last kill, and return its pid."""
    async with asyncio.timeout(DEADLINE_S):
        while True:
            with contextlib.suppress(OSError, TimeoutError, ValueError):  # retry if the supervisor is busy
                pid = (await venue.processes()).get(process)
                if pid is not None and pid not in killed:
                    return pid
            await asyncio.sleep(0.02)


def check_reports(client: LoadClient, program: OrderProgram) -> None:
    """Check for one response per request, matching trade sides, gapless MsgSeqNums and unique ExecIDs per session."""
    check_run(client, program)
    for session in client.sessions:
        check_session(session)


def check_session(session: LoadSession) -> None:
    received = b"".join(chunk for _, chunk in session.arrivals)
    numbers = [int(number) for number in MSG_SEQ_NUM.findall(received)]
    assert numbers == list(range(numbers[0], numbers[0] + len(numbers)))
    exec_ids = EXEC_ID.findall(received)
    assert len(exec_ids) == len(set(exec_ids))
