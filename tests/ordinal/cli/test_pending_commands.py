"""A kill switch or a halt that is given during an outage is in force when the venue returns."""

import asyncio
import os
import re
import signal
import time
from pathlib import Path

import pytest

from exchange.hosting import pending_commands
from exchange.hosting.pending_commands import PendingCommand, PendingCommands
from exchange.records.trading.operator_commands import KillScope
from ordinal.admin import operator_peer as peers
from ordinal.admin.controls import emergency, pending
from ordinal.admin.controls.emergency import run_emergency_command
from ordinal.cli.app import run_command
from ordinal.config.deployment import resolve_deployment
from ordinal.config.loader import load_venue
from ordinal.errors import CheckFailedError, UnreachableError
from ordinal.monitor.pending_rows import list_pending_commands
from tests.kit.configs import DISTANT_DAY_END, deploy_stopped_demo, write_cluster, write_demo
from tests.kit.fix_client import summarize_reports
from tests.kit.operations import USER, admin
from tests.kit.records import kill_switch_set
from tests.kit.running_venue import RunningVenue, records, running_venue
from tests.kit.waiting import wait_for

PATIENT = "\n[limits]\nstall_timeout_ms = 120_000\nhang_timeout_s = 600\n"
KILL_ACME = kill_switch_set(KillScope.PARTICIPANT, "ACME", who="ana")


def list_pending(venue: RunningVenue) -> list[tuple[str, str, str, list[str]]]:
    rows = venue.report("status")["pending_commands"]
    return [(row["command"], row["scope"], row["name"], row["partitions"]) for row in rows]


@pytest.mark.long
async def test_commands_for_a_stopped_venue_are_in_force_at_its_start(tmp_path: Path) -> None:
    config, data = write_demo(tmp_path, DISTANT_DAY_END), tmp_path / "data"
    with running_venue(data, config) as venue:
        assert admin(venue, "kill", "participant", "CRUX")[0] == 0
    assert admin(venue, "kill", "participant", "ACME", "--why", "runaway") == (
        3,
        f"{data}: the venue is not running\n"
        "PENDING: the kill switch of participant ACME is kept on this host, and will be in force before any later "
        "order trades\nThe name ACME was checked\n"
        f"`ordinal status {config} --data {data}` shows it, "
        f"and `ordinal admin {config} unkill participant ACME --data {data}` removes it\n",
    )
    assert admin(venue, "instrument", "halt", "GAMA")[0] == 3
    assert "is NOT IN THE LOG; allowed: ALFA, BETA, GAMA, DLTA\n" in admin(venue, "instrument", "halt", "NOPE")[1]
    for command in (("kill", "venue"), ("kill", "participant", "CRUX"), ("instrument", "halt", "ALFA")):
        assert admin(venue, *command)[0] == 3
    assert admin(venue, "unkill", "venue") == (0, "pending kill switch of the venue removed\n")
    assert admin(venue, "instrument", "resume", "ALFA") == (0, "pending halt of ALFA removed\n")
    assert admin(venue, "unkill", "participant", "CRUX") == (
        3,
        "pending kill switch of participant CRUX removed\n"
        "The log has it too, and the venue is not running; repeat the command once it is\n",
    )
    halts = [("halt", "instrument", symbol, []) for symbol in ("GAMA", "NOPE")]
    assert list_pending(venue) == [("kill", "participant", "ACME", ["sym-1", "sym-2"]), *halts]
    assert re.search(r"kill +participant +ACME +sym-1 sym-2 +0:\d\d:\d\d", venue.run("status", "--all").stdout)

    with running_venue(data, config) as venue:
        assert re.sub(r"0:\d\d:\d\d", "AGE", venue.printed).splitlines()[-4:-1] == [
            f"  now in force     kill participant ACME, given AGE ago by {USER}",
            f"  now in force     halt instrument GAMA, given AGE ago by {USER}",
            f"  STILL PENDING    halt instrument NOPE, given AGE ago by {USER}; no such instrument is listed, so "
            "remove it with instrument resume",
        ]
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        await acme.order("A1", "buy 10 ALFA 9.90")
        assert summarize_reports(await acme.frames(1)) == [("8", "KILL_SWITCH")]
        for symbol, report in (("GAMA", ("8", "INSTRUMENT_HALTED")), ("ALFA", ("0", ""))):
            await bolt.order(symbol, f"buy 10 {symbol} 9.90")
            assert summarize_reports(await bolt.frames(1)) == [report]
        wait_for(lambda: list_pending(venue), halts[1:])
        assert admin(venue, "instrument", "resume", "NOPE")[0] == 0
        assert list_pending(venue) == []


