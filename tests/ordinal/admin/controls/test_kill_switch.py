"""`ordinal admin kill` and `unkill` on a running venue with two sequencers."""

import asyncio
import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from exchange.hosting import status_client
from exchange.records.codec import encode
from exchange.records.trading.operator_commands import KillScope
from ordinal.admin import idempotency
from ordinal.admin import operator_peer as peers
from ordinal.admin.attribution import Attribution
from ordinal.admin.controls.emergency import run_emergency_command
from ordinal.admin.maintenance.clock import accept_clock
from ordinal.admin.operator_peer import operator_peer
from ordinal.admin.service import OperatorService
from ordinal.client import ApiError
from ordinal.client.admin import AdminClient
from ordinal.config.deployment import resolve_deployment
from ordinal.config.loader import load_venue
from ordinal.errors import CheckFailedError, UnreachableError
from tests.kit.configs import DISTANT_DAY_END, SYM_3, write_demo
from tests.kit.fix_client import summarize_reports
from tests.kit.operations import USER, admin
from tests.kit.records import kill_switch_set
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S, wait_for

pytestmark = pytest.mark.long

SYM_2 = ('[partition.sym-2]\nhome = "sequencer"', '[partition.sym-2]\nhome = "sequencer-2"')
SEQUENCER_2 = (
    '[process.sequencer-2]\nruns = ["sequencer"]\n[limits]\nstall_timeout_ms = 120_000\nhang_timeout_s = 600\n'
)
ACCEPTED, CANCELED, REJECTED = ("0", ""), ("4", "KILL_SWITCH"), ("8", "KILL_SWITCH")


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("kill")
    with running_venue(directory / "data", write_demo(directory, SYM_2, DISTANT_DAY_END, append=SEQUENCER_2)) as venue:
        yield venue


def add_sym_3(config: Path) -> None:
    text = config.read_text()
    for tag in "ab":
        text = text.replace(f'"partitioner:sym-2:{tag}"', f'"partitioner:sym-2:{tag}", "partitioner:sym-3:{tag}"')
    config.write_text(text + SYM_3)


async def test_unconfirmed_partition_fails_the_command(venue: RunningVenue, monkeypatch: pytest.MonkeyPatch) -> None:
    deployment = resolve_deployment(load_venue(venue.config), venue.data)
    with venue.paused("sequencer-2"), monkeypatch.context() as patch, pytest.raises(CheckFailedError) as raised:
        patch.setattr(peers, "TIMEOUT_S", 3.0)
        await run_emergency_command(deployment, kill_switch_set(KillScope.PARTICIPANT, "BOLT", who="ana"))
    heading, confirmed, stalled, pending, name, _ = raised.value.lines
    assert heading == "kill switch of participant BOLT NOT CONFIRMED in sym-2; repeat the command"
    assert re.fullmatch(r"  sym-1 position \d+: active, canceled orders: 0", confirmed)
    assert stalled.startswith("  sym-2: the sequencer is not responding")
    assert pending.startswith("PENDING: the kill switch of participant BOLT is kept on this host")
    assert name == "The name BOLT was checked"
    wait_for(lambda: [switch["partition"] for switch in list_switches(venue)], ["sym-1", "sym-2"])
    assert admin(venue, "unkill", "participant", "BOLT")[0] == 0


async def test_silent_venue_is_not_called_stopped(venue: RunningVenue, monkeypatch: pytest.MonkeyPatch) -> None:
    deployment = resolve_deployment(load_venue(venue.config), venue.data)
    monkeypatch.setattr(peers, "TIMEOUT_S", 1.0)
    monkeypatch.setattr(status_client, "TIMEOUT_S", 0.1)
    with venue.paused("sequencer", "sequencer-2"):
        with pytest.raises(UnreachableError) as raised:
            await run_emergency_command(deployment, kill_switch_set(KillScope.VENUE, who="ana"))
        with pytest.raises(UnreachableError, match=": no sequencer responds; repeat this once the venue runs"):
            await accept_clock(deployment.venue, venue.data, Attribution("ana", ""))
    assert raised.value.lines[0] == "kill switch of the venue NOT CONFIRMED in sym-1, sym-2; repeat the command"
    assert admin(venue, "unkill", "venue")[0] == 0


async def test_retry_with_the_same_key_completes_a_kill_switch(
    venue: RunningVenue, monkeypatch: pytest.MonkeyPatch
) -> None:
    service = OperatorService(resolve_deployment(load_venue(venue.config), venue.data))
    client = AdminClient(partial(service.call, USER), "retried")
    with venue.paused("sequencer-2"), monkeypatch.context() as patch:
        patch.setattr(peers, "TIMEOUT_S", 1.0)
        with pytest.raises(ApiError, match="NOT CONFIRMED"):
            await client.set_kill_switch("venue", "", True)
    assert (await client.set_kill_switch("venue", "", True)).message.startswith("kill switch of the venue active")
    assert admin(venue, "unkill", "venue")[0] == 0


