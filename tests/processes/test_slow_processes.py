"""A venue trades while each kind of process in turn gets a tenth of a core. It must slow down, and not fall over.

The processes are stopped and continued ten times a second, which needs no privileges. All processes of a kind are
slowed together, or the other replica would hide the slow one.
"""

import signal
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

from tests.kit.configs import DISTANT_DAY_END, write_cluster, write_demo
from tests.kit.load import client as load_client
from tests.kit.load import fix_text
from tests.kit.load.client import LoadClient, LoadSession
from tests.kit.load.config import RAISED_LIMITS, WINDOW
from tests.kit.load.order_program import seeded_program
from tests.kit.load.report_check import check_run
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S

pytestmark = [pytest.mark.long, pytest.mark.soak]

SESSIONS = ("ACME-1", "BOLT-1", "CRUX-1")
ORDERS = 3_000
HANG_TIMEOUT_S = 5
SLOW_S = 1.5 * HANG_TIMEOUT_S
MAX_RESIDENT_BYTES = 512 * 2**20
"""For any one process. It catches a queue without a bound, and is not a measure of ordinary use."""
THROTTLE = """
import os, signal, sys, time
pids = list(map(int, sys.argv[1:]))
while True:
    for number, seconds in ((signal.SIGSTOP, 0.09), (signal.SIGCONT, 0.01)):
        for pid in pids:
            os.kill(pid, number)
        time.sleep(seconds)
"""


class Session(LoadSession):
    """Takes the BusinessMessageReject(j) of a stall for a rejected order. A process that slows down can cause one."""

    def _complete_messages(self, data: bytes) -> bytes:
        messages = super()._complete_messages(data)
        return messages.replace(b"\x0135=j\x01", b"\x0135=8\x01150=8\x01").replace(b"\x01379=", b"\x0111=")


@contextmanager
def throttled(processes: Sequence[psutil.Process]) -> Iterator[None]:
    with subprocess.Popen([sys.executable, "-c", THROTTLE, *(str(it.pid) for it in processes)]) as throttle:
        try:
            yield
            assert throttle.poll() is None, "a slow process has ended"
        finally:
            throttle.kill()
            throttle.wait()
            for process in filter(psutil.Process.is_running, processes):
                process.send_signal(signal.SIGCONT)


def write_config(directory: Path, engine: str) -> Path:
    limits = {**RAISED_LIMITS, "hang_timeout_s": HANG_TIMEOUT_S, "checkpoint_records": 20_000}
    tables = '\n[process.auditor]\nruns = ["auditor:sym-1"]\n'
    end = "[limits]\n" + "".join(f"{name} = {value}\n" for name, value in limits.items())
    if engine == "jetstream":
        return write_cluster(directory, DISTANT_DAY_END, append=f'{tables}node = "n3"\n{end}')
    return write_demo(directory, DISTANT_DAY_END, append=f"\n{end}", clearing=True, market_data=True, layout="standard")


def group_by_kind(venue: RunningVenue) -> dict[str, list[psutil.Process]]:
    """Return the venue's processes by their roles. Of the NATS servers, only one is slowed."""
    kinds = defaultdict(list)
    for row in venue.report("status")["processes"]:
        kind = " ".join(sorted({role.partition(":")[0] for role in row["roles"]}))
        kinds[kind].append(psutil.Process(row["pid"]))
    kinds["supervisor"] = list({process.parent() for group in kinds.values() for process in group})
    if servers := [it for it in psutil.Process(venue.process.pid).children() if it.name() == "nats-server"]:
        kinds["nats-server"] = servers[:1]
    return kinds


@pytest.mark.parametrize("engine", ["local", "jetstream"])
async def test_a_venue_trades_while_each_kind_of_process_is_slow(
    engine: str, scratch: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fix_text, "PASSWORD", "demo")
    monkeypatch.setattr(load_client, "LoadSession", Session)
    with running_venue(scratch / "data", write_config(scratch, engine)) as venue:
        venue.wait_until_healthy()
        kinds = group_by_kind(venue)
        everyone = [process for group in kinds.values() for process in group]
        client = await LoadClient.connect(venue.host, venue.order_entry_port, SESSIONS, allows_stalls=True)
        rounds = 0
        for kind, processes in kinds.items():
            first, rejected, began = rounds, 0, time.monotonic()
            with throttled(processes):
                while time.monotonic() < began + SLOW_S:
                    rounds += 1
                    program = seeded_program(ORDERS, len(SESSIONS), rounds, prefix=f"r{rounds}-")
                    client.load(program, WINDOW)
                    await client.run_window(DEADLINE_S, quiet_s=1)  # raises after a disconnect
                    rejected += check_run(client, program).rejected
                    resident = max(process.memory_info().rss for process in everyone)
                    assert resident < MAX_RESIDENT_BYTES, kind
            print(f"{kind}: {(rounds - first) * ORDERS} requests, {rejected} rejected, at most {resident >> 20} MiB")
        await client.close()
        venue.wait_until_healthy()
        venue.assert_no_events("process killed", "stuck child killed")
        venue.assert_no_role_failed()
        assert {row["deaths"] for row in venue.report("status")["processes"]} == {0}
        venue.output("audit", *(("--port-base", str(venue.port_base)) if engine == "jetstream" else ()))
