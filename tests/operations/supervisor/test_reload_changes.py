"""Instruments and sessions of a running venue change through `reload` and the operator commands."""

import json
from collections.abc import Iterator

import pytest

from tests.gateway.fix_client import values
from tests.operations.admin.test_admin import admin, records, summarize_reports
from tests.operations.members import logged_on
from tests.operations.running_demo import RunningVenue, ordinal, running_demo
from tests.operations.venues import write_demo

UNCHANGED = "nothing to change: the venue already matches the config\n"


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("changes")
    config = write_demo(directory, append="[limits]\nstall_timeout_ms = 120_000\n", clearing=True)
    with running_demo(directory / "data", config) as running:
        yield running


def edit(venue: RunningVenue, old: str, new: str) -> None:
    text = venue.config.read_text()
    assert old in text
    venue.config.write_text(text.replace(old, new, 1))


async def test_tick_size_changes_only_during_a_halt(venue: RunningVenue) -> None:
    acme = await logged_on(venue, "ACME-1")
    await acme.order("T1", "buy 10 ALFA 9.91")
    assert summarize_reports(await acme.frames(1)) == [("0", "")]
    before = records(venue, "sym-1", "refdata")
    edit(venue, '"ALFA"\npartition = "sym-1"\ntick = "0.01"', '"ALFA"\npartition = "sym-1"\ntick = "0.05"')
    edit(venue, 'comp_id = "ACME-2"', 'comp_id = "ACME-2"\nthrottle = true')
    error = (
        f'{venue.config}: instrument[ALFA].tick: changing "0.01" to "0.05" needs a halt and cancels 1 resting order; '
        f"first run: ordinal admin {venue.config} instrument halt ALFA --data {venue.data}\n"
    )
    assert admin(venue, "reload", "--dry-run") == admin(venue, "reload") == (2, error)
    assert admin(venue, "instrument", "halt", "ALFA")[0] == 0
    plan = (
        'instrument[ALFA].tick: "0.01" -> "0.05"\n'
        "instrument[ALFA]: cancels 1 resting order\n"
        "session[ACME-2].throttle: false -> true\n"
    )
    assert admin(venue, "reload", "--dry-run") == (0, f"{plan}dry run: nothing was changed\n")
    assert records(venue, "sym-1", "refdata") == before
    assert admin(venue, "reload", "--why", "wider") == (0, f"{plan}published: sym-1 position N, sym-1 position N\n")
    assert [(kind, fields["who"], fields["why"]) for _, kind, fields in records(venue, "sym-1", "refdata")[-2:]] == [
        ("instrument_changed", "ana", "wider"), ("session_configured", "ana", "wider"),
    ]  # fmt: skip
    await acme.log_off()


def test_lot_that_the_ledger_cannot_book_is_rejected(venue: RunningVenue) -> None:
    before = venue.config.read_text()
    edit(venue, '"sym-2"\ntick = "0.01"\nlot = "1"', '"sym-2"\ntick = "0.01"\nlot = "0.1"')
    outcome = admin(venue, "reload")
    venue.config.write_text(before)
    problem = "1 decimals are finer than asset GAMA; allowed: at most 0, the scale of the asset"
    assert outcome == (2, f"{venue.config}: instrument[GAMA].lot: {problem}\n")


async def test_session_is_disabled_and_removed(venue: RunningVenue) -> None:
    assert admin(venue, "session", "disable", "CRUX-2") == (0, "CRUX-2 disabled: sym-2 position N\n")
    status = json.loads(ordinal("status", str(venue.config), "--data", str(venue.data), "--json").stdout)
    assert [session["name"] for session in status["sessions"] if session["disabled"]] == ["CRUX-2"]
    assert admin(venue, "session", "enable", "CRUX-2") == (0, "CRUX-2 enabled: sym-2 position N\n")
    crux = await logged_on(venue, "CRUX-2")
    table = next(part for part in venue.config.read_text().split("\n\n") if 'comp_id = "CRUX-2"' in part)
    edit(venue, table, "")
    credentials = venue.config.parent / "demo.credentials.toml"
    credentials.write_text("".join(line for line in credentials.read_text().splitlines(True) if "CRUX-2" not in line))
    assert admin(venue, "reload") == (0, "session[CRUX-2] removed: logs out its client\npublished: sym-2 position N\n")
    assert values(await crux.frames(1), 58) == ["SESSION_REMOVED: the operator revoked the session or its password"]
    crux.close()
