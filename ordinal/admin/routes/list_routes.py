"""The routes of the operator API that only read. Docstrings appear in the OpenAPI document."""

from copy import copy
from typing import Annotated

from msgspec import Meta
from msgspec.structs import asdict

from exchange.record_text import time_text
from exchange.records.partitions import COMMAND, SESSION
from exchange.records.trading import plans
from exchange.records.trading.entities import NO_INSTRUMENT_DEFAULTS, Token
from exchange.runtime.tasks import limit_time
from gateway.sessions.journal_reader import read_numbers
from ordinal.admin.context import (
    ByCompId,
    ByName,
    BySymbol,
    Context,
    find_instrument,
    find_participant,
    find_partition,
    find_session,
)
from ordinal.admin.operator_peer import TIMEOUT_S
from ordinal.admin.plans.token_authors import TokenHistory
from ordinal.admin.queries.replays import ListCommands, ListOrders
from ordinal.admin.routes.cleared_trades import list_cleared_trades
from ordinal.api.admin_messages import (
    PREFIX,
    InstrumentEntry,
    InstrumentList,
    OpenOrders,
    ParticipantEntry,
    Participants,
    PastCommands,
    SessionEntry,
    Sessions,
    SessionSettings,
    TokenEntry,
    Tokens,
    VenueEntities,
)
from ordinal.api.schemas import Request
from ordinal.config.entity_checks import Entities
from ordinal.http.routes import Route
from ordinal.http.search import Search


class _OrdersQuery(Request, frozen=True):
    participant: str = ""
    symbol: str = ""
    limit: Annotated[int, Meta(ge=1, le=10_000)] = 1_000
    after: Annotated[
        str, Meta(max_length=128, description="List by `order_id` as text, after this one. Start with `0`.")
    ] = ""


class _CommandsQuery(Request, frozen=True):
    limit: Annotated[int, Meta(ge=1, le=10_000)] = 100


async def dump_config(context: Context, parameters: Request) -> VenueEntities:
    """Return the venue's entities, without passwords and tokens. Applying them changes nothing."""
    state = await context.read_state()
    held = Entities.of(state)
    defaults = None if state.instrument_defaults == NO_INSTRUMENT_DEFAULTS else state.instrument_defaults
    return VenueEntities(
        instrument=held.instruments,
        participant=held.participants,
        account=held.accounts,
        session=held.sessions,
        asset=held.assets,
        calendar=state.calendar.calendar,
        instrument_defaults=defaults,
    )


async def list_instrument_settings(context: Context, parameters: Search) -> InstrumentList:
    """List the instruments. `search` matches a symbol or a name."""
    state = await context.read_state()
    instruments = (record.instrument for record in state.instruments.values())
    page, total = parameters.select(instruments, lambda it: (it.symbol, it.name or ""))
    entries = [InstrumentEntry(**asdict(it)) for it in page]
    return InstrumentList(entries, [*state.delisted], total)


async def list_participants(context: Context, parameters: Search) -> Participants:
    """List the participants. `search` matches a name or a display name."""
    participants = (record.participant for record in (await context.read_state()).participants.values())
    page, total = parameters.select(participants, lambda it: (it.name, it.display_name or ""))
    return Participants([ParticipantEntry(**asdict(it)) for it in page], total)


async def get_instrument_settings(context: Context, parameters: BySymbol) -> InstrumentEntry:
    """Return all settings of a listed instrument, as a PUT takes them."""
    return InstrumentEntry(**asdict(find_instrument(await context.read_state(), parameters.symbol)))


async def get_participant(context: Context, parameters: ByName) -> ParticipantEntry:
    """Return all settings of a participant, as a PUT takes them."""
    return ParticipantEntry(**asdict(find_participant(await context.read_state(), parameters.name)))


