"""The route through which `ordinal apply` applies the venue's own files. Its docstring is in the OpenAPI document."""

import asyncio
from dataclasses import replace

from msgspec import structs, to_builtins

from exchange.records.authors import Author, Origin
from exchange.records.tables import InvalidKeysError
from exchange.records.trading.entities import NAME_KEYS, Token
from exchange.records.trading.reference_data import CONFIG, ConfigApplied, TokenRevoked, TokenSet
from exchange.reference.venue_state import VenueState
from exchange.runtime.reasons import system_reason_of
from ordinal.admin.context import Context, wait_for_tokens
from ordinal.admin.edits.comparison import Edits, doubt_deletion
from ordinal.admin.edits.entries import ARRAYS, CALENDAR, PASSWORDS, list_tables
from ordinal.admin.edits.memory import Memory, load_memory, save_memory
from ordinal.admin.edits.requests import ask_about_descendants, build_request, find_edits, find_unchecked
from ordinal.admin.entities.entity_routes import (
    apply_entities,
    claim_venue,
    describe_apply,
    plan_apply,
    publish_plan,
    read_password_hashes,
)
from ordinal.admin.entities.updates import UpdateReader
from ordinal.admin.operator_peer import OperatorPeer
from ordinal.admin.plans.plan import Plan
from ordinal.api.admin_messages import PREFIX, ApplyConfig, Result
from ordinal.api.errors import ApiError
from ordinal.api.schemas import Request
from ordinal.config.demo_credentials import check_demo_credentials
from ordinal.config.errors import ConfigErrors
from ordinal.config.token_tables import read_tokens
from ordinal.http.routes import Route
from ordinal.monitor.unapplied_edits import forget_unapplied


async def apply_config(context: Context, parameters: Request, body: ApplyConfig) -> Result:
    """Apply the edits of the venue's config and credentials file since they were last applied: all of them or none.

    What was deleted from them is removed, revoked or delisted. A key that is not edited keeps the value that a command
    has given it, unless `prune` is set. The checks and the options are those of `apply`.
    """
    is_copy = body.is_copy or Author.decode(context.who).origin is not Origin.USER
    log = context.writer.log
    state = await context.read_state()
    if body.merge or body.only_new or (is_copy and not _can_be_copy(body, state, load_memory(context.data_dir, log))):
        return await apply_entities(context, parameters, body)
    tokens = _read_tokens(context, body)
    body = structs.replace(body, password_hashes=await read_password_hashes(context, body))
    await context.run_hash(_check_tokens, context, tokens)
    async with claim_venue(context) as peer:
        UpdateReader(log.state, context.venue.facts).read_all(body)  # only valid tables can be compared
        memory = load_memory(context.data_dir, log, is_copy)
        edits, applied = await find_edits(peer, log.state, body, memory, is_start=False)
        plan, revoked = await _plan_edits(context, peer, body, edits, is_copy)
        location, undecided = "", {}
        if not body.dry_run:
            # On a cluster, the record also tells the other nodes that nothing waits for an apply any more.
            if log.state.rules.records_config_applies and (plan.records or context.venue.nodes):
                plan.records.append(ConfigApplied(context.who, body.why))
            location = await publish_plan(context, peer, plan.records)
            has_tokens = any(isinstance(record, TokenSet | TokenRevoked) for record in plan.records)
            if has_tokens and (warning := await wait_for_tokens(peer, log.end, is_revocation=bool(revoked))):
                plan.notes.append(f"the tokens are changed{warning}")
            undecided = ask_about_descendants(log, (*(memory.undecided if memory else ()), *revoked))
            plan.notes += await asyncio.to_thread(_remember, context, applied, is_copy)
    result = await describe_apply(context, plan, location, body.dry_run, is_matched=not edits.notes)
    if undecided:
        raise ApiError("confirmation_required", f"{result.message}\n{InvalidKeysError(undecided.values())}")
    return result


def _can_be_copy(file: ApplyConfig, state: VenueState, own: Memory | None) -> bool:
    """Return whether a file has at least half of the config's entities that cannot be removed."""
    names = {f"{kind}[{it.get(NAME_KEYS[model])}]" for kind, model in ARRAYS.items() for it in getattr(file, kind)}
    permanent = {
        key
        for kind in ("participant", "account", "asset")
        for name, record in getattr(state, f"{kind}s").items()
        if (key := f"{kind}[{name}]") in (own.entries if own else ()) or (own is None and record.who == CONFIG)
    }
    return 0 < len(permanent) <= 2 * len(permanent & names)


def _read_tokens(context: Context, body: ApplyConfig) -> dict[str, Token]:
    errors = ConfigErrors(context.venue.file)
    tokens = read_tokens(body.tokens or {}, errors)
    if errors.lines:
        raise ApiError("invalid_request", "\n".join(it.removeprefix(f"{errors.file}: ") for it in errors.lines))
    return dict(tokens)


def _check_tokens(context: Context, tokens: dict[str, Token]) -> None:
    if context.venue.refuses_demo_credentials:
        check_demo_credentials(replace(context.venue, tokens=tokens, password_hashes={}))


async def _plan_edits(
    context: Context, peer: OperatorPeer, body: ApplyConfig, edits: Edits, is_copy: bool
) -> tuple[Plan, tuple[str, ...]]:
    """Return the plan of an apply, and the tokens that it revokes. Raises ApiError or InvalidKeysError."""
    state, facts = context.writer.log.state, context.venue.facts
    if body.prune:  # the whole config counts, and `plan_apply` finds what it lacks
        edits.tables |= {key: it for key, it in list_tables(body).items() if not key.startswith(("token", PASSWORDS))}
        edits.deleted, edits.notes = [it for it in edits.deleted if it.startswith("token")], []
        edits.doubts = [it for it in edits.doubts if it.key in edits.deleted]  # a revocation cannot be undone
    if is_copy:
        edits.doubts = [*dict.fromkeys((*edits.doubts, *map(doubt_deletion, edits.deleted)))]
    edits.tables.setdefault(CALENDAR, to_builtins(state.calendar.calendar))  # this renews the time zone's offsets
    wanted, reader, futile = build_request(state, facts, body, edits)
    if unchecked := list(find_unchecked(state, facts, wanted)):
        raise InvalidKeysError(unchecked)
    futile = [it for it in futile if not (body.prune and it.key.startswith("instrument"))]
    plan = await plan_apply(context, peer, body, wanted, reader, [] if body.confirm else [*edits.doubts, *futile])
    plan.notes += edits.notes
    plan.notes += (f"{it.key} stays as it is" for it in futile if not it.key.startswith("instrument"))
    return plan, wanted.revoked_tokens


def _remember(context: Context, memory: Memory, is_copy: bool) -> list[str]:
    """Store what was applied. Return a note if that fails, because the changes are in effect all the same."""
    try:
        save_memory(context.data_dir, context.writer.log, memory, is_copy)
        forget_unapplied(context.data_dir)
    except OSError as error:
        return [f"{context.data_dir}: {system_reason_of(error)}; repair that, and apply again before the next edit"]
    return []


EDIT_ROUTES = (Route("POST", f"{PREFIX}/apply-config", apply_config, "administrator"),)
