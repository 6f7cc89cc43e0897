"""The routes of the operator API that change entities. Docstrings appear in the OpenAPI document."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any, TypeVar

import msgspec

from ordinal.admin.attribution import encode_checked
from ordinal.admin.context import (
    ByCompId,
    ByName,
    BySymbol,
    Context,
    find_partition,
    find_session,
    wait_for_gateways,
    wait_for_tokens,
)
from ordinal.admin.halts import lock_halts, replay_sequenced
from ordinal.admin.operator_peer import OperatorPeer
from ordinal.admin.overdrafts import check_settlement, guard_overdrafts
from ordinal.admin.plan import Plan, Wanted, list_absent
from ordinal.admin.writer import WILL_COMPLETE
from ordinal.client.admin_messages import (
    PREFIX,
    AddMemberTokens,
    Apply,
    Command,
    Keys,
    MemberTokens,
    Result,
    SetLeaderboard,
    SetPassword,
    Settle,
    TokenResult,
)
from ordinal.config.demo_credentials import check_demo_credentials, find_guarded_host
from ordinal.config.entity_checks import Entities, list_names
from ordinal.errors import CheckFailedError, CommandError, UnknownNameError
from ordinal.exchange.records.partitions import COMMAND
from ordinal.exchange.records.tables import (
    LISTED_PROBLEMS,
    InvalidKeysError,
    Problem,
    Table,
    format_value,
    list_keys,
    not_allowed,
    read_table,
)
from ordinal.exchange.records.trading.entities import (
    Account,
    Asset,
    Calendar,
    Instrument,
    Participant,
    Session,
    Token,
    TokenRole,
    find_token_name,
)
from ordinal.exchange.records.trading.reference_data import RefdataRecord, SessionDisabled, SessionRemoved, SessionSet
from ordinal.exchange.reference.venue_state import VenueState
from ordinal.exchange.telemetry.reasons import reason_of
from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.http.routes import Route
from ordinal.gateway.http.schemas import Request
from ordinal.gateway.http.tokens import DEMO, generate_token, hash_token
from ordinal.gateway.sessions.credentials import find_hash_problem, hashed_password, verify_password

_Table = TypeVar("_Table", bound=Table)
_MAX_PASSWORD_LENGTH = 1024


class _PutInstrument(BySymbol, frozen=True):
    only_new: bool = False


class _PutNamed(ByName, frozen=True):
    only_new: bool = False


class _PutSession(ByCompId, frozen=True):
    only_new: bool = False


@asynccontextmanager
async def _claim(context: Context) -> AsyncIterator[OperatorPeer]:
    """Become the venue's writer, and complete the plan of any earlier one."""
    async with context.changing, context.connect() as peer:
        await _claim_log(context, peer)
        await context.writer.reconcile(peer)
        yield peer


async def _claim_log(context: Context, peer: OperatorPeer) -> VenueState:
    """Become the writer of the plan log. Reject a request whose token was revoked while it waited."""
    state = await context.writer.claim(peer)
    context.authorize()
    kind, _, name = context.who.partition(":")
    if kind == "token" and name not in state.tokens:  # this process's tokens can be behind the log
        raise ApiError("unauthorized", f"token {name} was revoked; nothing was changed")
    return state


async def _publish(context: Context, peer: OperatorPeer, records: Sequence[RefdataRecord]) -> str:
    """Commit and publish records, wait until the gateways have applied them, and name each partition's last one."""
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
                and {entry.comp_id for entry in sessions if entry.purpose in status.purposes}
                <= {session.name for session in status.sessions}
            ),
        )
    return location


async def _change(context: Context, peer: OperatorPeer, wanted: Wanted, why: str, outcome: str) -> Result:
    plan = await context.writer.plan_with_halts(peer, wanted, context.who, why)
    location = await _publish(context, peer, plan.records)
    return Result(f"{outcome}: {location}" if plan.records else "nothing to change", [*map(str, plan.changes)])


def _read_entity(model: type[_Table], key: str, name: str, body: Keys) -> tuple[_Table, str]:
    """Return the entity of a body whose `key` is `name` in the path, and its `why`. Raises InvalidKeysError."""
    values, problems = {key: name} | body, []
    why = values.pop("why", "")
    if not isinstance(why, str):
        problems.append(not_allowed("why", why, "text"))
    if values[key] != name:
        problems.append(not_allowed(key, values[key], f"{format_value(name)} as in the path, or no such key"))
    entities = _read_tables(model, key, [values | {key: name}], problems)
    if problems:
        raise InvalidKeysError(problems)
    return entities[0], why


