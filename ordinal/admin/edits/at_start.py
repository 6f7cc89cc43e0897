"""Applies the edits of the venue's files at a start, except those that need the operator. Health reports those."""

import time
from collections.abc import Iterator
from fractions import Fraction
from pathlib import Path

import msgspec

from exchange.records.tables import InvalidKeysError, Problem, Table
from exchange.records.trading.entities import Participant
from exchange.records.trading.reference_data import CalendarSet
from exchange.reference.trading_calendar import find_period
from exchange.reference.venue_state import VenueState
from exchange.runtime.reasons import reason_of, system_reason_of
from exchange.streams.api import LogError
from exchange.telemetry.log import logger
from ordinal.admin.controls.halts import explain_halt
from ordinal.admin.edits.comparison import Edits
from ordinal.admin.edits.entries import CALENDAR, HASH, PASSWORDS, split_key
from ordinal.admin.edits.memory import Memory, save_memory
from ordinal.admin.edits.requests import ask_about_descendants, build_request, find_edits, find_unchecked
from ordinal.admin.entities.narrowing import find_narrowed
from ordinal.admin.entities.rewordings import find_rewordings
from ordinal.admin.entities.taken_names import find_doubtful_names, find_revived, find_takeovers
from ordinal.admin.operator_peer import OperatorPeer
from ordinal.admin.plans.plan import Plan, Wanted
from ordinal.admin.plans.writer import VenueWriter
from ordinal.api.admin_messages import ApplyConfig, Keys
from ordinal.config.venue import Venue
from ordinal.errors import CommandError, UnreachableError
from ordinal.monitor.unapplied_edits import UnappliedEdits, forget_unapplied, save_unapplied

log = logger()

_LISTED = 10
_MAY_CANCEL = "can cancel orders, so a start leaves it to `apply`"


async def apply_edits(
    peer: OperatorPeer, writer: VenueWriter, venue: Venue, data_dir: Path, memory: Memory | None, limits: dict[str, int]
) -> None:
    """Commit the edits that a start may apply, and remember the files with these `limits`. Hold the plan log's claim.

    Raises UnreachableError or CheckFailedError if the log does not respond.
    """
    files = _describe_files(venue)
    edits, applied = await find_edits(peer, writer.log.state, files, memory, is_start=True)
    edited = {*edits.tables, *edits.deleted}
    is_in_doubt = bool(edits.doubts)
    plan, problems = await _plan_harmless(peer, writer, venue, files, edits)
    await writer.halt_listings_after_loss(peer, plan)
    await writer.commit(peer, plan.records)
    if plan.changes:
        log.info("edits applied", changes=_summarize([*map(str, plan.changes)]))
    revoked = (name for kind, name in map(split_key, edits.deleted) if kind == "token")
    undecided = ask_about_descendants(writer.log, (*(memory.undecided if memory else ()), *revoked))
    problems += undecided.values()
    reported = {it.key for it in problems}
    problems += (it for it in find_unchecked(writer.log.state, venue.facts, Wanted()) if it.key not in reported)
    held = edited - {*edits.tables, *edits.deleted}
    if problems:
        reasons = _summarize([f"{it.key}: {it.message}" for it in problems])
        log.warning("edits not applied", problems=reasons, held_back=_summarize([*_list_held(held, applied, memory)]))
    # What is held back keeps its old memory, and so is found again. Without one, the plan log must judge it again.
    if memory is not None:
        applied.entries.update({key: memory.entries.get(key, {}) for key in held})
        applied.behind.update({key: memory.behind.get(key, memory.end) for key in held})
    try:
        if memory is not None or not (held or is_in_doubt):
            save_memory(data_dir, writer.log, msgspec.structs.replace(applied, limits=limits, undecided=(*undecided,)))
        if problems:
            save_unapplied(data_dir, UnappliedEdits(len(problems), writer.log.state.config_applies))
        else:
            forget_unapplied(data_dir)
    except OSError as error:  # the venue reports a full disk itself, and must start for that
        log.error("cannot remember the config", reason=system_reason_of(error))


def _list_held(held: set[str], files: Memory, memory: Memory | None) -> Iterator[str]:
    """Yield each edit that is held back. One problem holds back its whole entry, and so maybe a tightened limit."""
    for key in sorted(held):
        new, old = files.entries.get(key), memory.entries.get(key) if memory else None
        yield from (f"{key}.{it}" for it in new | old if new.get(it) != old.get(it)) if new and old else (key,)


def _summarize(lines: list[str]) -> str:
    return " | ".join(lines[:_LISTED]) + (f" | and {len(lines) - _LISTED} more" if len(lines) > _LISTED else "")


