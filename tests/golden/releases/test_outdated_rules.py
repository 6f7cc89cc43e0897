"""A venue of release 1.x adopts the latest rules before any of its ports opens (decision 157).

test_releases.py starts each golden log with `ordinal run`. These are the starts that have to wait.
"""

import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from datetime import timedelta
from pathlib import Path

import pytest

from tests.golden.releases.recorder import copy_as_data, unpack, using
from tests.kit.fake_clock import FakeClock, needs_libfaketime
from tests.kit.fix_client import FixClient
from tests.kit.moves import Place, choose_place
from tests.kit.operations import edit_config
from tests.kit.ports import CLUSTER_PORT_OFFSETS, HOST, HTTP_OFFSET, ORDER_ENTRY_OFFSET
from tests.kit.program import ORDINAL
from tests.kit.waiting import DEADLINE_S, wait_for, wait_until

pytestmark = pytest.mark.long


def list_open_ports(place: Place) -> list[int]:
    """Return the offsets of the ports that accept a connection, except those of the NATS servers."""

    def is_open(offset: int) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((HOST, place.port_base + offset)) == 0

    return [offset for offset in CLUSTER_PORT_OFFSETS if not 40 <= offset < 60 and is_open(offset)]


@contextmanager
def started(place: Place, command: str, *arguments: str) -> Iterator[Path]:
    """Run a server until the block ends, and yield the file with its output."""
    log = place.data.with_suffix(".out")
    options = "--data", str(place.data), "--port-base", str(place.port_base)
    with log.open("wb") as output:
        process = subprocess.Popen([ORDINAL, command, place.config, *arguments, *options], stdout=output, stderr=output)
    try:
        yield log
    finally:
        process.terminate()
        process.wait(DEADLINE_S)


@needs_libfaketime
async def test_process_without_a_supervisor_opens_no_port_until_the_operator_has_run(tmp_path: Path) -> None:
    release, clock = unpack("1.0.0", tmp_path), FakeClock(tmp_path)
    place = choose_place(release / "backup/config/venue.toml", release / "data")
    edit_config(place.config, ('layout = "standard"', 'layout = "single"'))
    copy_as_data(release / "backup", place.data)
    clock.set_shift(timedelta(hours=1))
    with using(clock):
        pending = place.run("admin", "kill", "participant", "CRUX", "--why", "given during the stop")
        assert "PENDING" in pending.stdout + pending.stderr
        with started(place, "process", "venue") as log:
            wait_until(log.read_text, lambda text: "the rules of release 1.0, and must be upgraded first" in text)
            wait_until((place.data / "run/venue.sock").exists)
            for command in ("participant add EAST", "news Hello", "reset-budgets ACME --why drill"):
                refused = place.run("admin", *command.split())
                assert (refused.returncode, "must be upgraded first" in refused.stderr) == (3, True), refused.stderr
            assert list_open_ports(place) == []
            sockets = {path.name for path in (place.data / "run").iterdir() if path.is_socket()}
            own = {"venue.sock", "venue.streams.sock", "venue.record", "venue.sym-1.sock", "venue.sym-2.sock"}
            assert sockets <= own  # neither the hop nor an API

            operator = place.run("process", "operator")
            assert (operator.returncode, "rules adopted" in operator.stderr) == (0, True), operator.stderr
            wait_for(lambda: list_open_ports(place), [1, 2, 3, 70, 80])
            crux = await FixClient.connect(place.port_base + ORDER_ENTRY_OFFSET, "CRUX-2")
            await crux.log_on("98=0|108=30|141=Y|554=demo|")
            await crux.order("KILLED", "buy 1 ALFA 1.00")
            assert "KILL" in (await crux.until("|11=KILLED|"))[-1]
            crux.close()


def test_process_that_has_started_before_the_servers_exits_on_an_outdated_log(tmp_path: Path) -> None:
    sample = unpack("1.5.0-cluster", tmp_path)
    cluster = choose_place(sample / "venue.toml", sample / "data")
    with started(cluster._replace(data=cluster.data / "n1"), "process", "services") as log:
        wait_until(lambda: HTTP_OFFSET in list_open_ports(cluster))  # the monitor reports the outage
        with cluster.running_servers():
            wait_until(log.read_text, lambda text: "the rules of release 1.5, and must be upgraded first" in text)
            wait_for(lambda: list_open_ports(cluster), [])


def test_cluster_waits_for_every_node_that_is_not_declared_lost(tmp_path: Path) -> None:
    sample = unpack("1.5.0-cluster", tmp_path)
    cluster = choose_place(sample / "venue.toml", sample / "data")
    n1, n2, n3 = (cluster._replace(data=cluster.data / name) for name in ("n1", "n2", "n3"))
    waiting = "has the rules of release 1.5, and opens with those of 2.1 once you start or reconnect node n3; "
    with cluster.running_servers(), ExitStack() as nodes:
        first = nodes.enter_context(started(n1, "run", "--node", "n1", "--safe-mode"))
        second = nodes.enter_context(started(n2, "run", "--node", "n2"))
        for log in (first, second):
            wait_until(log.read_text, lambda text: waiting in text)
        assert list_open_ports(cluster) == []
        refused = n1.run("process", "operator")
        assert (refused.returncode, " operator --lost-node n3 " in refused.stderr) == (3, True), refused.stderr
        refused = n1.run("process", "operator", "--lost-node", "n2", "--lost-node", "n3")
        assert refused.stderr.endswith("--lost-node: n2 is not lost, as it can be reached; omit the option\n")

        operator = n1.run("process", "operator", "--lost-node", "n3")
        assert (operator.returncode, "rules adopted" in operator.stderr) == (0, True), operator.stderr
        for log in (first, second):
            assert "SAFE MODE " in wait_until(log.read_text, lambda text: "Ctrl-C stops it" in text)
        late = nodes.enter_context(started(n3, "run", "--node", "n3"))
        assert "upgrade waits" not in wait_until(late.read_text, lambda text: "Ctrl-C stops it" in text)
        assert list_open_ports(cluster) == [1, 2, 3, 70, 80]