def _read_tables(model: type[_Table], key: str, tables: Iterable[Keys], problems: list[Problem]) -> tuple[_Table, ...]:
    """Return the valid tables, which are named by their `key`, and add the problems of the others."""
    entities = []
    for number, values in enumerate(tables, 1):
        if len(problems) > LISTED_PROBLEMS:
            break
        try:
            entities.append(read_table(model, values))
        except InvalidKeysError as error:
            table = f"{model.__name__.lower()}[{str(values.get(key, number))[:64]}]"
            problems += (Problem(f"{table}.{each.key}", each.message) for each in error.problems)
    return tuple(entities)


def _describe_upsert(table: str, name: str, exists: bool, only_new: bool) -> str:
    """Return what an upsert does. Raise InvalidKeysError if it may only add, and the entity exists."""
    if exists and only_new:
        remedy = f"choose a new name, or change it with {'a PUT' if table == 'token' else '`ordinal apply`'}"
        raise InvalidKeysError([Problem(f"{table}[{name}]", f"already exists; {remedy}", is_conflict=True)])
    return f"{name} changed" if exists else f"{name} added"


async def put_instrument(context: Context, parameters: _PutInstrument, body: Keys) -> Result:
    """List an instrument, or replace its settings.

    A new tick, lot or partition needs a halt, and cancels the orders. A delisted instrument is listed again, halted.
    """
    instrument, why = _read_entity(Instrument, "symbol", parameters.symbol, body)
    async with _claim(context) as peer:
        symbol, state = instrument.symbol, context.writer.log.state
        outcome = _describe_upsert("instrument", symbol, symbol in state.instruments, parameters.only_new)
        if symbol in state.delisted:
            outcome = f"{symbol} listed again, halted"
        return await _change(context, peer, Wanted(Entities(instruments=(instrument,))), why, outcome)


async def put_participant(context: Context, parameters: _PutNamed, body: Keys) -> Result:
    """Add a participant, or replace its limits, fees and credit settings."""
    participant, why = _read_entity(Participant, "name", parameters.name, body)
    async with _claim(context) as peer:
        exists = participant.name in context.writer.log.state.participants
        outcome = _describe_upsert("participant", participant.name, exists, parameters.only_new)
        return await _change(context, peer, Wanted(Entities(participants=(participant,))), why, outcome)


def _select_participants(state: VenueState, names: Sequence[str]) -> list[Participant]:
    """Return the named participants, or all if there are no names. Raises UnknownNameError."""
    for name in names:
        if name not in state.participants:
            raise UnknownNameError(f"no participant {name}; allowed: {list_names(state.participants)}")
    return [state.participants[name].participant for name in dict.fromkeys(names or state.participants)]


async def set_leaderboard(context: Context, parameters: Request, body: SetLeaderboard) -> Result:
    """Set the key `leaderboard` of the named participants, or of all. Any client can read a public member's PnL."""
    async with _claim(context) as peer:
        selected = _select_participants(context.writer.log.state, body.participants)
        changed = tuple(msgspec.structs.replace(each, leaderboard=body.public) for each in selected)
        outcome = f"{'shown on' if body.public else 'hidden from'} the leaderboard"
        return await _change(context, peer, Wanted(Entities(participants=changed)), body.why, outcome)


async def put_account(context: Context, parameters: _PutNamed, body: Keys) -> Result:
    """Register a value of Account(1) for a participant."""
    account, why = _read_entity(Account, "name", parameters.name, body)
    async with _claim(context) as peer:
        exists = account.name in context.writer.log.state.accounts
        outcome = _describe_upsert("account", account.name, exists, parameters.only_new)
        return await _change(context, peer, Wanted(Entities(accounts=(account,))), why, outcome)


async def put_session(context: Context, parameters: _PutSession, body: Keys) -> Result:
    """Add a FIX session, or replace its settings. A new session needs a `password`, and another one keeps its own."""
    password = body.pop("password", None)
    session, why = _read_entity(Session, "comp_id", parameters.comp_id, body)
    hashes = {} if password is None else {session.comp_id: await _hash_password(context, password)}
    async with _claim(context) as peer:
        record = context.writer.log.state.sessions.get(session.comp_id)
        outcome = _describe_upsert("session", session.comp_id, record is not None, parameters.only_new)
        if password is not None and record is not None:
            is_unchanged = await asyncio.to_thread(verify_password, record.password_hash, password.encode())
            hashes = {} if is_unchanged else hashes
        return await _change(context, peer, Wanted(Entities(sessions=(session,)), hashes), why, outcome)


async def _hash_password(context: Context, password: object) -> str:
    return await asyncio.to_thread(hashed_password, _check_password(context, password, "password"))