@pytest.mark.long
@pytest.mark.parametrize("end_of_outage", [signal.SIGCONT, signal.SIGKILL])
async def test_kill_switch_precedes_the_orders_that_a_gateway_holds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, end_of_outage: signal.Signals
) -> None:
    monkeypatch.setattr(peers, "TIMEOUT_S", 0.3)
    with running_venue(tmp_path / "data", write_demo(tmp_path, DISTANT_DAY_END, append=PATIENT)) as venue:
        deployment, sequencer = resolve_deployment(load_venue(venue.config), venue.data), venue.pids()["sequencer"]
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        await bolt.order("B1", "sell 10 ALFA 9.90")
        await bolt.frames(1)
        os.kill(sequencer, signal.SIGSTOP)
        try:
            await acme.order("A1", "buy 10 ALFA 9.90")
            with pytest.raises(UnreachableError, match=r"(?s)PENDING: .*The name ACME was NOT checked"):
                await run_emergency_command(deployment, KILL_ACME)
        finally:
            os.kill(sequencer, end_of_outage)
        assert summarize_reports((await acme.until("|11=A1|"))[-1:]) == [("8", "KILL_SWITCH")]

        assert admin(venue, "unkill", "participant", "ACME")[0] == 0
        venue.kill("sequencer")
        await acme.order("A2", "buy 10 ALFA 9.90")
        assert summarize_reports((await acme.until("|11=A2|"))[-1:]) == [("0", "")]
        assert len(records(venue, "sym-1", "emergency/pending")) == 1


@pytest.mark.long
async def test_command_is_pending_while_it_still_waits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(emergency, "_UNCONNECTED_S", 0)
    monkeypatch.setattr(emergency, "_CONNECTING_S", 600)
    deployment, store = deploy_stopped_demo(tmp_path), PendingCommands(tmp_path)
    waiting = asyncio.create_task(run_emergency_command(deployment, KILL_ACME))
    while len(store.read()) < 2 and not waiting.done():  # noqa: ASYNC110
        await asyncio.sleep(0.01)
    assert waiting.cancel()
    await asyncio.wait((waiting,))
    assert [(it.command, it.partition) for it in store.read()] == [(KILL_ACME, "sym-1"), (KILL_ACME, "sym-2")]


async def test_hung_venue_gets_one_instruction_for_each_command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def explain_no_stop(*_: object) -> str:
        return ""

    monkeypatch.setattr(peers, "TIMEOUT_S", 0.05)
    for module in (emergency, pending):
        monkeypatch.setattr(module, "explain_stop", explain_no_stop)
    deployment = deploy_stopped_demo(tmp_path)
    with pytest.raises(UnreachableError, match="PENDING: ") as killed:
        await run_emergency_command(deployment, KILL_ACME)
    assert killed.value.lines[0] == "cannot look up the participant ACME, because a partition does not respond"
    with pytest.raises(UnreachableError) as lifted:
        await run_emergency_command(deployment, kill_switch_set(KillScope.PARTICIPANT, "ACME", active=False, who="ana"))
    assert lifted.value.lines[0] == (
        "pending kill switch of participant ACME removed, but the log may have it too; "
        "repeat the command once the venue responds"
    )


def test_start_of_a_process_reserves_room_for_commands(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "execv", lambda *_: None)
    config, data_dir = write_demo(tmp_path), tmp_path / "data"
    assert run_command(["process", str(config), "sequencer", "--data", str(data_dir)]) == 0
    assert PendingCommands(data_dir).path.stat().st_size > 0


def test_cluster_says_that_it_keeps_nothing(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "run").mkdir()
    arguments = ["admin", str(write_cluster(tmp_path)), "kill", "venue", "--data", str(tmp_path), "--port-base", "1"]
    assert run_command(arguments) == 3
    assert "NOT KEPT: the kill switch of the venue is not pending: a cluster keeps no" in capsys.readouterr().err
    assert PendingCommands(tmp_path).read() == []


def test_url_says_that_it_keeps_nothing(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ORDINAL_TOKEN", "secret")
    assert run_command(["admin", "kill", "venue", "--url", "http://127.0.0.1:1"]) == 3
    assert capsys.readouterr().err.endswith(
        "NOT KEPT: with --url, nothing is pending. Run the command on the venue's host, without --url\n"
    )


async def test_broken_data_directory_does_not_hide_the_spare_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pending_commands, "SPARE_DIRECTORY", tmp_path)
    store = PendingCommands(tmp_path)
    store.path.mkdir()
    await store.add([PendingCommand(KILL_ACME, "sym-1", time.time_ns())])
    with pytest.raises(CheckFailedError) as caught:
        list_pending_commands(tmp_path)
    problem, listed = caught.value.lines
    assert problem == f"{store.path}: Is a directory"
    assert listed.startswith("pending: kill participant ACME, given ")