async def get_session(context: Context, parameters: ByCompId) -> SessionSettings:
    """Return all settings of a FIX session, as a PUT takes them."""
    return SessionSettings(**asdict(find_session(await context.read_state(), parameters.comp_id)))


async def list_tokens(context: Context, parameters: Request) -> Tokens:
    """List the tokens that are not revoked, with their authors and without their secrets."""
    await context.read_state()
    log = context.writer.log
    # Copies, because other requests may change tokens while the times are read.
    listed = [(record.token, copy(log.token_authors.valid[name])) for name, record in log.state.tokens.items()]
    if undated := log.token_authors.list_undated():
        async with context.connect(COMMAND) as peer:
            times = await peer.read_times(COMMAND, plans.STREAM, {edit.position for edit in undated})
        for edit in undated:
            edit.time = times[edit.position]
    tokens = [_present_token(token, history) for token, history in listed]
    return Tokens(tokens, [token.name for token in tokens if token.shared_references])


def _present_token(token: Token, history: TokenHistory) -> TokenEntry:
    values = asdict(token)
    for verb, edit in (("created", history.creation), ("changed", history.change)):
        if edit is not None and edit.time is not None:
            values |= {f"{verb}_by": edit.who, f"{verb}_at": time_text(edit.time)}
    return TokenEntry(**values)


async def list_stored_sessions(context: Context, parameters: Search) -> Sessions:
    """List the FIX sessions with their stored sequence numbers. Those of a busy session can be slightly behind."""
    entries = []
    async with context.connect() as peer:
        state, client = await context.writer.log.update(peer), peer.client(SESSION)
        ends = await peer.stream_ends(SESSION)
        page, total = parameters.select(state.sessions.items(), lambda it: (it[0], it[1].session.participant))
        for name, record in page:
            async with limit_time(TIMEOUT_S):
                next_in, next_out = await read_numbers(client, record.session, ends.get(name, 0))
            values = asdict(record.session)
            entry = SessionEntry(**values, disabled=name in state.disabled, next_in=next_in, next_out=next_out)
            entries.append(entry)
    return Sessions(entries, total)


async def list_open_orders(context: Context, parameters: _OrdersQuery) -> OpenOrders:
    """List the open orders. This replays the books from their latest checkpoints, so do not poll it."""
    symbol, participant = parameters.symbol, parameters.participant
    async with context.connect() as peer:
        state = await context.writer.log.update(peer)
        if participant:
            find_participant(state, participant)
        partitions = [find_partition(state, symbol)] if symbol else context.venue.symbol_partitions
        ends = {partition: await peer.partition_end(partition) for partition in partitions}
    return await context.queries.run(ListOrders(ends, symbol, participant, parameters.limit, parameters.after))


async def list_commands(context: Context, parameters: _CommandsQuery) -> PastCommands:
    """List the latest commands and changes of entities, with their authors. A kill switch appears per partition."""
    return await context.queries.run(ListCommands(parameters.limit))


LIST_ROUTES = (
    Route("GET", f"{PREFIX}/config", dump_config, "viewer"),
    Route("GET", f"{PREFIX}/instruments", list_instrument_settings, "viewer"),
    Route("GET", f"{PREFIX}/participants", list_participants, "viewer"),
    Route("GET", f"{PREFIX}/sessions", list_stored_sessions, "viewer"),
    Route("GET", f"{PREFIX}/instruments/{{symbol}}", get_instrument_settings, "viewer"),
    Route("GET", f"{PREFIX}/participants/{{name}}", get_participant, "viewer"),
    Route("GET", f"{PREFIX}/sessions/{{comp_id}}", get_session, "viewer"),
    Route("GET", f"{PREFIX}/orders", list_open_orders, "viewer"),
    Route("GET", f"{PREFIX}/trades", list_cleared_trades, "viewer"),
    Route("GET", f"{PREFIX}/commands", list_commands, "viewer"),
    Route("GET", f"{PREFIX}/tokens", list_tokens, "administrator"),
)
