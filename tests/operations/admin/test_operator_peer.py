"""What an operator is told when nobody answers, so that no command is given twice."""

import asyncio
import os
import re
import signal
from collections.abc import Iterator

import pytest

from exchange.telemetry.status import serve_status
from operations.admin import operator_peer as peers
from operations.admin.client import Signature, operator_desk
from operations.admin.operator_peer import operator_peer
from operations.errors import CheckFailedError, UnreachableError
from tests.operations.running_demo import RunningVenue, running_demo
from tests.operations.venues import DEMO, demo_venue

ANA = Signature("ana", "")


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    with running_demo(tmp_path_factory.mktemp("peer") / "data") as running:
        yield running


async def test_a_command_that_no_matcher_answers_is_told_with_its_position_and_obeyed_later(
    running: RunningVenue, monkeypatch: pytest.MonkeyPatch
) -> None:
    matchers = [pid for name, pid in running.pids().items() if name.startswith("matcher")]
    for pid in matchers:
        os.kill(pid, signal.SIGSTOP)
    try:
        async with operator_desk(demo_venue(), running.data, ANA) as desk:
            with monkeypatch.context() as impatient, pytest.raises(CheckFailedError) as caught:
                impatient.setattr(peers, "PATIENCE_S", 2.0)
                await desk.halt("ALFA")
    finally:
        for pid in matchers:
            os.kill(pid, signal.SIGCONT)
    (line,) = caught.value.lines
    assert re.sub(r"\b\d+\b(?! s)", "N", line) == (
        "sym-N position N: published, and no matcher has answered in 2 s. It will be obeyed when one runs: do not "
        f"repeat it, but look at ordinal tail {DEMO} sym-N --stream tape --from N"
    )
    async with operator_desk(demo_venue(), running.data, ANA) as desk:
        assert re.fullmatch(r"ALFA resumed: sym-1 position \d+", await desk.resume("ALFA"))


async def test_nothing_is_said_to_be_published_when_the_sequencer_hangs_before_anything_was_sent(
    running: RunningVenue, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peers, "PATIENCE_S", 0.5)
    sequencer = running.pids()["sequencer"]
    async with operator_peer(demo_venue(), running.data) as peer:
        await peer.open("sym-1", "refdata")
        before = await peer.read("sym-1", "refdata")
        os.kill(sequencer, signal.SIGSTOP)
        try:
            for asked in (peer.publish("sym-1", "refdata", [b"\xc1"]), peer.read("sym-1", "refdata")):
                with pytest.raises(UnreachableError) as caught:
                    await asked
                assert caught.value.lines == (
                    "sym-1: the sequencer has not answered in 0.5 s; nothing was published there",
                )
        finally:
            os.kill(sequencer, signal.SIGCONT)
        assert await peer.read("sym-1", "refdata") == before


async def test_while_one_operator_writes_another_waits_and_is_told_when_it_takes_long(
    running: RunningVenue, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with operator_peer(demo_venue(), running.data) as first:
        await first.open("sym-1", "operator")
        async with operator_desk(demo_venue(), running.data, ANA) as desk:
            with monkeypatch.context() as impatient, pytest.raises(UnreachableError) as caught:
                impatient.setattr(peers, "PATIENCE_S", 0.5)
                await desk.halt("BETA")
        assert caught.value.lines == (
            "sym-1: in 0.5 s another operator's command has not ended, or the sequencer has not answered; "
            "nothing was published",
        )
        async with operator_desk(demo_venue(), running.data, ANA) as desk:
            waiting = asyncio.create_task(desk.halt("BETA"))
            await asyncio.sleep(0)
            await first.close()
            assert re.fullmatch(r"BETA halted: sym-1 position \d+", await waiting)


async def test_a_gateway_that_starts_again_and_does_not_know_its_commands_yet_is_waited_for(
    running: RunningVenue,
) -> None:
    gateway = running.data / "run" / "gateway-1.sock"
    aside = gateway.rename(gateway.with_suffix(".aside"))
    ends = iter([None, None, 1_000])  # when it is asked for its sessions, then twice for what it has taken
    sessions = [{"name": "ACME-1", "home_partition": "sym-1"}]
    starting = await serve_status(
        gateway, "gateway-1", lambda: {"sessions": sessions, "operator": {"sym-1": next(ends)}}
    )
    try:
        async with operator_desk(demo_venue(), running.data, ANA) as desk:
            assert re.fullmatch(r"ACME-1 begins again at 1: sym-1 position \d+", await desk.reset_session("ACME-1"))
    finally:
        starting.close()
        aside.rename(gateway)
    assert list(ends) == []
