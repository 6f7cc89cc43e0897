"""Turns the edits of the venue's files into a request for the planner. A start and `ordinal apply` both use this."""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from msgspec import UNSET

from exchange.records.partitions import COMMAND
from exchange.records.tables import Problem
from exchange.records.trading import plans
from exchange.records.trading.entities import Token, find_token_name
from exchange.reference.venue_state import VenueState
from ordinal.admin.edits.comparison import Comparison, Edits
from ordinal.admin.edits.entries import (
    ARRAYS,
    CALENDAR,
    DEFAULTS,
    HASH,
    PASSWORDS,
    list_current,
    list_tables,
    read_settings,
    split_key,
    trace_versions,
)
from ordinal.admin.edits.memory import Memory
from ordinal.admin.entities.updates import UpdateReader
from ordinal.admin.operator_peer import OperatorPeer
from ordinal.admin.plans.plan import Wanted
from ordinal.admin.plans.revocation import choose_revoked, describe_tokens
from ordinal.admin.plans.token_references import shares_by_default
from ordinal.admin.plans.writer import PlanLogFold
from ordinal.api.admin_messages import Apply, ApplyConfig, Keys
from ordinal.config.entity_checks import VenueFacts

_OR_LEAVE = "or leave the venue as it is with `confirm` (--confirm)"


class Request(NamedTuple):
    """What to plan. `reader` knows what that loosens, and `futile` has the edits that can have no effect."""

    wanted: Wanted
    reader: UpdateReader
    futile: list[Problem]


async def find_edits(
    peer: OperatorPeer, state: VenueState, files: ApplyConfig, memory: Memory | None, is_start: bool
) -> tuple[Edits, Memory]:
    """Return the edits of valid files, and what to remember once they are applied."""
    tables = list_tables(files)
    settings = {key: read_settings(key, table) for key, table in tables.items()}
    keys = {*settings, *(() if memory is None else memory.entries)}
    if memory is None or not is_start:  # only the plan log then knows what the files have had
        keys.update(f"session[{name}]" for name in state.sessions if find_token_name(name) is None)
        keys.update(f"token[{name}]" for name in state.tokens.keys() - state.joined)
    if memory is None:
        keys.update(f"instrument[{symbol}]" for symbol in state.instruments)
    unread = set() if files.tokens is not None else {it for it in keys if split_key(it)[0] in ("token", PASSWORDS)}
    current = list_current(state, keys - unread)
    comparison = Comparison(tables, settings, current, memory, is_start, bool(peer.venue.nodes))
    different = comparison.list_different()
    versions = trace_versions(await peer.read(COMMAND, plans.STREAM) if different else (), different)
    recalled = {} if memory is None else {key: it for key, it in memory.entries.items() if key in unread}
    limits, behind = {} if memory is None else memory.limits, comparison.find_behind(versions)
    return comparison.find_edits(versions), Memory(entries=recalled | settings, behind=behind, limits=limits)


def build_request(state: VenueState, facts: VenueFacts, files: ApplyConfig, edits: Edits) -> Request:
    """Return the request that applies `edits`. Raises InvalidKeysError."""
    tables: dict[str, dict[str, Keys]] = {kind: {} for kind in (*ARRAYS, "token", PASSWORDS)}
    deleted: dict[str, list[str]] = {kind: [] for kind in tables}
    for key, table in edits.tables.items():
        kind, name = split_key(key)
        tables.get(kind, {})[name] = table
    for kind, name in map(split_key, edits.deleted):
        deleted[kind].append(name)
    reader = UpdateReader(state, facts)
    tokens = reader.read(Token, (_complete_token(state, name, it) for name, it in tables["token"].items()))
    entities = reader.read_all(
        Apply(
            **{kind: [*tables[kind].values()] for kind in ARRAYS},  # type: ignore[arg-type]  # they are all lists
            calendar=edits.tables.get(CALENDAR),
            instrument_defaults=edits.tables.get(DEFAULTS, UNSET),
        )
    )
    # A new session needs its hash, even if the credentials file has had that for long.
    new = tables["session"].keys() - state.sessions.keys()
    wanted = Wanted(
        replace(entities, tokens=tokens),
        {name: text for name, text in files.password_hashes.items() if name in tables[PASSWORDS] or name in new},
        {name: table[HASH] for name, table in tables["token"].items()},
        delisted=tuple(deleted["instrument"]),
        removed_sessions=tuple(deleted["session"]),
        revoked_tokens=tuple(deleted["token"]),
    )
    futile = [
        Problem(key, f"{text}, {_OR_LEAVE}", is_conflict=True) for key, text in _find_futile(state, wanted, deleted)
    ]
    return Request(wanted, reader, futile)


def _complete_token(state: VenueState, name: str, table: Keys) -> Keys:
    default = {"shared_references": shares_by_default(state, name, table["role"])}
    return default | {key: value for key, value in table.items() if key != HASH}


def _find_futile(state: VenueState, wanted: Wanted, deleted: dict[str, list[str]]) -> Iterator[tuple[str, str]]:
    """Yield the key and the explanation of each edit that the planner would pass over."""
    for kind in ("participant", "account", "asset"):
        yield from ((f"{kind}[{name}]", "cannot be removed; put its table back") for name in deleted[kind])
    for name in (it for it in deleted[PASSWORDS] if it not in wanted.removed_sessions):
        yield f"{PASSWORDS}.{name}", "deleted, but stays valid; delete or remove its session, set a new hash"
    added = {session.comp_id for session in wanted.entities.sessions}
    for name, text in wanted.password_hashes.items():
        if name not in state.sessions and name not in added:
            yield f"{PASSWORDS}.{name}", "names no session; correct or delete it"
        elif name in state.sessions and text in state.password_hashes[name][:-1]:
            yield f"{PASSWORDS}.{name}", "was replaced, and cannot be used again; make a new hash"
    valid = state.index_tokens()
    for name, text in wanted.token_hashes.items():
        if text in state.token_hashes and text not in valid:
            yield f"token[{name}].{HASH}", "was revoked or replaced; generate another token"
    for symbol in (it.symbol for it in wanted.entities.instruments if it.symbol in state.delisted):
        yield f"instrument[{symbol}]", "is delisted; list it again with `instrument add`, delete its table"


def ask_about_descendants(log: PlanLogFold, revoked: tuple[str, ...]) -> dict[str, Problem]:
    """Return a problem for each of these revoked tokens from which staff tokens descend, as `token revoke` has it."""
    problems = {}
    for name in revoked:
        revocation = choose_revoked(log.state, log.token_authors, (name,))
        if revocation.needs_choice and name not in log.state.tokens:
            kept = "; ".join(describe_tokens(log.state, log.token_authors, revocation.kept))
            remedy = f"say whether they go too, with `token revoke {name} --also-revoke` staff, all or none"
            problems[name] = Problem(f"token[{name}]", f"revoked, but these descend from it: {kept}; {remedy}")
    return problems


def find_unchecked(state: VenueState, facts: VenueFacts, wanted: Wanted) -> Iterator[Problem]:
    """Yield a problem for each participant that would stay without the credit check that the config requires."""
    if not facts.requires_credit_check:
        return
    given = {participant.name for participant in wanted.entities.participants}
    for name, record in state.participants.items():
        if not record.participant.credit_check and name not in given:
            remedy = f"turn it on with `participant change {name} --set credit_check=true`"
            message = f"false, although the config has require_credit_check; {remedy}"
            yield Problem(f"participant[{name}].credit_check", message, is_conflict=True)