async def test_a_key_that_was_read_ahead_is_known_without_the_journal(
    venue: RunningVenue, monkeypatch: pytest.MonkeyPatch
) -> None:
    deployment = resolve_deployment(load_venue(venue.config), venue.data)
    first = await AdminClient(partial(OperatorService(deployment).call, USER), "once").set_kill_switch(
        "venue", "", True
    )
    assert admin(venue, "unkill", "venue")[0] == 0
    journal = idempotency.RequestJournal()
    async with peers.operator_peer(deployment.venue, venue.data) as peer:
        await journal.read_ahead(peer)
    monkeypatch.setattr("ordinal.admin.service.RequestJournal", lambda: journal)
    monkeypatch.setattr(idempotency, "_URGENT_S", 0)  # as if the journal had no leader
    other_node = AdminClient(partial(OperatorService(deployment).call, USER), "once")
    assert await other_node.set_kill_switch("venue", "", True) == first
    assert admin(venue, "unkill", "venue")[0] == 1  # it is not active


def test_mistakes_are_reported(venue: RunningVenue) -> None:
    assert admin(venue, "kill", "participant", "ACNE") == (2, "no participant ACNE; allowed: ACME, BOLT, CRUX\n")
    assert admin(venue, "kill", "session") == (2, "NAME: missing; name the session\n")
    assert admin(venue, "unkill", "session", "ACNE-1") == (
        1, "no kill switch of session ACNE-1 is active; "
        f"`ordinal status {venue.config} --data {venue.data}` lists those that are\n",
    )  # fmt: skip


async def test_stalled_partition_does_not_delay_the_others(venue: RunningVenue) -> None:
    client = await venue.logged_on("CRUX-2")  # its home is the partition that stalls
    for cl_ord_id, symbol in (("S1", "ALFA"), ("S2", "GAMA")):
        await client.order(cl_ord_id, f"buy 10 {symbol} 9.90")
    assert summarize_reports(await client.frames(2)) == [ACCEPTED] * 2
    with venue.paused("sequencer-2"):
        killing = asyncio.create_task(asyncio.to_thread(admin, venue, "kill", "session", "CRUX-2"))
        assert "|150=4|39=4|11=S1|" in (await client.frames(1))[0]
    if (await killing)[0]:  # the stall outlasted the command's timeout
        assert admin(venue, "kill", "session", "CRUX-2")[0] == 0
    assert summarize_reports(await client.frames(1)) == [CANCELED]
    assert admin(venue, "kill", "session", "CRUX-2") == (
        0,
        "kill switch of session CRUX-2 active, canceled orders: 0\n  sym-1: already active\n  sym-2: already active\n",
    )
    assert admin(venue, "unkill", "session", "CRUX-2")[0] == 0
    await client.log_off()


async def test_switch_reaches_a_partition_that_is_added_later(tmp_path: Path) -> None:
    config = write_demo(tmp_path, DISTANT_DAY_END)
    with running_venue(tmp_path / "data", config) as venue:
        # A switch that is set on one stream and lifted on another must not be copied.
        async with operator_peer(load_venue(config), venue.data) as peer:
            await peer.open("sym-1", "operator")
            await peer.publish("sym-1", "operator", [encode(kill_switch_set(KillScope.VENUE, who="ana"))])
        assert admin(venue, "unkill", "venue")[0] == 0
        await kill_acme(venue)
    add_sym_3(config)
    with running_venue(tmp_path / "data", config) as venue:
        await check_acme_is_killed_in_sym_3(venue)


async def kill_acme(venue: RunningVenue) -> None:
    client = await venue.logged_on("ACME-1")
    for cl_ord_id, symbol in (("A1", "ALFA"), ("A2", "BETA"), ("A3", "GAMA")):
        await client.order(cl_ord_id, f"buy 10 {symbol} 9.90")
    assert summarize_reports(await client.frames(3)) == [ACCEPTED] * 3
    assert admin(venue, "kill", "participant", "ACME", "--why", "runaway") == (
        0,
        "kill switch of participant ACME active, canceled orders: 3\n"
        "  sym-1 position N: active, canceled orders: 2\n"
        "  sym-2 position N: active, canceled orders: 1\n",
    )
    assert summarize_reports(await client.frames(3)) == [CANCELED] * 3
    await client.log_off()


async def check_acme_is_killed_in_sym_3(venue: RunningVenue) -> None:
    client = await venue.logged_on("ACME-2")
    await client.order("A4", "buy 10 HOTL 9.90")
    assert summarize_reports(await client.frames(1)) == [REJECTED]
    switch = {"scope": "participant", "name": "ACME", "who": USER, "why": "runaway"}
    async with asyncio.timeout(DEADLINE_S):  # a status poll omits a process that is slow to respond
        while len(switches := await asyncio.to_thread(list_switches, venue)) < 3:
            pass
    assert switches == [switch | {"partition": f"sym-{number}"} for number in (1, 2, 3)]

    assert admin(venue, "unkill", "participant", "ACME") == (
        0,
        "kill switch of participant ACME lifted\n" + "".join(f"  sym-{n} position N: lifted\n" for n in (1, 2, 3)),
    )
    await client.order("A5", "buy 10 HOTL 9.90")
    assert summarize_reports(await client.frames(1)) == [ACCEPTED]
    await client.log_off()


def list_switches(venue: RunningVenue) -> list[dict[str, str]]:
    return venue.report("status")["kill_switches"]