def _check_password(context: Context, password: object, key: str) -> str:
    if not isinstance(password, str) or not 0 < len(password) <= _MAX_PASSWORD_LENGTH or "\x01" in password:
        allowed = f"text of 1 to {_MAX_PASSWORD_LENGTH} characters, without the FIX delimiter"
        raise InvalidKeysError([Problem(key, f"not allowed; allowed: {allowed}")])
    if password == DEMO and (host := find_guarded_host(context.venue)) is not None:
        raise InvalidKeysError([Problem(key, f"the published demo password is not allowed on {host}")])
    return password


async def change_password(context: Context, parameters: ByCompId, body: SetPassword) -> Result:
    """Change a FIX session's password from its next Logon. This also replaces one that the member has set."""
    comp_id, password_hash = parameters.comp_id, await _hash_password(context, body.password)
    async with _claim(context) as peer:
        session = find_session(context.writer.log.state, comp_id)
        wanted = Wanted(Entities(sessions=(session,)), {comp_id: password_hash})
        return await _change(context, peer, wanted, body.why, f"{comp_id} password changed")


async def delist_instrument(context: Context, parameters: BySymbol, body: Command) -> Result:
    """Delist a halted instrument, and cancel its orders."""
    symbol = parameters.symbol
    async with _claim(context) as peer:
        find_partition(context.writer.log.state, symbol)
        return await _change(context, peer, Wanted(delisted=(symbol,)), body.why, f"{symbol} delisted")


async def settle_instrument(context: Context, parameters: BySymbol, body: Settle) -> Result:
    """Cancel the orders of a cash-settled instrument, convert its positions to cash at `price`, and delist it for good.

    The ledger converts the positions shortly after the response. Repeating the request changes nothing, unless it
    has `again`.
    """
    symbol = parameters.symbol
    async with guard_overdrafts(context, body.allow_overdraft), _claim(context) as peer:
        if symbol not in context.writer.log.state.delisted:
            find_partition(context.writer.log.state, symbol)
        wanted = Wanted(settled={symbol: body.price}, settles_again=body.again)
        plan = await context.writer.plan_with_halts(peer, wanted, context.who, body.why)
        if plan.records and not body.allow_overdraft:
            await check_settlement(context, peer, symbol, body.price)
        return await _change(context, peer, wanted, body.why, f"{symbol} settled at {body.price}")


async def remove_session(context: Context, parameters: ByCompId, body: Command) -> Result:
    """Remove a FIX session, and log its client out. Its orders stay in the book."""
    comp_id = parameters.comp_id
    async with _claim(context) as peer:
        find_session(context.writer.log.state, comp_id)
        return await _change(context, peer, Wanted(removed_sessions=(comp_id,)), body.why, f"{comp_id} removed")


async def disable_session(context: Context, parameters: ByCompId, body: Command) -> Result:
    """Log a FIX session out, and reject its Logons until it is enabled."""
    return await _set_disabled(context, SessionDisabled(parameters.comp_id, True, context.who, body.why))


async def enable_session(context: Context, parameters: ByCompId, body: Command) -> Result:
    """Allow a disabled FIX session to log on again."""
    return await _set_disabled(context, SessionDisabled(parameters.comp_id, False, context.who, body.why))


async def _set_disabled(context: Context, record: SessionDisabled) -> Result:
    encode_checked(record)
    key, outcome = f"session[{record.session}]", "disabled" if record.disabled else "enabled"
    async with _claim(context) as peer:
        find_session(context.writer.log.state, record.session)
        if (record.session in context.writer.log.state.disabled) == record.disabled:
            raise InvalidKeysError([Problem(key, f"is already {outcome}", is_conflict=True)])
        return Result(f"{record.session} {outcome}: {await _publish(context, peer, [record])}", [f"{key} {outcome}"])


async def _publish_token_sessions(context: Context, plan: Plan) -> str:
    """Publish any sessions of a committed plan. Return a warning if that fails, as `wait_for_tokens` does."""
    if any(isinstance(record, SessionSet | SessionRemoved) for record in plan.records):
        try:
            async with _claim(context) as peer:
                await _publish(context, peer, ())
        except (ApiError, CommandError, ConnectionError, TimeoutError) as error:
            return f", but its FIX sessions are not up to date yet: {reason_of(error)}"
    return ""


