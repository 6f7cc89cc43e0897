"""The routes of the operator API that change entities. Docstrings appear in the OpenAPI document."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Annotated, Any, NamedTuple

import msgspec
from msgspec import UNSET, Meta, UnsetType, structs

from exchange.record_text import price_text
from exchange.records.authors import Author, Origin
from exchange.records.partitions import COMMAND
from exchange.records.tables import (
    InvalidKeysError,
    Problem,
    Table,
    format_value,
    list_keys,
    merge_patch,
    not_allowed,
)
from exchange.records.trading.entities import (
    NAME_KEYS,
    Account,
    Instrument,
    Participant,
    Session,
    Token,
    TokenRole,
    find_token_name,
)
from exchange.records.trading.reference_data import RefdataRecord, SessionDisabled, SessionRemoved, SessionSet
from exchange.reference.venue_state import VenueState
from exchange.runtime.reasons import reason_of
from gateway.sessions.credentials import find_hash_problem, hashed_password, verify_password
from ordinal.admin.attribution import encode_checked
from ordinal.admin.context import (
    ByCompId,
    ByName,
    BySymbol,
    Context,
    find_instrument,
    find_participant,
    find_partition,
    find_session,
    wait_for_gateways,
    wait_for_tokens,
)
from ordinal.admin.controls.halts import lock_halts
from ordinal.admin.credit.overdrafts import (
    find_checks_in_use,
    find_early_moves,
    find_lines_in_use,
)
from ordinal.admin.entities import onboarding
from ordinal.admin.entities.narrowing import find_narrowed
from ordinal.admin.entities.rewordings import find_rewordings
from ordinal.admin.entities.roles import find_listing_privilege
from ordinal.admin.entities.taken_names import (
    find_alterations,
    find_doubtful_names,
    find_existing,
    find_replaced_passwords,
    find_revived,
    find_takeovers,
)
from ordinal.admin.entities.updates import UpdateReader
from ordinal.admin.operator_peer import Authority, OperatorPeer
from ordinal.admin.plans.plan import Plan, Wanted, list_absent
from ordinal.admin.plans.result_rules import describe_payment
from ordinal.admin.plans.revocation import Revocation, choose_revoked, describe_tokens
from ordinal.admin.plans.token_references import shares_by_default, warn_of_own_references
from ordinal.admin.plans.writer import WILL_COMPLETE
from ordinal.admin.queries.replays import CountOrders
from ordinal.api.admin_messages import (
    PREFIX,
    AddMemberTokens,
    Apply,
    Command,
    Keys,
    MemberTokens,
    RemoveSession,
    Result,
    RevokeToken,
    SetLeaderboard,
    SetPassword,
    TokenResult,
)
from ordinal.api.errors import ApiError
from ordinal.api.schemas import Request
from ordinal.config.demo_credentials import check_demo_credentials, find_guarded_host
from ordinal.config.entity_checks import Entities, list_names
from ordinal.errors import CheckFailedError, CommandError, UnknownNameError
from ordinal.http.routes import Route
from ordinal.http.tokens import DEMO, check_role, generate_token, hash_token

_Replaced = Annotated[str, Meta(max_length=256, description="Maps to replace instead of merging, separated by commas")]
_MAX_PASSWORD_LENGTH = 1024


class _PutInstrument(BySymbol, frozen=True):
    only_new: bool = False


class _PutNamed(ByName, frozen=True):
    only_new: bool = False


class _PutSession(ByCompId, frozen=True):
    only_new: bool = False


class _PatchInstrument(BySymbol, frozen=True):
    replace: _Replaced = ""


class _PatchParticipant(ByName, frozen=True):
    replace: _Replaced = ""


class _PatchSession(ByCompId, frozen=True):
    replace: _Replaced = ""


@asynccontextmanager
async def claim_venue(context: Context) -> AsyncIterator[OperatorPeer]:
    """Claim the plan log, and complete any plan that an earlier writer has left unfinished."""
    async with context.changing.take_turn(context.who), context.connect() as peer:
        await claim_log(context, peer)
        await context.writer.reconcile(peer)
        # Check the token again before this request's first record. Any records so far belonged to the earlier plan.
        peer.authority = Authority(context.authorize)
        yield peer


async def claim_log(context: Context, peer: OperatorPeer) -> VenueState:
    """Claim the plan log, and return its state. Raise ApiError if that state does not allow the request's token.

    The HTTP server has checked the token already, but its copy of the tokens can be out of date.
    """
    state = await context.writer.claim(peer)
    author = Author.decode(context.who)
    if author.origin is not Origin.TOKEN:
        return state
    if author.name not in state.tokens:
        raise ApiError("unauthorized", f"token {author.name} was revoked; nothing was changed")
    if context.role is not None:
        check_role(state.tokens[author.name].token, context.role)
    if state.safe_mode is not None and not context.is_served_in_safe_mode:
        raise ApiError("safe_mode", "the venue has entered safe mode; nothing was changed")
    return state


async def publish_plan(context: Context, peer: OperatorPeer, records: Sequence[RefdataRecord]) -> str:
    """Commit and publish records, and wait until the gateways have applied them.

    Return the position of the last record in each partition, as text.
    """
    await context.writer.commit(peer, records)
    try:
        published = await context.writer.reconcile(peer)
    except (CommandError, ConnectionError, TimeoutError) as error:
        message = f"recorded, but not yet in effect everywhere: {reason_of(error)}. {WILL_COMPLETE}"
        raise CheckFailedError(message) from error
    location = ", ".join(f"{name} position {each[-1]}" for name, each in sorted(published.positions.items()) if each)
    ends = {name: fold.end for name, fold in context.writer.folds.items()}
    sessions = [record.session for record in records if isinstance(record, SessionSet)]
    if ends:
        await wait_for_gateways(
            peer,
            location or "its earlier position",
            lambda status: (
                all(status.refdata.get(partition, 0) >= end for partition, end in ends.items())
                and status.has_sessions({entry.comp_id for entry in sessions if entry.purpose in status.purposes})
            ),
        )
    return location


async def _plan(context: Context, peer: OperatorPeer, wanted: Wanted, why: str) -> Plan:
    """Plan a change, and check it against the halts and the ledger. Raises InvalidKeysError."""
    if problems := await find_checks_in_use(context, peer, wanted.entities.participants):
        raise InvalidKeysError(problems)
    plan = await context.writer.plan_with_halts(peer, wanted, context.who, why)
    if problems := await find_early_moves(context, peer, plan):
        raise InvalidKeysError(problems)
    return plan


async def _change(
    context: Context, peer: OperatorPeer, wanted: Wanted, why: str, outcome: str, may_narrow: bool = False
) -> Result:
    plan = await _plan_confirmed(context, _plan(context, peer, wanted, why), may_narrow=may_narrow)
    return await carry_out(context, peer, plan, outcome)


async def carry_out(context: Context, peer: OperatorPeer, plan: Plan, outcome: str) -> Result:
    """Commit and publish a plan, and return the response to its request."""
    location = await publish_plan(context, peer, plan.records)
    message = "\n".join([f"{outcome}: {location}", *plan.notes]) if plan.records else "nothing to change"
    return Result(message, [*map(str, plan.changes)])


async def _plan_confirmed(
    context: Context, planning: Awaitable[Plan], unconfirmed: Sequence[Problem] = (), may_narrow: bool = False
) -> Plan:
    """Return the plan from `planning`. Raise ApiError if it has effects that the request has not confirmed.

    `unconfirmed` has the effects that the caller has found. If the plan is invalid, its error lists them too.

    Taking reports away from a drop copy is another such effect, unless `may_narrow` is set. The plan's notes then still
    say what is lost, because the operator may have meant `confirm` for something else.
    """
    try:
        plan = await planning
    except InvalidKeysError as error:
        raise InvalidKeysError([*error.problems, *unconfirmed]) from error
    narrowed = list(find_narrowed(context.writer.log.state, plan.records))
    if may_narrow:
        plan.notes += (f"{it.key}: {it.message}" for it in narrowed)
    else:
        remedy = "keep them in its scope, or repeat the command with `confirm` (--confirm)"
        unconfirmed = [*unconfirmed, *(it._replace(message=f"{it.message}; {remedy}") for it in narrowed)]
    if unconfirmed:
        raise ApiError("confirmation_required", str(InvalidKeysError(unconfirmed)))
    return plan


class _Body(NamedTuple):
    """The body of a PUT or a PATCH. `table` has the entity's keys, including the name in the path."""

    table: Keys
    why: str
    confirm: bool
    allow_overdraft: bool


