"""Instruments and sessions of a running venue change through `apply` and the operator commands."""

from collections.abc import Iterator
from unittest.mock import AsyncMock

import pytest

from ordinal.admin.operator_peer import operator_peer
from ordinal.admin.plans.plan import Wanted
from ordinal.admin.plans.writer import VenueWriter
from ordinal.config.entity_checks import Entities
from ordinal.config.loader import load_venue
from tests.kit.configs import write_demo
from tests.kit.fix_client import summarize_reports, values
from tests.kit.operations import USER, admin, apply, edit_config
from tests.kit.running_venue import RunningVenue, records, running_venue
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

SYM_3 = """[partition.sym-3]
home = "sequencer"

[process.market-3a]
runs = ["matcher:sym-3:a", "partitioner:sym-3:a", "clock:sym-3:a", "clearer:sym-3:a"]

[process.market-3b]
runs = ["matcher:sym-3:b", "partitioner:sym-3:b", "clock:sym-3:b", "clearer:sym-3:b"]

"""


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("changes")
    no_expiry = 'day_end = "00:00"', ""
    config = write_demo(directory, no_expiry, append="[limits]\nstall_timeout_ms = 120_000\n", clearing=True)
    edit_config(config, ("[[instrument]]", f"{SYM_3}[[instrument]]"))
    with running_venue(directory / "data", config) as running:
        yield running


async def test_tick_size_changes_only_during_a_halt(venue: RunningVenue) -> None:
    acme = await venue.logged_on("ACME-1")
    await acme.order("T1", "buy 10 ALFA 9.91")
    assert summarize_reports(await acme.frames(1)) == [("0", "")]
    before = records(venue, "sym-1", "refdata")
    edit_config(
        venue.config, ('"ALFA"\npartition = "sym-1"\ntick = "0.01"', '"ALFA"\npartition = "sym-1"\ntick = "0.05"')
    )
    edit_config(venue.config, ('comp_id = "ACME-2"', 'comp_id = "ACME-2"\nthrottle = true'))
    error = (
        f'{venue.config}: instrument[ALFA].tick: changing "0.01" to "0.05" needs a halt and cancels its resting '
        f"orders; first run: ordinal admin {venue.config} instrument halt ALFA --data {venue.data}\n"
    )
    assert apply(venue, "--dry-run") == apply(venue) == (2, error)
    assert admin(venue, "instrument", "halt", "ALFA")[0] == 0
    plan = (
        'instrument[ALFA].tick: "0.01" -> "0.05"\n'
        "session[ACME-2].throttle: false -> true\n"
        "instrument[ALFA]: cancels 1 resting order\n"
    )
    assert apply(venue, "--dry-run") == (0, f"{plan}dry run: nothing was changed\n")
    assert records(venue, "sym-1", "refdata") == before
    plan = plan.replace("1 resting order", "its resting orders")
    assert apply(venue, "--why", "wider") == (0, f"{plan}published: sym-1 position N\n")
    assert [(kind, fields["who"], fields["why"]) for _, kind, fields in records(venue, "sym-1", "refdata")[-2:]] == [
        ("instrument_set", USER, "wider"), ("session_set", USER, "wider"),
    ]  # fmt: skip
    assert summarize_reports(await acme.frames(1)) == [("4", "INSTRUMENT_CHANGED")]
    assert admin(venue, "instrument", "resume", "ALFA")[0] == 0
    await acme.order("T2", "buy 10 ALFA 9.91")
    await acme.order("T3", "buy 10 ALFA 9.95")
    assert values(await acme.frames(2), 150) == ["8", "0"]
    await acme.log_off()


