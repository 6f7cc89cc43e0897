"""The routes of the operator API that only read. Docstrings appear in the OpenAPI document."""

import asyncio
from collections.abc import Iterator
from typing import Annotated

from msgspec import Meta
from msgspec.structs import asdict, replace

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
from ordinal.admin.halts import replay_sequenced
from ordinal.admin.operator_peer import TIMEOUT_S
from ordinal.client.admin_messages import (
    PREFIX,
    InstrumentEntry,
    InstrumentList,
    OpenOrder,
    OpenOrders,
    ParticipantEntry,
    Participants,
    PastCommand,
    PastCommands,
    SessionEntry,
    Sessions,
    SessionSettings,
    Tokens,
    VenueEntities,
)
from ordinal.config.entity_checks import Entities
from ordinal.exchange.matching.order_book import Order
from ordinal.exchange.record_text import describe_payload, price_text, printable, quantity_text, time_text
from ordinal.exchange.records.partitions import COMMAND, SESSION
from ordinal.exchange.records.platform import decoder_commands, epochs, venue_time
from ordinal.exchange.records.positions import Record
from ordinal.exchange.records.trading import plans
from ordinal.exchange.records.trading.entities import Units
from ordinal.exchange.records.trading.ids import format_order_id
from ordinal.exchange.records.trading.operator_commands import is_command_stream
from ordinal.exchange.reference.venue_state import VenueState
from ordinal.exchange.streams.api import History
from ordinal.exchange.streams.search import read_last
from ordinal.gateway.http.routes import Route
from ordinal.gateway.http.schemas import Request
from ordinal.gateway.http.search import Search
from ordinal.gateway.sessions.journal_reader import read_numbers
from ordinal.history.venue_log import read_log

_VENUE_STREAMS = (decoder_commands.STREAM, epochs.DAMAGE_STREAM, venue_time.STREAM)
"""The streams of the command partition that hold commands, besides the plan log."""


class _OrdersQuery(Request, frozen=True):
    participant: str = ""
    symbol: str = ""
    limit: Annotated[int, Meta(ge=1, le=10_000)] = 1_000


class _CommandsQuery(Request, frozen=True):
    limit: Annotated[int, Meta(ge=1, le=10_000)] = 100


async def _read_state(context: Context) -> VenueState:
    async with context.connect() as peer:
        return await context.writer.log.update(peer)


async def dump_config(context: Context, parameters: Request) -> VenueEntities:
    """Return the venue's entities, without passwords and tokens. Applying them changes nothing."""
    state = await _read_state(context)
    held = Entities.of(state)
    calendar = state.calendar.calendar
    return VenueEntities(held.instruments, held.participants, held.accounts, held.sessions, held.assets, calendar)


async def list_instrument_settings(context: Context, parameters: Search) -> InstrumentList:
    """List the instruments. `search` matches a symbol or a name."""
    state = await _read_state(context)
    instruments = (record.instrument for record in state.instruments.values())
    page, total = parameters.select(instruments, lambda it: (it.symbol, it.name or ""))
    return InstrumentList([InstrumentEntry(**asdict(it)) for it in page], [*state.delisted], total)


async def list_participants(context: Context, parameters: Search) -> Participants:
    """List the participants."""
    state = await _read_state(context)
    page, total = parameters.select(state.participants.values(), lambda it: (it.participant.name,))
    return Participants([ParticipantEntry(**asdict(it.participant)) for it in page], total)


async def get_instrument_settings(context: Context, parameters: BySymbol) -> InstrumentEntry:
    """Return all settings of a listed instrument, as a PUT takes them."""
    return InstrumentEntry(**asdict(find_instrument(await _read_state(context), parameters.symbol)))


async def get_participant(context: Context, parameters: ByName) -> ParticipantEntry:
    """Return all settings of a participant, as a PUT takes them."""
    return ParticipantEntry(**asdict(find_participant(await _read_state(context), parameters.name)))


async def get_session(context: Context, parameters: ByCompId) -> SessionSettings:
    """Return all settings of a FIX session, as a PUT takes them."""
    return SessionSettings(**asdict(find_session(await _read_state(context), parameters.comp_id)))


async def list_tokens(context: Context, parameters: Request) -> Tokens:
    """List the tokens that are not revoked, without their secrets."""
    tokens = [record.token for record in (await _read_state(context)).tokens.values()]
    sharing = [token.name for token in tokens if token.shared_references]
    return Tokens([replace(token, shared_references=False) for token in tokens], sharing)