def _split_body(model: type[Table], name: str, body: Keys) -> _Body:
    """Separate an entity's keys from those of the request. Raises InvalidKeysError."""
    key = NAME_KEYS[model]
    table: Keys = {key: name} | body
    problems = []
    why, confirm = table.pop("why", ""), table.pop("confirm", False)
    if not isinstance(why, str):
        problems.append(not_allowed("why", why, "text"))
    allow_overdraft = table.pop("allow_overdraft", False) if model is Participant else False
    for flag, value in (("confirm", confirm), ("allow_overdraft", allow_overdraft)):
        if not isinstance(value, bool):
            problems.append(not_allowed(flag, value, "true or false"))
    if table[key] != name:
        problems.append(not_allowed(key, table[key], f"{format_value(name)} as in the path, or no such key"))
    if problems:
        raise InvalidKeysError(problems)
    return _Body(table, why, confirm, allow_overdraft)


def _create_reader(context: Context) -> UpdateReader:
    return UpdateReader(context.writer.log.state, context.venue.facts)


def _read_entity[TableT: Table](
    context: Context, model: type[TableT], body: _Body, reader: UpdateReader | None = None
) -> tuple[TableT, list[Problem]]:
    """Return the entity of a PUT, and the loosened risk controls that still need `confirm`. Raises InvalidKeysError."""
    reader = reader or _create_reader(context)
    entities = reader.read(model, [body.table])
    if reader.problems:
        raise InvalidKeysError(reader.problems)
    return entities[0], [] if body.confirm else reader.loosened