def _describe_files(venue: Venue) -> ApplyConfig:
    """Return what `ordinal apply` would send for a config that is loaded."""

    def to_table(entity: Table, **stated: object) -> Keys:
        table = msgspec.to_builtins(entity) | stated
        return {key: value for key, value in table.items() if value is not None}

    def state_check(it: Participant) -> bool | None:
        return None if it.name in venue.unstated_checks else it.credit_check

    unshared = dict.fromkeys(venue.unshared_tokens, False)
    return ApplyConfig(
        asset=[*map(to_table, venue.assets)],
        instrument=[*map(to_table, venue.instruments)],
        participant=[to_table(it, credit_check=state_check(it)) for it in venue.participants],
        account=[*map(to_table, venue.accounts)],
        session=[*map(to_table, venue.sessions)],
        calendar=to_table(venue.calendar),
        instrument_defaults={} if venue.instrument_defaults is None else to_table(venue.instrument_defaults),
        password_hashes=dict(venue.password_hashes),
        tokens={
            it.name: to_table(it, shared_references=it.shared_references or unshared.get(it.name)) | {HASH: sha256}
            for sha256, it in venue.tokens.items()
        },
    )


async def _plan_harmless(
    peer: OperatorPeer, writer: VenueWriter, venue: Venue, files: ApplyConfig, edits: Edits
) -> tuple[Plan, list[Problem]]:
    """Take each entry that has a problem out of `edits`, until the rest has none. Return its plan, and the problems."""
    problems: list[Problem] = []
    found = edits.doubts
    while True:
        problems += found
        blamed = {key for problem in found for key in _blame(problem)}
        left = {*edits.tables, *edits.deleted}
        if found is not edits.doubts and blamed.isdisjoint(left):  # such as a limit that they exceed together
            # A deleted token may have leaked, so it goes whatever happens to the others.
            blamed = {key for key in left if key not in edits.deleted or not key.startswith("token")} or left
        edits.tables = {key: table for key, table in edits.tables.items() if key not in blamed}
        edits.deleted = [key for key in edits.deleted if key not in blamed]
        if not edits.tables and not edits.deleted:
            return Plan(), problems
        try:
            return await _plan(peer, writer, venue, files, edits), problems
        except InvalidKeysError as error:
            found = list(error.problems)
        except UnreachableError:
            raise
        except (CommandError, LogError) as error:
            found = [Problem("edits", f"cannot be checked: {reason_of(error)}")]


def _blame(problem: Problem) -> Iterator[str]:
    """Yield the keys of the entries that a problem can be about."""
    kind, name = split_key(problem.key)
    yield CALENDAR if kind == "schedule" else kind
    yield f"{PASSWORDS}.{name}" if kind == PASSWORDS else f"{kind}[{name}]"


async def _plan(peer: OperatorPeer, writer: VenueWriter, venue: Venue, files: ApplyConfig, edits: Edits) -> Plan:
    """Return the plan for `edits`. Raise InvalidKeysError if it is invalid, needs `confirm` or can cancel orders."""
    state = writer.log.state
    wanted, reader, problems = build_request(state, venue.facts, files, edits)
    given = wanted.entities
    problems += (*reader.loosened, *reader.loosened_by_value, *find_revived(state, given))
    problems += (*find_doubtful_names(state, given, can_confirm=True), *_find_cancels(state, wanted))
    if not problems:
        problems += await find_rewordings(state, writer.queries, peer, given.instruments)
        problems += await find_takeovers(state, writer.queries, given.participants, can_confirm=True)
    if problems:
        raise InvalidKeysError(problems)
    plan = await writer.plan(wanted)
    problems += (Problem(it.key, explain_halt(symbol)) for symbol, _, changes in plan.interruptions for it in changes)
    problems += _find_ended_auction(state, plan)
    remedy = "keep them in its scope, or apply it with `confirm` (--confirm)"
    problems += (it._replace(message=f"{it.message}; {remedy}") for it in find_narrowed(state, plan.records))
    if problems:
        raise InvalidKeysError(problems)
    return plan


def _find_cancels(state: VenueState, wanted: Wanted) -> Iterator[Problem]:
    """Yield a problem for each change that takes credit away, or that closes an instrument at once."""
    for new in (it for it in wanted.entities.participants if it.credit_check and it.name in state.participants):
        key, old = f"participant[{new.name}]", state.participants[new.name].participant
        if not old.credit_check:
            yield Problem(f"{key}.credit_check", f"turning it on {_MAY_CANCEL}")
        for asset, line in old.credit_lines.items():
            if Fraction(new.credit_lines.get(asset, 0)) < Fraction(line):
                yield Problem(f"{key}.credit_lines.{asset}", f"lowering it {_MAY_CANCEL}")
    for it in (it for it in wanted.entities.instruments if it.symbol in state.instruments):
        is_changed = it.closing_time != state.last_settings[it.symbol].closing_time
        if is_changed and it.closing_time is not None and it.closing_time <= time.time_ns():
            yield Problem(f"instrument[{it.symbol}].closes_at", f"a time that has passed {_MAY_CANCEL}")


def _find_ended_auction(state: VenueState, plan: Plan) -> Iterator[Problem]:
    """Yield a problem if a new schedule ends a scheduled auction now, which would uncross and cancel its orders."""
    now, old = time.time_ns(), state.calendar.schedule
    if old is None or not (phase := find_period(old, now).phase).is_auction:
        return
    for new in (record.schedule for record in plan.records if isinstance(record, CalendarSet)):
        if new is None or find_period(new, now).phase is not phase:
            yield Problem("schedule", f"ending the auction that is under way {_MAY_CANCEL}")