async def test_interrupted_move_is_completed(venue: RunningVenue, monkeypatch: pytest.MonkeyPatch) -> None:
    acme = await venue.logged_on("ACME-2")
    await acme.order("M1", "buy 10 BETA 9.90")
    assert summarize_reports(await acme.frames(1)) == [("0", "")]
    edit_config(venue.config, ('"BETA"\npartition = "sym-1"', '"BETA"\npartition = "sym-3"'))
    assert admin(venue, "instrument", "halt", "BETA") == (0, "BETA halted: sym-1 position N\n")
    monkeypatch.setattr("ordinal.admin.plans.writer.carry_instruments", AsyncMock(side_effect=InterruptedError))
    edited = load_venue(venue.config)
    writer = VenueWriter(edited, venue.data)
    async with operator_peer(edited, venue.data) as peer:
        await writer.claim(peer)
        await writer.commit(peer, (await writer.plan(Wanted(Entities(edited.instruments)))).records)
        with pytest.raises(InterruptedError):
            await writer.reconcile(peer)
    assert summarize_reports(await acme.frames(1)) == [("4", "INSTRUMENT_MOVED")]
    wait_for(lambda: len(venue.poll_events("interrupted plan completed")), 1)
    assert admin(venue, "instrument", "resume", "BETA") == (0, "BETA resumed: sym-3 position N\n")
    await acme.order("M1", "buy 10 BETA 9.90")
    await acme.order("M2", "buy 10 BETA 9.90")
    assert summarize_reports(await acme.frames(2)) == [("8", "DUPLICATE_CL_ORD_ID"), ("0", "")]
    await acme.log_off()


async def test_delisted_instrument_returns_only_by_command(venue: RunningVenue) -> None:
    bolt = await venue.logged_on("BOLT-1")
    await bolt.order("D1", "buy 10 GAMA 9.90")
    assert summarize_reports(await bolt.frames(1)) == [("0", "")]
    assert "delisting needs a halt and cancels its resting orders; " in admin(venue, "instrument", "delist", "GAMA")[1]
    assert admin(venue, "instrument", "halt", "GAMA")[0] == 0
    delisted = "GAMA delisted: sym-2 position N\n"
    assert admin(venue, "instrument", "delist", "GAMA") == (0, delisted)
    assert summarize_reports(await bolt.frames(1)) == [("4", "DELISTED")]
    assert apply(venue) == (0, "nothing to change\ninstrument[GAMA] stays delisted\n")
    settings = ("--partition", "sym-2", "--tick", "0.01", "--lot", "1", "--largest-order", "1000000")
    assert admin(venue, "instrument", "add", "GAMA", *settings) == (0, "GAMA listed again, halted: sym-2 position N\n")
    await bolt.order("D2", "buy 10 GAMA 9.90")
    assert summarize_reports(await bolt.frames(1)) == [("8", "INSTRUMENT_HALTED")]
    await bolt.log_off()


def test_lot_that_the_ledger_cannot_book_is_rejected(venue: RunningVenue) -> None:
    before = venue.config.read_text()
    edit_config(venue.config, ('"sym-2"\ntick = "0.01"\nlot = "1"', '"sym-2"\ntick = "0.01"\nlot = "0.1"'))
    outcome = apply(venue)
    venue.config.write_text(before)
    problem = "1 decimals are finer than asset GAMA; allowed: at most 0, the scale of the asset"
    assert outcome == (2, f"{venue.config}: instrument[GAMA].lot: {problem}\n")


def list_disabled(venue: RunningVenue) -> list[str]:
    status = venue.report("status")
    return [session["name"] for session in status["sessions"] if session["disabled"]]


async def test_session_is_disabled_then_removed_and_killed(venue: RunningVenue) -> None:
    assert admin(venue, "session", "disable", "CRUX-2") == (0, "CRUX-2 disabled: sym-2 position N\n")
    wait_for(lambda: list_disabled(venue), ["CRUX-2"])  # a status poll omits a gateway that is slow to respond
    assert admin(venue, "session", "enable", "CRUX-2") == (0, "CRUX-2 enabled: sym-2 position N\n")
    crux = await venue.logged_on("CRUX-2")
    await crux.order("R1", "buy 10 DLTA 9.90")
    assert summarize_reports(await crux.frames(1)) == [("0", "")]
    assert admin(venue, "session", "remove", "CRUX-2") == (0, "CRUX-2 removed: sym-2 position N\n")
    assert values(await crux.frames(1), 58) == ["SESSION_REMOVED: the operator revoked the session or its password"]
    crux.close()
    code, output = admin(venue, "kill", "session", "CRUX-2")
    assert (code, output.splitlines()[0]) == (0, "kill switch of session CRUX-2 active, canceled orders: 1")