def _merge_entity[TableT: Table](context: Context, old: TableT, body: _Body, replaced: str) -> TableT:
    """Return an entity after a PATCH. The keys in `replaced` start from their defaults. Raises InvalidKeysError."""
    model, names = type(old), replaced.split(",") if replaced else []
    if absent := [name for name in names if name not in body.table]:
        raise InvalidKeysError(not_allowed("replace", name, "keys of the body, separated by commas") for name in absent)
    kept = {name: value for name, value in msgspec.to_builtins(old).items() if name not in names}
    # Ignore what the reader reports as loosened: a patch names every key that it changes, so nothing is loosened by
    # omission. Pass the keys that a null has removed as None, or they would get the venue's defaults.
    removed = {name: None for name, key in list_keys(model).items() if key.default is None}
    patched = body._replace(table=removed | merge_patch(model, kept, body.table))
    entity, _ = _read_entity(context, model, patched)
    return entity


def _reject_taken(context: Context, only_new: bool, key: str, problem: str) -> None:
    """Reject a PUT of a name that is taken, if the request may only create.

    A request says so with `If-None-Match: *` or with `only_new`. The two differ only in the error that they get.
    """
    if context.creates_only:
        raise ApiError("already_exists", f"{key}: {problem}")
    if only_new:
        raise InvalidKeysError([Problem(key, problem, is_conflict=True)])


def _describe_upsert(context: Context, table: str, name: str, exists: bool, only_new: bool) -> str:
    """Return what a PUT does. Raise ApiError or InvalidKeysError if it may only create, and the entity exists."""
    if exists:
        remedy = {"token": ", or change it with a PUT", "account": ""}.get(table, f", or use `{table} change` (PATCH)")
        if context.is_onboarding:  # this role may not change an entity, so do not suggest it
            remedy = ""
        _reject_taken(context, only_new, f"{table}[{name}]", f"already exists; choose a new name{remedy}")
    return f"{name} changed" if exists else f"{name} added"


async def put_instrument(context: Context, parameters: _PutInstrument, body: Keys) -> Result:
    """List an instrument, or replace its settings.

    A new tick, lot or partition needs a halt, and cancels the orders. A delisted instrument is listed again, halted.
    A contract's new description or name needs `confirm` if it has positions or open orders.
    A new instrument gets the venue's `instrument_defaults` for the keys that are omitted or null.
    A market operator may only list a new symbol for a new pair of assets, on terms no looser than those defaults.
    """
    symbol, request = parameters.symbol, _split_body(Instrument, parameters.symbol, body)
    async with claim_venue(context) as peer:
        state = context.writer.log.state
        outcome = _describe_upsert(context, "instrument", symbol, symbol in state.instruments, parameters.only_new)
        if symbol in state.delisted:
            problem = "was delisted, and members may hold it; choose a new symbol, or relist it with `instrument add`"
            _reject_taken(context, parameters.only_new, f"instrument[{symbol}]", problem)
            outcome = f"{symbol} listed again, halted"
        reader = _create_reader(context)
        instrument, unconfirmed = _read_entity(context, Instrument, request, reader)
        context.require_administrator(find_listing_privilege(state, instrument))
        wanted = Wanted(Entities(instruments=(instrument,)))
        unconfirmed += [] if request.confirm else await find_rewordings(state, context.queries, peer, (instrument,))
        plan = await _plan_confirmed(context, _plan(context, peer, wanted, request.why), unconfirmed)
        plan.notes += reader.notes
        return await carry_out(context, peer, plan, outcome)


async def patch_instrument(context: Context, parameters: _PatchInstrument, body: Keys) -> Result:
    """Change some keys of a listed instrument with a JSON merge patch. A new tick, lot or partition needs a halt.

    A contract's new description or name needs `confirm` if it has positions or open orders.
    A `reference_price` moves the price band, if it is new or the only key.
    """
    symbol, request = parameters.symbol, _split_body(Instrument, parameters.symbol, body)
    async with claim_venue(context) as peer:
        state = context.writer.log.state
        old = find_instrument(state, symbol)
        new = _merge_entity(context, old, request, parameters.replace)
        unconfirmed = [] if request.confirm else await find_rewordings(state, context.queries, peer, (new,))
        # An unchanged `reference_price` resets the price band only if it is the patch's only key. Among other keys, it
        # may just have been copied from a GET.
        is_only_price = body.keys() - {"symbol", "why", "confirm"} == {"reference_price"}
        if is_only_price and new.reference_ticks == old.reference_ticks:
            await _shift_reference_price(context, peer, old, request.why)
        wanted = Wanted(Entities(instruments=(new,)))
        plan = await _plan_confirmed(context, _plan(context, peer, wanted, request.why), unconfirmed)
        return await carry_out(context, peer, plan, f"{symbol} changed")


async def _shift_reference_price(context: Context, peer: OperatorPeer, instrument: Instrument, why: str) -> None:
    """Move the instrument's `reference_price` by one tick, so that setting the old value again counts as a change.

    A matcher moves the price band only if the value changes. The shift needs a plan of its own, because a partition
    gets only the net result of a plan. Removing the price, instead of shifting it, could leave the instrument without a
    price band until the next plan.
    """
    if (ticks := instrument.reference_ticks) is None:
        return
    price = price_text(ticks - 1 if ticks > 1 else ticks + 1, instrument.units)
    wanted = Wanted(Entities(instruments=(structs.replace(instrument, reference_price=price),)))
    await publish_plan(context, peer, (await _plan(context, peer, wanted, why)).records)


