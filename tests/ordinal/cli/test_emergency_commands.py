"""Kill switches, halts and status need neither a valid config nor the streams that other commands hold."""

import json
import os
import shutil
import signal
import stat
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from exchange.runtime.operating_system import name_unix_user
from tests.kit.configs import write_cluster, write_demo
from tests.kit.fix_client import summarize_reports
from tests.kit.operations import USER, admin
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import wait_for
from tests.soak import soak_after

HOLD_STREAMS = """
import asyncio, pathlib, sys
from ordinal.config.deployment import load_deployment
from ordinal.config.process_plan import OPERATOR, peer_config
from exchange.hosting.engine import select_engine
from exchange.records.trading.plans import REQUESTS
from exchange.telemetry.log import set_up_logging

async def hold():
    deployment = load_deployment(pathlib.Path(sys.argv[1]))
    clients = select_engine(peer_config(deployment.venue, deployment.data_dir, OPERATOR)).connect()
    for client in set(clients.values()):
        client.start()
    for partition in ("sym-1", "sym-2"):
        for stream in ("operator", "refdata", "emergency/operator"):
            await clients[partition].publication(partition, stream, None, from_end=True).wait_open()
    await clients["command"].publication("command", REQUESTS, None, from_end=True).wait_open()
    print("held", flush=True)
    await asyncio.Future()

set_up_logging("holder", "critical")
asyncio.run(hold())
"""


@pytest.fixture(scope="module", params=soak_after(1, ["local", "jetstream"]))
def venue(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    """A venue in its config's default data directory, whose config is broken and whose credentials are deleted."""
    directory = tmp_path_factory.mktemp("emergency")
    write = write_demo if request.param == "local" else write_cluster
    config = write(directory, append="\n[limits]\nstall_timeout_ms = 120_000\n")
    (directory / "data").mkdir()
    with running_venue(directory / "data" / config.stem, config) as running:
        config.write_text(config.read_text() + "[[instrument")
        next(directory.glob("*.credentials.toml")).unlink()
        yield running


@contextmanager
def hung_command(venue: RunningVenue) -> Iterator[None]:
    """Stop a process that holds the streams of ordinary commands and of their keys, and the first emergency stream."""
    with subprocess.Popen([sys.executable, "-c", HOLD_STREAMS, venue.data], stdout=subprocess.PIPE) as holder:
        try:
            assert holder.stdout.readline() == b"held\n"
            holder.send_signal(signal.SIGSTOP)
            yield
        finally:
            holder.kill()


@pytest.mark.long
async def test_commands_work_while_another_one_hangs(venue: RunningVenue, monkeypatch: pytest.MonkeyPatch) -> None:
    for variable in ("USER", "LOGNAME"):
        monkeypatch.setenv(variable, "somebody-else")
    client = await venue.logged_on("ACME-1")
    await client.order("A1", "buy 10 ALFA 9.90")
    assert summarize_reports(await client.frames(1)) == [("0", "")]
    with hung_command(venue):
        assert admin(venue, "kill", "session", "ACME-1", "--why", "runaway", "--by", "ana", "--key", "k1") == (
            0,
            "kill switch of session ACME-1 active, canceled orders: 1\n"
            "  sym-1 position N: active, canceled orders: 1\n"
            "  sym-2 position N: active, canceled orders: 0\n",
        )
        assert summarize_reports((await client.until("|11=A1|"))[-1:]) == [("4", "KILL_SWITCH")]
        wait_for(
            lambda: {(it["who"], it["why"]) for it in venue.report("status")["kill_switches"]},
            {(USER, "runaway (by ana)")},
        )
        assert admin(venue, "unkill", "session", "ACME-1")[0] == 0
        assert admin(venue, "instrument", "halt", "GAMA") == (0, "GAMA halted: sym-2 position N\n")
    await client.order("A2", "buy 10 GAMA 9.90")
    assert summarize_reports((await client.until("|11=A2|"))[-1:]) == [("8", "INSTRUMENT_HALTED")]
    await client.log_off()


@pytest.mark.long
def test_commands_work_while_the_monitors_hang(venue: RunningVenue) -> None:
    processes = json.loads(ordinal("status", "--json", "--data", str(venue.data)).stdout)["processes"]
    monitors = [each["pid"] for each in processes if "monitor" in each["roles"]]
    assert monitors
    with ExitStack() as stack:
        for pid in monitors:
            os.kill(pid, signal.SIGSTOP)
            stack.callback(os.kill, pid, signal.SIGCONT)
        assert admin(venue, "kill", "participant", "BOLT")[0] == 0
        assert admin(venue, "session", "disable", "BOLT-1")[0] == 0
    assert admin(venue, "unkill", "participant", "BOLT")[0] == 0


@pytest.mark.long
def test_venue_is_found_by_its_config_or_its_data_directory(
    venue: RunningVenue, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    venue.config.rename(tmp_path / "moved")
    unknown = "no participant ACNE; allowed: ACME, BOLT, CRUX"
    assert ordinal("admin", str(venue.config), "kill", "participant", "ACNE").stderr.startswith(unknown)
    assert ordinal("admin", "kill", "participant", "ACNE", "--data", str(venue.data)).stderr.startswith(unknown)
    assert ordinal("admin", "kill", "venue").stderr.endswith(
        "data/venue: no venue was started here; pass the data directory of the running venue with --data\n"
    )
    monkeypatch.setenv("ORDINAL_CONFIG", str(venue.config))
    assert {it["state"] for it in json.loads(ordinal("status", "--json").stdout)["processes"]} == {"running"}


@pytest.mark.long
def test_deployment_is_private_and_has_no_entities(venue: RunningVenue) -> None:
    file = venue.data / "run" / "deployment"
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    # A member's token names its participant, so CRUX, which has none, stands for the participants.
    assert [word for word in ("CRUX", "ACME-1", "ALFA", "argon2") if word in file.read_text()] == []


@pytest.mark.long
def test_copied_data_directory_does_not_lead_to_the_original(venue: RunningVenue, tmp_path: Path) -> None:
    if (venue.data / "n1").exists():
        pytest.skip("a cluster is reached by its addresses")
    (tmp_path / "run").mkdir()
    shutil.copy(venue.data / "run" / "deployment", tmp_path / "run")
    done = ordinal("admin", "kill", "venue", "--data", str(tmp_path))
    assert (done.returncode, done.stderr.splitlines()[0]) == (3, f"{tmp_path}: the venue is not running")
    assert venue.report("status")["pending_commands"] == []


def test_user_without_a_name_is_identified_by_its_uid() -> None:
    assert (name_unix_user(0), name_unix_user(1_234_567)) == ("user:root", "user:1234567")