async def put_token(context: Context, parameters: _PutNamed, body: Keys) -> TokenResult:
    """Create a token and return its secret, or change the role of an operator's token."""
    token, why = _read_entity(Token, "name", parameters.name, body)
    async with context.connect(COMMAND) as peer:
        exists = token.name in (await _claim_log(context, peer)).tokens
        outcome = _describe_upsert("token", token.name, exists, parameters.only_new)
        secret = None if exists else generate_token()
        wanted = Wanted(Entities(tokens=(token,)), token_hashes={token.name: hash_token(secret)} if secret else {})
        plan = await context.writer.plan(wanted, context.who, why)
        await context.writer.commit(peer, plan.records)
        warning = await wait_for_tokens(peer, context.writer.log.end)
    warning = warning or await _publish_token_sessions(context, plan)
    return TokenResult(
        f"token {outcome}{warning}" if plan.records else "nothing to change", [*map(str, plan.changes)], secret
    )


async def add_member_tokens(context: Context, parameters: Request, body: AddMemberTokens) -> MemberTokens:
    """Create a trader's token for each participant that has none, under its name, and return the secrets."""
    async with context.connect(COMMAND) as peer:
        state = await _claim_log(context, peer)
        equipped = {record.token.participant for record in state.tokens.values() if record.token.role == "trader"}
        names = [each.name for each in _select_participants(state, body.participants) if each.name not in equipped]
        if taken := [name for name in names if name in state.tokens]:
            remedy = "create that member's token under another name first"
            raise InvalidKeysError([Problem(f"token[{it}]", f"already exists; {remedy}", True) for it in taken])
        secrets = {name: generate_token() for name in names}
        tokens = tuple(Token(name=name, role="trader", participant=name) for name in names)
        wanted = Wanted(Entities(tokens=tokens), token_hashes={name: hash_token(it) for name, it in secrets.items()})
        plan = await context.writer.plan(wanted, context.who, body.why)
        await context.writer.commit(peer, plan.records)
        warning = await wait_for_tokens(peer, context.writer.log.end)
    warning = warning or await _publish_token_sessions(context, plan)
    return MemberTokens(f"tokens added: {len(secrets)}{warning}", [*map(str, plan.changes)], secrets)


async def revoke_token(context: Context, parameters: ByName, body: Command) -> Result:
    """Revoke a token. Every API rejects its next request. A member token's WebSockets close, and its orders stay."""
    async with context.connect(COMMAND) as peer:  # without `changing`, so that it overtakes the token's own requests
        tokens = (await _claim_log(context, peer)).tokens
        if parameters.name not in tokens:
            raise UnknownNameError(f"no token {parameters.name}; allowed: {list_names(tokens)}")
        plan = await context.writer.plan(Wanted(revoked_tokens=(parameters.name,)), context.who, body.why)
        await context.writer.commit(peer, plan.records)
        warning = await wait_for_tokens(peer, context.writer.log.end)
    warning = warning or await _publish_token_sessions(context, plan)
    return Result(f"token {parameters.name} revoked{warning}", [*map(str, plan.changes)])


async def apply_entities(context: Context, parameters: Request, body: Apply) -> Result:
    """Add and change many entities: all of them or none.

    A delisted instrument stays delisted. `prune` removes the sessions and delists the halted instruments that are not
    given. `dry_run` only validates and describes the changes.
    """
    passwords = {str(table.get("comp_id")): table.pop("password") for table in body.session if "password" in table}
    wanted = _read_wanted(body)
    if passwords:
        wanted = replace(wanted, password_hashes=body.password_hashes | await _find_hashes(context, passwords))
    if find_guarded_host(context.venue) is not None:
        await asyncio.to_thread(check_demo_credentials, replace(context.venue, password_hashes=body.password_hashes))
    async with _claim(context) as peer:
        state, given = context.writer.log.state, wanted.entities
        notes = [f"instrument[{it.symbol}] stays delisted" for it in given.instruments if it.symbol in state.delisted]
        listed = tuple(each for each in given.instruments if each.symbol not in state.delisted)
        wanted = replace(wanted, entities=replace(given, instruments=listed))
        if body.prune:
            wanted = await _prune(context, peer, wanted)
        plan = await context.writer.plan_with_halts(peer, wanted, context.who, body.why)
        counts = await _count_resting(peer, plan) if body.dry_run else {}
        notes += (
            f"instrument[{symbol}]: cancels {counts.get(symbol, 'its resting orders')}"
            for symbol, _, _ in plan.interruptions
        )
        if body.prune:
            notes += _explain_unpruned(list_absent(state, given), plan)
        if body.dry_run:
            notes.append("dry run: nothing was changed")
        elif location := await _publish(context, peer, plan.records):
            notes.append(f"published: {location}")
    changes = [*map(str, plan.changes)]
    return Result("\n".join([*(changes or ["nothing to change: the venue already matches"]), *notes]), changes)