async def put_participant(context: Context, parameters: _PutNamed, body: Keys) -> Result:
    """Add a participant, or replace its limits, fees and credit settings.

    The role onboarding may only add a credit-checked participant, without funds, credit lines or fee rates of its own.
    """
    name, request = parameters.name, _split_body(Participant, parameters.name, body)
    if context.is_onboarding:
        is_confirmed = request.confirm or request.allow_overdraft
        request = request._replace(table=await onboarding.prepare_participant(context, request.table, is_confirmed))
    async with claim_venue(context) as peer:
        exists = name in context.writer.log.state.participants
        outcome = _describe_upsert(context, "participant", name, exists, parameters.only_new)
        reader = _create_reader(context)
        participant, unconfirmed = _read_entity(context, Participant, request, reader)
        if context.is_onboarding:
            onboarding.check_participant(context.writer.log.state, participant)
        wanted = Wanted(Entities(participants=(participant,)))
        unconfirmed += await _check_names(context, wanted.entities, parameters.only_new, request.confirm)
        if not request.confirm and not request.allow_overdraft:
            unconfirmed += await find_lines_in_use(context, peer, reader.dropped_lines)
        planning = _plan(context, peer, wanted, request.why)
        return await carry_out(context, peer, await _plan_confirmed(context, planning, unconfirmed), outcome)


async def _check_names(context: Context, given: Entities, only_new: bool, confirm: bool) -> list[Problem]:
    """Return a problem for each name of a new entity that needs `confirm`.

    If the request may only create, raise an error instead. Such a request cannot take over an existing ledger account,
    even with `confirm`.
    """
    creates_only, can_confirm = only_new or context.creates_only, not context.is_onboarding
    state = context.writer.log.state
    problems = [] if confirm else list(find_doubtful_names(state, given, can_confirm))
    if creates_only or not confirm:
        problems += await find_takeovers(state, context.queries, given.participants, can_confirm and not creates_only)
    if problems and context.creates_only:
        raise ApiError("already_exists", str(InvalidKeysError(problems)))
    if problems and (only_new or not can_confirm):
        raise InvalidKeysError(problems)
    return problems


async def patch_participant(context: Context, parameters: _PatchParticipant, body: Keys) -> Result:
    """Change some keys of a participant with a JSON merge patch."""
    name, request = parameters.name, _split_body(Participant, parameters.name, body)
    async with claim_venue(context) as peer:
        new = _merge_entity(context, find_participant(context.writer.log.state, name), request, parameters.replace)
        return await _change(context, peer, Wanted(Entities(participants=(new,))), request.why, f"{name} changed")


def _select_participants(state: VenueState, names: Sequence[str]) -> list[Participant]:
    """Return the named participants, or all if there are no names. Raises UnknownNameError."""
    return [find_participant(state, name) for name in dict.fromkeys(names or state.participants)]


async def set_leaderboard(context: Context, parameters: Request, body: SetLeaderboard) -> Result:
    """Set the key `leaderboard` of the named participants, or of all. Any client can read a public member's PnL."""
    async with claim_venue(context) as peer:
        selected = _select_participants(context.writer.log.state, body.participants)
        changed = tuple(msgspec.structs.replace(each, leaderboard=body.public) for each in selected)
        outcome = f"{'shown on' if body.public else 'hidden from'} the leaderboard"
        return await _change(context, peer, Wanted(Entities(participants=changed)), body.why, outcome)


async def put_account(context: Context, parameters: _PutNamed, body: Keys) -> Result:
    """Register a value of Account(1) for a participant."""
    name, request = parameters.name, _split_body(Account, parameters.name, body)
    async with claim_venue(context) as peer:
        exists = name in context.writer.log.state.accounts
        outcome = _describe_upsert(context, "account", name, exists, parameters.only_new)
        account, _ = _read_entity(context, Account, request)
        return await _change(context, peer, Wanted(Entities(accounts=(account,))), request.why, outcome)


async def put_session(context: Context, parameters: _PutSession, body: Keys) -> Result:
    """Add a FIX session, or replace its settings. A new session needs a `password`, and another one keeps its own."""
    password = body.pop("password", None)
    comp_id, request = parameters.comp_id, _split_body(Session, parameters.comp_id, body)
    hashes = {} if password is None else {comp_id: await _hash_password(context, password)}
    async with claim_venue(context) as peer:
        exists = comp_id in context.writer.log.state.sessions
        outcome = _describe_upsert(context, "session", comp_id, exists, parameters.only_new)
        session, unconfirmed = _read_entity(context, Session, request)
        wanted = Wanted(Entities(sessions=(session,)), {} if await _is_current(context, comp_id, password) else hashes)
        unconfirmed += await _check_names(context, wanted.entities, parameters.only_new, request.confirm)
        plan = await _plan_confirmed(context, _plan(context, peer, wanted, request.why), unconfirmed, request.confirm)
        return await carry_out(context, peer, plan, outcome)


async def patch_session(context: Context, parameters: _PatchSession, body: Keys) -> Result:
    """Change some keys of a FIX session, or its `password`, with a JSON merge patch.

    A change that takes reports away from a drop copy needs `confirm`.
    """
    comp_id = parameters.comp_id
    hashes = {comp_id: await _hash_password(context, body["password"])} if "password" in body else {}
    password = body.pop("password", None)
    request = _split_body(Session, comp_id, body)
    async with claim_venue(context) as peer:
        new = _merge_entity(context, find_session(context.writer.log.state, comp_id), request, parameters.replace)
        wanted = Wanted(Entities(sessions=(new,)), {} if await _is_current(context, comp_id, password) else hashes)
        return await _change(context, peer, wanted, request.why, f"{comp_id} changed", request.confirm)


