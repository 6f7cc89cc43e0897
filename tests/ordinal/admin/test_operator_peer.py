"""Timeout messages state whether a command was published, so that the operator does not issue it twice."""

import asyncio
import re
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec import structs

from exchange.records.codec import encode
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import CommandRejected
from exchange.telemetry.status_socket import serve_status
from ordinal.admin import operator_peer as peers
from ordinal.admin.operator_peer import Confirmation, operator_peer
from ordinal.admin.service import OperatorService
from ordinal.client import AdminClient, ApiError, SetPhase
from ordinal.config.deployment import resolve_deployment
from ordinal.errors import UnreachableError
from tests.kit.configs import demo_venue
from tests.kit.records import read_run
from tests.kit.running_venue import RunningVenue
from tests.ordinal.monitor.demo_status import ACME_SESSION, hosted, process_status

pytestmark = pytest.mark.long
WRITER = SimpleNamespace(partition="sym-1", name="operator", next=0)


def create_client(data: Path) -> AdminClient:
    return AdminClient(partial(OperatorService(resolve_deployment(demo_venue(), data)).call, "user:ana"))


async def test_matcher_timeout_reports_the_position_and_the_command_applies_later(
    venue: RunningVenue, monkeypatch: pytest.MonkeyPatch
) -> None:
    with venue.paused("matcher-a", "matcher-b"):
        admin_client = create_client(venue.data)
        with monkeypatch.context() as patch, pytest.raises(ApiError) as caught:
            patch.setattr(peers, "TIMEOUT_S", 2.0)
            await admin_client.set_phase(SetPhase(phase="closed", symbols=("ALFA",)))
    line = caught.value.message
    assert re.sub(r"\b\d+\b(?! s)", "N", line) == (
        "sym-N position N: published, but no matcher responded in 2 s. It will be applied when one runs. Do not "
        "repeat it; check ordinal tail sym-N --stream tape --from N"
    )
    admin_client = create_client(venue.data)
    with pytest.raises(ApiError, match="NOTHING_TO_DO"):
        await admin_client.set_phase(SetPhase(phase="closed", symbols=("ALFA",)))


def test_only_the_matchers_answers_to_earlier_records_count_as_progress() -> None:
    confirmation = Confirmation(WRITER, [b""], await_matcher=True)
    confirmation.on_records(read_run("operator", [b""], position=100))
    progress = []
    for position, cause in enumerate((98, 99, 101), 102):
        answer = encode(
            CommandRejected(cause, ordinal=0, transact_time=0, reject_reason=RejectReason.NOTHING_TO_DO, detail="")
        )
        confirmation.on_records(read_run("tape", [answer], position=position, first=position))
        progress.append(confirmation.earlier_runs)
    assert progress == [1, 2, 2]


def test_records_of_a_command_that_has_taken_over_the_stream_confirm_nothing() -> None:
    confirmation = Confirmation(WRITER, [b"revoke", b"commit"], await_matcher=False)
    confirmation.on_records(read_run("operator", [b"other change", b"commit"], position=100))
    assert (confirmation.done, confirmation.positions) == (False, [])


async def test_sequencer_timeout_before_sending_reports_nothing_published(
    venue: RunningVenue, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peers, "TIMEOUT_S", 0.5)
    async with operator_peer(demo_venue(), venue.data) as peer:
        await peer.open("sym-1", "refdata")
        before = await peer.read("sym-1", "refdata")
        with venue.paused("sequencer"):
            for request in (peer.publish("sym-1", "refdata", [b"\xc1"]), peer.read("sym-1", "refdata")):
                with pytest.raises(UnreachableError) as caught:
                    await request
                assert caught.value.lines == (
                    "sym-1: the sequencer did not respond within 0.5 s; nothing was published there",
                )
        assert await peer.read("sym-1", "refdata") == before


async def test_second_operator_waits_for_the_first_or_times_out(
    venue: RunningVenue, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with operator_peer(demo_venue(), venue.data) as first:
        await first.open("sym-1", "operator")
        admin_client = create_client(venue.data)
        with monkeypatch.context() as patch, pytest.raises(ApiError) as caught:
            patch.setattr(peers, "TIMEOUT_S", 0.5)
            await admin_client.set_phase(SetPhase(phase="closed", symbols=("BETA",)))
        assert caught.value.message == (
            "sym-1: timed out after 0.5 s waiting for another operator's command or for the sequencer; "
            "nothing was published"
        )
        admin_client = create_client(venue.data)
        waiting = asyncio.create_task(admin_client.set_phase(SetPhase(phase="closed", symbols=("BETA",))))
        await asyncio.sleep(0)
        await first.close()
        assert re.fullmatch(r"BETA set to closed: sym-1 position \d+", (await waiting).message)


async def test_command_waits_for_a_restarting_gateway(venue: RunningVenue, tmp_path: Path) -> None:
    # The command gets a run directory of its own, so that the venue's monitor does not poll the substitute gateway.
    gateway = tmp_path / "run" / "gateway-1.sock"
    gateway.parent.mkdir()
    for file in (venue.data / "run").iterdir():
        if file.name != gateway.name:
            gateway.with_name(file.name).symlink_to(file)
    ends = iter([None, None, 1_000])  # one poll for the sessions, then two for the applied commands
    sessions = [ACME_SESSION]
    starting = await serve_status(
        gateway,
        "gateway-1",
        lambda: hosted(
            "gateway",
            structs.replace(process_status("gateway-1", 0), sessions=sessions, operator={"sym-1": next(ends)}),
        ),
    )
    try:
        admin_client = create_client(tmp_path)
        assert re.fullmatch(
            r"ACME-1 sequence numbers reset to 1: sym-1 position \d+",
            (await admin_client.control_session("ACME-1", "reset")).message,
        )
    finally:
        starting.close()
    assert list(ends) == []