async def list_stored_sessions(context: Context, parameters: Search) -> Sessions:
    """List the FIX sessions with their stored sequence numbers. Those of a busy session can be slightly behind."""
    entries = []
    async with context.connect() as peer:
        state, client = await context.writer.log.update(peer), peer.client(SESSION)
        ends = await peer.stream_ends(SESSION)
        page, total = parameters.select(state.sessions.items(), lambda it: (it[0], it[1].session.participant))
        for name, record in page:
            async with asyncio.timeout(TIMEOUT_S):
                next_in, next_out = await read_numbers(client, record.session, ends.get(name, 0))
            values = asdict(record.session)
            entries.append(SessionEntry(**values, disabled=name in state.disabled, next_in=next_in, next_out=next_out))
    return Sessions(entries, total)


async def list_open_orders(context: Context, parameters: _OrdersQuery) -> OpenOrders:
    """List the open orders. This replays the books from their latest checkpoints, so do not poll it."""
    orders: list[OpenOrder] = []
    total, symbol, participant = 0, parameters.symbol, parameters.participant
    async with context.replaying, context.connect() as peer:
        state = await context.writer.log.update(peer)
        if participant:
            find_participant(state, participant)
        for partition in [find_partition(state, symbol)] if symbol else context.venue.symbol_partitions:
            matcher = await replay_sequenced(peer, partition)
            for instrument in (it for name, it in matcher.instruments.items() if symbol in ("", name)):
                for order in (it for it in instrument.orders() if participant in ("", it.participant)):
                    total += 1
                    if total <= parameters.limit:
                        orders.append(_present_order(partition, order, instrument.units))
    return OpenOrders(orders, total)


def _present_order(partition: str, order: Order, units: Units) -> OpenOrder:
    attributes = order.attributes
    return OpenOrder(
        order_id=format_order_id(partition, order.position),
        participant=order.participant,
        session=order.session,
        cl_ord_id=printable(order.cl_ord_id),
        symbol=attributes.symbol,
        side=attributes.side.name.lower(),
        price=None if attributes.price is None else price_text(attributes.price, units),
        quantity=quantity_text(attributes.quantity, units),
        open_quantity=quantity_text(order.leaves, units),
    )


async def list_commands(context: Context, parameters: _CommandsQuery) -> PastCommands:
    """List the latest commands and changes of entities, with their authors. A kill switch appears per partition."""
    async with context.replaying:
        return PastCommands(await asyncio.to_thread(_read_commands, context, parameters.limit))


def _read_commands(context: Context, limit: int) -> list[PastCommand]:
    log = read_log(context.deployment.observer)
    found = [(COMMAND, record) for record in _read_committed(log, limit)]
    found += ((COMMAND, record) for name in _VENUE_STREAMS for record in read_last(log, COMMAND, name, limit))
    for partition in context.venue.symbol_partitions:
        for stream in filter(is_command_stream, log.partitions[partition].stream_ends):
            found += ((partition, record) for record in read_last(log, partition, stream, limit))
    found.sort(key=lambda each: (each[1].sequencing_time, each[1].position), reverse=True)
    commands = []
    for partition, record in found:
        kind, details = describe_payload(record.payload)
        if "who" in details:
            who, why, time = str(details.pop("who")), str(details.pop("why", "")), time_text(record.sequencing_time)
            commands.append(PastCommand(time, partition, record.position, kind, who, why, details))
    return commands[:limit]


def _read_committed(log: History, limit: int) -> Iterator[Record]:
    """Yield the latest records of the plan log that count. Each can be followed by a commit of its own."""
    run: list[Record] = []
    for record in read_last(log, COMMAND, plans.STREAM, 2 * limit):
        if isinstance(commit := plans.decode_plan_record(record.payload), plans.PlanCommitted):
            yield from run[-commit.records :]
            run = []
        else:
            run.append(record)


LIST_ROUTES = (
    Route("GET", f"{PREFIX}/config", dump_config, "viewer"),
    Route("GET", f"{PREFIX}/instruments", list_instrument_settings, "viewer"),
    Route("GET", f"{PREFIX}/participants", list_participants, "viewer"),
    Route("GET", f"{PREFIX}/sessions", list_stored_sessions, "viewer"),
    Route("GET", f"{PREFIX}/instruments/{{symbol}}", get_instrument_settings, "viewer"),
    Route("GET", f"{PREFIX}/participants/{{name}}", get_participant, "viewer"),
    Route("GET", f"{PREFIX}/sessions/{{comp_id}}", get_session, "viewer"),
    Route("GET", f"{PREFIX}/orders", list_open_orders, "viewer"),
    Route("GET", f"{PREFIX}/commands", list_commands, "viewer"),
    Route("GET", f"{PREFIX}/tokens", list_tokens, "administrator"),
)