async def _is_current(context: Context, comp_id: str, password: str | None) -> bool:
    """Return whether a session has this password already."""
    record = context.writer.log.state.sessions.get(comp_id)
    if record is None or password is None:
        return False
    return await context.run_hash(verify_password, record.password_hash, password.encode())


async def _hash_password(context: Context, password: object) -> str:
    return await context.run_hash(hashed_password, _check_password(context, password, "password"))


def _check_password(context: Context, password: object, key: str) -> str:
    if not isinstance(password, str) or not 0 < len(password) <= _MAX_PASSWORD_LENGTH or "\x01" in password:
        allowed = f"text of 1 to {_MAX_PASSWORD_LENGTH} characters, without the FIX delimiter"
        raise InvalidKeysError([Problem(key, f"not allowed; allowed: {allowed}")])
    if password == DEMO and (host := find_guarded_host(context.venue)) is not None:
        raise InvalidKeysError([Problem(key, f"the published demo password is not allowed on {host}")])
    return password


async def change_password(context: Context, parameters: ByCompId, body: SetPassword) -> Result:
    """Change a FIX session's password, and log its client out. This also replaces one that the member has set."""
    comp_id, password_hash = parameters.comp_id, await _hash_password(context, body.password)
    async with claim_venue(context) as peer:
        session = find_session(context.writer.log.state, comp_id)
        wanted = Wanted(Entities(sessions=(session,)), {comp_id: password_hash})
        return await _change(context, peer, wanted, body.why, f"{comp_id} password changed")


async def delist_instrument(context: Context, parameters: BySymbol, body: Command) -> Result:
    """Delist a halted instrument, and cancel its orders."""
    symbol = parameters.symbol
    async with claim_venue(context) as peer:
        find_partition(context.writer.log.state, symbol)
        return await _change(context, peer, Wanted(delisted=(symbol,)), body.why, f"{symbol} delisted")


async def remove_session(context: Context, parameters: ByCompId, body: RemoveSession) -> Result:
    """Remove a FIX session, and log its client out. Its orders stay in the book. A drop copy needs `confirm`."""
    comp_id = parameters.comp_id
    async with claim_venue(context) as peer:
        find_session(context.writer.log.state, comp_id)
        wanted = Wanted(removed_sessions=(comp_id,))
        return await _change(context, peer, wanted, body.why, f"{comp_id} removed", body.confirm)


async def disable_session(context: Context, parameters: ByCompId, body: Command) -> Result:
    """Log a FIX session out, and reject its Logons until it is enabled."""
    return await _set_disabled(
        context, SessionDisabled(parameters.comp_id, disabled=True, who=context.who, why=body.why)
    )


async def enable_session(context: Context, parameters: ByCompId, body: Command) -> Result:
    """Allow a disabled FIX session to log on again."""
    return await _set_disabled(
        context, SessionDisabled(parameters.comp_id, disabled=False, who=context.who, why=body.why)
    )


async def _set_disabled(context: Context, record: SessionDisabled) -> Result:
    encode_checked(record)
    key, outcome = f"session[{record.session}]", "disabled" if record.disabled else "enabled"
    async with claim_venue(context) as peer:
        find_session(context.writer.log.state, record.session)
        if (record.session in context.writer.log.state.disabled) == record.disabled:
            raise InvalidKeysError([Problem(key, f"is already {outcome}", is_conflict=True)])
        return Result(
            f"{record.session} {outcome}: {await publish_plan(context, peer, [record])}", [f"{key} {outcome}"]
        )


async def _publish_token_sessions(context: Context, plan: Plan) -> str:
    """Publish the FIX sessions that a committed plan adds or removes for its tokens. Return a warning or "".

    A failure is not raised, because an error would lose the secret of a new token.
    """
    if any(isinstance(record, SessionSet | SessionRemoved) for record in plan.records):
        try:
            async with claim_venue(context) as peer:
                await publish_plan(context, peer, ())
        except (ApiError, CommandError, ConnectionError, TimeoutError) as error:
            return f", but its FIX sessions are not up to date yet: {reason_of(error)}"
    return ""


async def put_token(context: Context, parameters: _PutNamed, body: Keys) -> TokenResult:
    """Create a token and return its secret, or change the role of an operator's token.

    Unless `shared_references` is given, it is true for a new token that can move funds, and stays as it is later.
    The role onboarding may only create the first token of a member that it has added, and that has never had funds or
    a session.
    """
    name, request = parameters.name, _split_body(Token, parameters.name, body)
    if context.is_onboarding:
        await onboarding.check_never_funded(context, request.table)
    async with context.connect(COMMAND) as peer:
        state = await claim_log(context, peer)
        exists = name in state.tokens
        outcome = _describe_upsert(context, "token", name, exists, parameters.only_new)
        request.table.setdefault("shared_references", shares_by_default(state, name, request.table.get("role")))
        token, unconfirmed = _read_entity(context, Token, request)
        if context.is_onboarding:
            onboarding.check_token(state, token, context.who)
        secret = None if exists else generate_token()
        wanted = Wanted(Entities(tokens=(token,)), token_hashes={name: hash_token(secret)} if secret else {})
        plan = await _plan_confirmed(context, context.writer.plan(wanted, context.who, request.why), unconfirmed)
        await context.writer.commit(peer, plan.records)
        warning = await wait_for_tokens(peer, context.writer.log.end)
    warning = warning or await _publish_token_sessions(context, plan)
    message = f"token {outcome}{warning}" if plan.records else "nothing to change"
    advice = warn_of_own_references(state, token) if context.venue.has_ledger else None
    return TokenResult(message, [*map(str, plan.changes)], secret, advice)