async def _find_hashes(context: Context, passwords: Mapping[str, object]) -> dict[str, str]:
    """Hash passwords by session. One that its session has had gets the same hash again, and so changes nothing."""
    async with context.connect(COMMAND) as peer:
        state = await context.writer.log.update(peer)
    hashes = {}
    for comp_id, password in passwords.items():
        text = _check_password(context, password, f"session[{comp_id}].password")
        for earlier in reversed(state.password_hashes.get(comp_id, [])):
            if await asyncio.to_thread(verify_password, earlier, text.encode()):
                hashes[comp_id] = earlier
                break
        else:
            hashes[comp_id] = await asyncio.to_thread(hashed_password, text)
    return hashes


async def _count_resting(peer: OperatorPeer, plan: Plan) -> dict[str, str]:
    """Return `1 resting order` or the like for each instrument that a plan interrupts. This replays their books."""
    counts = {}
    for partition in {interruption.partition for interruption in plan.interruptions}:
        matcher = await replay_sequenced(peer, partition)
        for symbol in (each.symbol for each in plan.interruptions if each.partition == partition):
            count = sum(1 for _ in matcher.instruments[symbol].orders())
            counts[symbol] = f"{count} resting order{'' if count == 1 else 's'}"
    return counts


def _read_wanted(body: Apply) -> Wanted:
    problems = [
        Problem(f"passwords.{name}", problem)
        for name, text in body.password_hashes.items()
        if (problem := find_hash_problem(text))
    ]
    calendar = None
    try:
        calendar = None if body.calendar is None else read_table(Calendar, body.calendar)
    except InvalidKeysError as error:  # the config file has these keys in [venue] and [schedule]
        for key, message, _ in error.problems:
            problems.append(Problem(key if key.startswith("schedule") else f"venue.{key}", message))
    entities = Entities(
        instruments=_read_tables(Instrument, "symbol", body.instrument, problems),
        participants=_read_tables(Participant, "name", body.participant, problems),
        accounts=_read_tables(Account, "name", body.account, problems),
        sessions=_read_tables(Session, "comp_id", body.session, problems),
        assets=_read_tables(Asset, "name", body.asset, problems),
        calendar=calendar,
    )
    if problems:
        raise InvalidKeysError(problems)
    return Wanted(entities, body.password_hashes)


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
    """Return the route of a PUT, whose body has the keys of `model` that are not in the path, `why`, and `more`."""
    fields: list[Any] = [
        (each.name, each.type) if each.required else (each.name, each.type, list_keys(model)[each.name].default)
        for each in msgspec.structs.fields(model)
        if f"{{{each.name}}}" not in path
    ]
    fields += [("why", str, ""), *((name, str | None, None) for name in more)]
    body = msgspec.defstruct(f"Put{model.__name__}", fields, kw_only=True)
    return Route("PUT", path, handler, role, table=body)


_PRICE = {"price`": 'allowed: decimal text such as "0.5", without a sign, up to 9 digits and 9 decimal places'}

ENTITY_ROUTES = (
    _route_upsert(f"{PREFIX}/instruments/{{symbol}}", put_instrument, "market_operator", Instrument),
    _route_upsert(f"{PREFIX}/participants/{{name}}", put_participant, "administrator", Participant),
    _route_upsert(f"{PREFIX}/accounts/{{name}}", put_account, "administrator", Account),
    _route_upsert(f"{PREFIX}/sessions/{{comp_id}}", put_session, "administrator", Session, "password"),
    _route_upsert(f"{PREFIX}/tokens/{{name}}", put_token, "administrator", Token),
    Route("POST", f"{PREFIX}/instruments/{{symbol}}/delist", delist_instrument, "market_operator"),
    Route("POST", f"{PREFIX}/instruments/{{symbol}}/settle", settle_instrument, "market_operator", remedies=_PRICE),
    Route("POST", f"{PREFIX}/sessions/{{comp_id}}/password", change_password, "administrator"),
    Route("POST", f"{PREFIX}/sessions/{{comp_id}}/remove", remove_session, "administrator"),
    Route("POST", f"{PREFIX}/sessions/{{comp_id}}/disable", disable_session, "market_operator"),
    Route("POST", f"{PREFIX}/sessions/{{comp_id}}/enable", enable_session, "market_operator"),
    Route("POST", f"{PREFIX}/tokens/{{name}}/revoke", revoke_token, "administrator"),
    Route("POST", f"{PREFIX}/member-tokens", add_member_tokens, "administrator"),
    Route("POST", f"{PREFIX}/leaderboard", set_leaderboard, "administrator"),
    Route("POST", f"{PREFIX}/apply", apply_entities, "administrator"),
)
