"""`ordinal run` starts and stops processes in order, restarts them after a crash and leaves no orphans."""

import json
import os
import select
import signal
import stat
from pathlib import Path

import pytest

from exchange.hosting.engine import open_local_history
from exchange.records.partitions import STATE, VENUE_PARTITIONS
from exchange.runtime.operating_system import open_pidfd
from ordinal import Client
from tests.kit.configs import DEMO, SINGLE, write_demo
from tests.kit.local_streams import open_log
from tests.kit.macos import imitate_in_new_processes, needs_linux
from tests.kit.operations import administer, edit_config
from tests.kit.ports import PORT_OFFSETS, free_port_base
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S, wait_until


@pytest.mark.long
def test_a_venue_opens_prints_its_endpoints_and_stops_in_order(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data") as venue:
        base = venue.port_base
        assert venue.stop() == 0
    assert venue.printed == (
        "demo is open\n"
        f"  FIX order entry  127.0.0.1:{base + 1}  (TargetCompID ORDINAL)\n"
        f"  FIX drop copy    127.0.0.1:{base + 2}\n"
        f"  metrics          http://127.0.0.1:{base + 80}/metrics\n"
        f"  health           http://127.0.0.1:{base + 80}/health/ready\n"
        f"  console          http://127.0.0.1:{base + 80}/\n"
        f"  data             {venue.data}\n"
        "  history          NEW VENUE: no earlier log was found, so IDs start again\n"
        "Ctrl-C stops it\n"
    )
    started = [event["child"] for event in venue.events("process started")]
    assert started == [
        "sequencer", "matcher-a", "matcher-b", "partitioner-a", "partitioner-b", "clock-a", "clock-b", "gateway-1",
        "monitor",
    ]  # fmt: skip
    stopped = [event["child"] for event in venue.events("process stopped")]
    assert (stopped[:2], sorted(stopped[2:8]), stopped[8:]) == (
        ["monitor", "gateway-1"], ["clock-a", "clock-b", "matcher-a", "matcher-b", "partitioner-a", "partitioner-b"],
        ["sequencer"],
    )  # fmt: skip
    assert {event["how"] for event in venue.events("process stopped")} == {"exit code 0"}


@pytest.mark.long
def test_a_second_start_continues_from_the_data(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with running_venue(data, SINGLE) as venue:
        venue.stop(signal.SIGINT)
    ends = {name: partition.end for name, partition in open_log(data).partitions.items()}
    ticking = ends.keys() - VENUE_PARTITIONS
    with running_venue(data, SINGLE) as venue:
        wait_until(lambda: all(open_log(data).partitions[name].end > ends[name] for name in ticking))
        venue.stop()
        published = venue.events("reference data published")
    assert [bool(event["records"]) for event in published] == [True, False]
    continued = open_log(data).partitions
    assert {name: partition.epochs for name, partition in continued.items()} == {
        name: [(1, 0), (2, end)] for name, end in ends.items()
    }


@pytest.mark.long
def test_edit_that_a_start_cannot_apply_degrades_health_until_an_apply(tmp_path: Path) -> None:
    config = write_demo(tmp_path, layout="single")
    with running_venue(tmp_path / "data", config) as venue:
        venue.stop()
    edit_config(config, ('tick = "0.01"', 'tick = "0.05"'), ('name = "ACME"', 'name = "ACME"\nmax_notional = 1000'))
    with running_venue(tmp_path / "data", config) as venue:
        wait_until(lambda: [it["name"] for it in venue.health()["checks"] if it["reason"]] == ["config"])
        assert venue.health()["status"] == "degraded"
        assert 'max_notional="1000"' in administer(venue, "participant", "list")
        administer(venue, "instrument", "halt", "ALFA")
        edit_config(config, ('[[session]]\ncomp_id = "ACME-2"', '[[session]]\ncomp_id = "ACME-3"'))
        edit_config(tmp_path / "demo.credentials.toml", ("ACME-2", "ACME-3"))
        changes = ['instrument[ALFA].tick: "0.01" -> "0.05"', "session[ACME-3] added", "session[ACME-2] removed"]
        assert venue.report("apply")["changes"] == changes
        venue.wait_until_healthy()


@pytest.mark.long
@pytest.mark.usefixtures("real_starts")
def test_killed_process_is_restarted(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data") as venue:
        before = venue.pids()
        for name in ("matcher-a", "sequencer", "gateway-1"):
            os.kill(before[name], signal.SIGKILL)
            while True:
                process = venue.children()[name]
                if process.state == "running" and process.pid != before[name]:
                    break
            assert process.last_death == "signal SIGKILL"
        assert [name for name, pid in venue.pids().items() if pid != before[name]] == [
            "sequencer", "matcher-a", "gateway-1",
        ]  # fmt: skip


@pytest.mark.long
def test_hung_processes_are_restarted_and_those_waiting_for_them_are_not(tmp_path: Path) -> None:
    hung = ["sequencer", "clock-a", "matcher-a", "partitioner-a", "monitor"]
    with running_venue(tmp_path / "data", write_demo(tmp_path, append="\n[limits]\nhang_timeout_s = 3\n")) as venue:
        before = venue.pids()
        for name in hung:
            os.kill(before[name], signal.SIGSTOP)
        wait_until(venue.pids, lambda pids: all(pids[name] != before[name] for name in hung))
        venue.wait_until_healthy()
        killed = {event["child"]: event["reason"] for event in venue.wait_for_events("process killed", len(hung))}
    assert killed == dict.fromkeys(hung, "unresponsive for 3 s (hang_timeout_s)")


@pytest.mark.long
@pytest.mark.soak
def test_a_data_path_longer_than_a_socket_address_works(tmp_path: Path) -> None:
    committer = '\n[process.committer-2]\nruns = ["committer"]\ndirectory = "second-disk"\n'
    config = write_demo(tmp_path, append=committer)
    with running_venue(tmp_path / ("d" * 200), config) as venue:
        venue.wait_until_healthy()
        for command, *rest in (["status"], ["admin", "instrument", "halt", "ALFA", "--why", "test"]):
            done = venue.run(command, *rest)
            assert (done.returncode, done.stderr) == (0, "")
        assert {stat.S_IMODE(path.stat().st_mode) for path in venue.data.glob("run/*.sock")} == {0o600}
        assert venue.stop() == 0


@pytest.mark.long
@needs_linux
def test_every_process_dies_with_a_supervisor_that_is_killed(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data") as venue:
        watched = {open_pidfd(pid) for pid in venue.pids().values()}
        assert len(watched) == 9
        venue.process.kill()
        venue.process.wait()
        for process in watched:
            assert select.select([process], [], [], DEADLINE_S)[0] == [process]
            os.close(process)
    # The lock, log and sockets can be reused immediately.
    with running_venue(tmp_path / "data") as venue:
        assert venue.stop() == 0


@pytest.mark.long
def test_startup_failure_names_the_process(tmp_path: Path) -> None:
    segment = tmp_path / "data" / "log" / "segment-00000000.log"
    segment.parent.mkdir(parents=True)
    segment.write_bytes(b"no log of ours, and longer than a header")
    failed = ordinal(
        "run", str(DEMO), "--data", str(tmp_path / "data"), "--port-base", str(free_port_base(PORT_OFFSETS))
    )
    assert (failed.returncode, failed.stdout) == (1, "")
    *logged, last = failed.stderr.splitlines()
    assert last == f"sequencer: failed before the venue was open: log cannot be used: {segment}: not a segment"
    # A permanent error is not retried.
    assert [json.loads(line)["event"] for line in logged] == [
        "process started", "log cannot be used", "process failed", "venue stopping", "venue stopped",
    ]  # fmt: skip


@pytest.mark.long
def test_data_directory_in_use_is_rejected(venue: RunningVenue) -> None:
    second = ordinal("run", str(DEMO), "--data", str(venue.data))
    assert (second.returncode, second.stderr) == (
        2, f"--data {venue.data}: in use by a running venue; stop it, or choose another directory\n",
    )  # fmt: skip


@pytest.mark.long
def test_running_process_cannot_be_started_twice(venue: RunningVenue) -> None:
    second = ordinal("process", str(DEMO), "matcher-a", "--data", str(venue.data))
    pid = venue.pids()["matcher-a"]
    assert (second.returncode, second.stderr) == (
        2, f"{DEMO}: matcher-a is already running with pid {pid}; stop it first\n",
    )  # fmt: skip


@pytest.mark.long
def test_two_venues_never_share_a_port(venue: RunningVenue, tmp_path: Path) -> None:
    base = venue.port_base
    second = ordinal("run", str(DEMO), "--data", str(tmp_path / "data"), "--port-base", str(base))
    in_use = "address already in use; choose a free port"
    assert (second.returncode, second.stderr.splitlines()[:-1]) == (
        2,
        [
            f"{DEMO}: process.gateway-1.order_entry_port: {base + 1} on 127.0.0.1: {in_use}",
            f"{DEMO}: process.gateway-1.drop_copy_port: {base + 2} on 127.0.0.1: {in_use}",
            f"{DEMO}: process.monitor.http_port: {base + 80} on 127.0.0.1: {in_use}",
        ],
    )


@pytest.mark.long
def test_sockets_and_configs_are_owner_only(venue: RunningVenue) -> None:
    run = venue.data / "run"
    assert stat.S_IMODE(run.stat().st_mode) == 0o700
    assert [path.name for path in run.iterdir() if stat.S_IMODE(path.stat().st_mode) != 0o600] == []
    assert sorted(path.name for path in run.glob("*.json")) == sorted(f"{name}.json" for name in venue.pids())


@pytest.mark.long
@pytest.mark.usefixtures("real_starts")
def test_a_venue_trades_checkpoints_and_recovers_on_imitated_macos(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    imitate_in_new_processes(monkeypatch)
    config = write_demo(tmp_path, clearing=True, funded=True, layout="standard")
    with running_venue(tmp_path / ("d" * 200), config) as venue:
        url = f"http://{venue.host}:{venue.http_port}"
        venue.wait_until_healthy()
        with Client(url, "acme") as acme, Client(url, "bolt") as bolt:
            acme.sell("ALFA", 10, "10.50")
            assert bolt.buy("ALFA", 10, "10.50").status == "filled"
        killed = venue.pids()["sequencer"]
        os.kill(killed, signal.SIGKILL)
        wait_until(lambda: venue.children()["sequencer"], lambda it: it.state == "running" and it.pid != killed)
        venue.wait_until_healthy()
        assert venue.stop() == 0
    venue.assert_no_events("checkpoint failed")
    assert next(open_local_history(venue.data).records(STATE), None), "a decoder stores a snapshot when it stops"
    audit = venue.run("audit")
    assert (audit.returncode, audit.stderr) == (0, "")