async def add_known_token(context: Context, token: Token, secret: str, why: str) -> None:
    """Create a token with a secret that the caller has chosen. No route offers this: the secret may be guessable."""
    async with context.connect(COMMAND) as peer:
        await claim_log(context, peer)
        wanted = Wanted(Entities(tokens=(token,)), token_hashes={token.name: hash_token(secret)})
        plan = await context.writer.plan(wanted, context.who, why)
        await context.writer.commit(peer, plan.records)
        await wait_for_tokens(peer, context.writer.log.end)
    await _publish_token_sessions(context, plan)


async def add_member_tokens(context: Context, parameters: Request, body: AddMemberTokens) -> MemberTokens:
    """Create a trader's token for each participant that has none, under its name, and return the secrets."""
    async with context.connect(COMMAND) as peer:
        state = await claim_log(context, peer)
        equipped = {record.token.participant for record in state.tokens.values() if record.token.role == "trader"}
        names = [each.name for each in _select_participants(state, body.participants) if each.name not in equipped]
        if taken := [name for name in names if name in state.tokens]:
            remedy = "create that member's token under another name first"
            raise InvalidKeysError(
                [Problem(f"token[{it}]", f"already exists; {remedy}", is_conflict=True) for it in taken]
            )
        secrets = {name: generate_token() for name in names}
        tokens = tuple(Token(name=name, role="trader", participant=name) for name in names)
        wanted = Wanted(Entities(tokens=tokens), token_hashes={name: hash_token(it) for name, it in secrets.items()})
        plan = await context.writer.plan(wanted, context.who, body.why)
        await context.writer.commit(peer, plan.records)
        warning = await wait_for_tokens(peer, context.writer.log.end)
    warning = warning or await _publish_token_sessions(context, plan)
    return MemberTokens(f"tokens added: {len(secrets)}{warning}", [*map(str, plan.changes)], secrets)


async def revoke_token(context: Context, parameters: ByName, body: RevokeToken) -> Result:
    """Revoke a token. Every API rejects its next request, and a member token's WebSockets close.

    If it has created or changed staff tokens, directly or through others, `also_revoke` must say whether they go too.
    Otherwise the error `confirmation_required` lists them. The token itself is revoked all the same, and the request
    can be repeated with `also_revoke`.

    Its orders stay, unless cancel on disconnect applies. The role onboarding may revoke only member tokens.
    """
    name, log = parameters.name, context.writer.log
    # Skip the `changing` queue, so that the revocation overtakes the token's own waiting requests.
    async with context.connect(COMMAND) as peer:
        state = await claim_log(context, peer)
        if context.is_onboarding:
            onboarding.check_revocation(state, name)
            context.require_administrator(None if body.also_revoke is None else "also_revoke")
            revocation, notes = Revocation((name,)), []
        else:
            revocation = choose_revoked(state, log.token_authors, (name,), body.also_revoke)
            notes = _describe_descendants(context, name, revocation)
        # A revoked token still answers for its descendants. A thief may have revoked it in order to hide them.
        is_choice = name in state.token_owners and (revocation.needs_choice or body.also_revoke is not None)
        if name not in state.tokens and not is_choice:
            raise UnknownNameError([f"no token {name}; allowed: {list_names(state.tokens)}", *notes])
        outcome = f"token {name} {'revoked' if name in state.tokens else 'was revoked already'}"
        if others := [it for it in revocation.revoked if it != name]:
            outcome += f", and with it {', '.join(others)}"
        plan = await context.writer.plan(Wanted(revoked_tokens=revocation.revoked), context.who, body.why)
        await context.writer.commit(peer, plan.records)
        warning = await wait_for_tokens(peer, log.end, is_revocation=True)
    warning += await _publish_token_sessions(context, plan)
    message = "\n".join([f"{outcome}{warning}", *_warn_of_results(state, (name, *others)), *notes])
    if revocation.needs_choice:
        remedy = "repeat the command with `also_revoke` (--also-revoke): staff, all (member tokens too) or none"
        raise ApiError("confirmation_required", f"{message}\nsay whether they go too; {remedy}")
    return Result(message, [*map(str, plan.changes)])


def _describe_descendants(context: Context, token: str, revocation: Revocation) -> list[str]:
    """Return the lines about the descendants of `token` that a revocation does not take."""
    log, lines = context.writer.log, []
    if revoked := log.token_authors.list_revoked_descendants(token):
        lines.append(f"{token} is also behind these tokens, which were revoked earlier: {', '.join(revoked)}")
    if revocation.kept:
        lines.append(f"{token} has created or changed these tokens, directly or through others, and they are valid:")
    return lines + describe_tokens(log.state, log.token_authors, revocation.kept)


def _warn_of_results(state: VenueState, tokens: Sequence[str]) -> list[str]:
    """Return the lines that warn of unpaid results announced by `tokens`. After a theft, they may well be wrong."""
    authors = [Author(Origin.TOKEN, it) for it in tokens]
    payments = [describe_payment(it) for it in state.announced.values() if Author.decode(it.who) in authors]
    warning = "WARNING: the results that it has announced stand; `instrument withdraw-result` takes one back"
    return [warning, *payments] if payments else []


async def apply_entities(context: Context, parameters: Request, body: Apply) -> Result:
    """Add and change many entities: all of them or none.

    A delisted instrument stays delisted. `prune` removes the sessions and delists the halted instruments that are not
    given. `dry_run` only validates and describes the changes. Loosening a risk control needs `confirm`.
    So do a new description or name of a contract in use, and a change that takes reports away from a drop copy.
    With `only_new`, a name that is taken is a conflict.
    """
    hashes = await read_password_hashes(context, body)
    async with claim_venue(context) as peer:
        reader = _create_reader(context)
        given = reader.read_all(body)
        if body.only_new and (existing := list(find_existing(context.writer.log.state, given))):
            raise InvalidKeysError(existing)
        plan = await plan_apply(context, peer, body, Wanted(given, hashes), reader)
        location = "" if body.dry_run else await publish_plan(context, peer, plan.records)
    return await describe_apply(context, plan, location, body.dry_run)


async def read_password_hashes(context: Context, body: Apply) -> dict[str, str]:
    """Return the hashes of an apply, and take the passwords out of its tables. Raises InvalidKeysError."""
    passwords = {str(table.get("comp_id")): table.pop("password") for table in body.session if "password" in table}
    hashes = body.password_hashes | (await _find_hashes(context, passwords) if passwords else {})
    given_hashes = body.password_hashes.items()
    problems = [Problem(f"passwords.{name}", it) for name, text in given_hashes if (it := find_hash_problem(text))]
    if problems:
        raise InvalidKeysError(problems)
    if find_guarded_host(context.venue) is not None:
        await context.run_hash(check_demo_credentials, replace(context.venue, password_hashes=body.password_hashes))
    return hashes


async def plan_apply(
    context: Context,
    peer: OperatorPeer,
    body: Apply,
    wanted: Wanted,
    reader: UpdateReader,
    doubts: Iterable[Problem] = (),
) -> Plan:
    """Return the plan of an apply. Raise an error if it needs `confirm`, or changes something despite `only_new`.

    `doubts` has what the caller has found to need `confirm`.
    """
    state, given, unconfirmed = context.writer.log.state, wanted.entities, list(doubts)
    listed = tuple(each for each in given.instruments if each.symbol not in state.delisted)
    wanted = replace(wanted, entities=replace(given, instruments=listed))
    if body.prune:
        wanted = await _prune(context, peer, wanted)
    if not body.confirm:
        unconfirmed += reader.loosened + reader.loosened_by_value
        unconfirmed += find_revived(state, wanted.entities)
        unconfirmed += await find_rewordings(state, context.queries, peer, listed)
    unconfirmed += await _check_names(context, wanted.entities, body.only_new, body.confirm)
    if body.merge and not body.confirm:
        unconfirmed += find_replaced_passwords(state, wanted)
    if not body.confirm and not body.allow_overdraft:
        unconfirmed += await find_lines_in_use(context, peer, reader.dropped_lines)
    plan = await _plan_confirmed(context, _plan(context, peer, wanted, body.why), unconfirmed, body.confirm)
    if body.only_new and (alterations := list(find_alterations(plan))):
        raise InvalidKeysError(alterations)
    notes = [f"instrument[{it.symbol}] stays delisted" for it in given.instruments if it.symbol in state.delisted]
    notes += _explain_unpruned(list_absent(state, given), plan) if body.prune else []
    plan.notes = notes + plan.notes + reader.notes
    return plan


async def describe_apply(
    context: Context, plan: Plan, location: str, is_dry_run: bool, is_matched: bool = True
) -> Result:
    """Return the response to an apply. `is_matched` says that the venue has all that was given.

    Close the peer first. A dry run replays the books, and other changes and cancels wait for the peer's streams.
    """
    counts = await _count_resting(context, plan) if is_dry_run else {}
    notes = [f"instrument[{it}]: cancels {counts.get(it, 'its resting orders')}" for it, _, _ in plan.interruptions]
    notes += plan.notes
    if is_dry_run:
        notes.append("dry run: nothing was changed")
    elif location:
        notes.append(f"published: {location}")
    changes = [*map(str, plan.changes)]
    unchanged = "nothing to change: the venue already matches" if is_matched else "nothing to change"
    return Result("\n".join([*(changes or [unchanged]), *notes]), changes)


async def _find_hashes(context: Context, passwords: Mapping[str, object]) -> dict[str, str]:
    """Return the hash of each password, by session.

    A password that the session has had before gets its earlier hash again, so that applying it changes nothing.
    """
    state = await context.read_state()
    hashes = {}
    for comp_id, password in passwords.items():
        text = _check_password(context, password, f"session[{comp_id}].password")
        for earlier in reversed(state.password_hashes.get(comp_id, [])):
            if await context.run_hash(verify_password, earlier, text.encode()):
                hashes[comp_id] = earlier
                break
        else:
            hashes[comp_id] = await context.run_hash(hashed_password, text)
    return hashes


async def _count_resting(context: Context, plan: Plan) -> dict[str, str]:
    """Return `1 resting order` or the like for each instrument that a plan interrupts. This replays their books."""
    if not plan.interruptions:
        return {}
    async with context.connect() as peer:
        ends = {name: await peer.partition_end(name) for name in {each.partition for each in plan.interruptions}}
    counts = await context.queries.run(CountOrders(ends))
    return {symbol: f"{count} resting order{'' if count == 1 else 's'}" for symbol, count in counts.items()}


async def _prune(context: Context, peer: OperatorPeer, wanted: Wanted) -> Wanted:
    state, given = context.writer.log.state, wanted.entities
    symbols, comp_ids = {it.symbol for it in given.instruments}, {it.comp_id for it in given.sessions}
    absent = {symbol: it.instrument.partition for symbol, it in state.instruments.items() if symbol not in symbols}
    halted = await lock_halts(peer, set(absent.values()))
    return replace(
        wanted,
        delisted=tuple(
            symbol for symbol in absent if symbol in halted and not state.last_settings[symbol].cash_settled
        ),
        removed_sessions=tuple(name for name in state.sessions if name not in comp_ids and not find_token_name(name)),
    )


def _explain_unpruned(absent: Iterable[str], plan: Plan) -> list[str]:
    pruned = {change.key for change in plan.changes}
    only_halted = "only a halted one is delisted, and a contract must be settled"
    return [
        f"{key} stays: {only_halted if key.startswith('instrument') else 'it cannot be removed'}"
        for key in absent
        if key not in pruned
    ]


def _route_upsert(path: str, handler: Callable[..., Any], role: TokenRole, model: type[Table], *more: str) -> Route:
    """Return the route of a PUT. Its body has the keys of `model` that are not in the path, and options like `why`."""
    fields: list[Any] = [
        (each.name, each.type) if each.required else (each.name, each.type, list_keys(model)[each.name].default)
        for each in msgspec.structs.fields(model)
        if f"{{{each.name}}}" not in path
    ]
    fields += [("why", str, ""), ("confirm", bool, False), *((name, str | None, None) for name in more)]
    fields += [("allow_overdraft", bool, False)] if model is Participant else []
    body = msgspec.defstruct(f"Put{model.__name__}", fields, kw_only=True)
    return Route("PUT", path, handler, role, table=body, for_onboarding=model in (Participant, Token))


def _route_patch(path: str, handler: Callable[..., Any], role: TokenRole, model: type[Table], *more: str) -> Route:
    """Return the route of a PATCH. Each key of its body is optional, and a null resets one that has a default."""
    fields: list[Any] = []
    for name, key in list_keys(model).items():
        entries = dict[str, str | int | None] if key.is_map or key.nested else key.annotation
        if f"{{{name}}}" not in path:
            fields.append((name, (entries if key.default is msgspec.NODEFAULT else entries | None) | UnsetType, UNSET))
    fields += [("why", str, ""), *((name, str | UnsetType, UNSET) for name in more)]
    fields += [("allow_overdraft", bool, False)] if model is Participant else []
    fields += [("confirm", bool, False)] if model in (Instrument, Session) else []
    return Route("PATCH", path, handler, role, table=msgspec.defstruct(f"Patch{model.__name__}", fields, kw_only=True))


ENTITY_ROUTES = (
    _route_upsert(f"{PREFIX}/instruments/{{symbol}}", put_instrument, "market_operator", Instrument),
    _route_upsert(f"{PREFIX}/participants/{{name}}", put_participant, "administrator", Participant),
    _route_upsert(f"{PREFIX}/accounts/{{name}}", put_account, "administrator", Account),
    _route_upsert(f"{PREFIX}/sessions/{{comp_id}}", put_session, "administrator", Session, "password"),
    _route_upsert(f"{PREFIX}/tokens/{{name}}", put_token, "administrator", Token),
    _route_patch(f"{PREFIX}/instruments/{{symbol}}", patch_instrument, "administrator", Instrument),
    _route_patch(f"{PREFIX}/participants/{{name}}", patch_participant, "administrator", Participant),
    _route_patch(f"{PREFIX}/sessions/{{comp_id}}", patch_session, "administrator", Session, "password"),
    Route("POST", f"{PREFIX}/instruments/{{symbol}}/delist", delist_instrument, "administrator"),
    Route("POST", f"{PREFIX}/sessions/{{comp_id}}/password", change_password, "administrator"),
    Route("POST", f"{PREFIX}/sessions/{{comp_id}}/remove", remove_session, "administrator"),
    Route("POST", f"{PREFIX}/sessions/{{comp_id}}/disable", disable_session, "market_operator", in_safe_mode=True),
    Route("POST", f"{PREFIX}/sessions/{{comp_id}}/enable", enable_session, "administrator"),
    Route(
        "POST",
        f"{PREFIX}/tokens/{{name}}/revoke",
        revoke_token,
        "administrator",
        in_safe_mode=True,
        for_onboarding=True,
    ),
    Route("POST", f"{PREFIX}/member-tokens", add_member_tokens, "administrator"),
    Route("POST", f"{PREFIX}/leaderboard", set_leaderboard, "administrator"),
    Route("POST", f"{PREFIX}/apply", apply_entities, "administrator"),
)
