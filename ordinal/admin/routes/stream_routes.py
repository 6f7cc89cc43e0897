"""The routes from which consumers read records (docs/venue/consumers.md). Docstrings appear in the OpenAPI document.

An empty page tells a consumer that nothing has happened. That would be misleading if the stream's writer is down, or if
the stream is a projection that has ended. In those cases, a read at the end of the stream gets an error instead.
"""

import time
from typing import Annotated, Any, cast

from msgspec import Meta, field
from msgspec.structs import replace

from exchange.records.ledger.names import TRANSACTIONS, trades_stream
from exchange.records.partitions import CLEARING, has_consumers
from exchange.records.platform.epochs import LOSS_STREAM
from exchange.records.platform.projection import STREAMS, ProjectionEntry, projection_stream
from exchange.records.trading.order_entry import order_stream
from exchange.records.trading.user_stream import user_stream
from exchange.runtime.times import MonotonicSeconds, UtcNs
from exchange.streams.api import PartitionState
from ordinal.admin.context import Context
from ordinal.api.admin_messages import (
    MAX_PAGE_RECORDS,
    MAX_WAIT_S,
    PREFIX,
    LostRange,
    PartitionEntry,
    ProjectionDescription,
    RecordPage,
    Streams,
)
from ordinal.api.errors import ApiError
from ordinal.api.schemas import Request
from ordinal.config.venue import Venue
from ordinal.history.pages import DurableEnd, OutlineQuery, Page, PageQuery
from ordinal.http.routes import Route

_NEWS_ROLES = ("market_operator", "administrator")
"""The token roles that may read private news."""
_MAX_POSITION = 2**53


class _RecordsQuery(Request, frozen=True):
    partition: Annotated[str, Meta(max_length=32, description="Such as `sym-1`, `user-1` or `clearing`.")]
    stream: Annotated[str, Meta(max_length=256, description="Only this one, such as `tape`.")] = ""
    first: Annotated[
        int, Meta(ge=0, le=_MAX_POSITION, description="A position of the partition: the `next` of the previous page.")
    ] = field(default=0, name="from")
    to: Annotated[int, Meta(ge=0, le=_MAX_POSITION, description="The position to stop before.")] = _MAX_POSITION
    limit: Annotated[int, Meta(ge=1, le=MAX_PAGE_RECORDS)] = 1_000
    wait_s: Annotated[float, Meta(ge=0, le=MAX_WAIT_S, description="How long to wait for a first record.")] = 0
    last_time: Annotated[
        UtcNs,
        Meta(ge=0, description="The `sequencing_time` of the record before `from`, to be verified."),
    ] = 0
    as_text: Annotated[bool, Meta(description="Return `lines` as `ordinal tail` prints them, not `records`.")] = False

    @property
    def streams(self) -> tuple[str, ...]:
        return (self.stream,) if self.stream else ()


async def list_streams(context: Context, parameters: Request) -> Streams:
    """List the partitions, streams and projections whose records can be read."""
    partitions, projections, since = [], [], time.monotonic()
    for name in _list_served(context.venue):
        state = await context.streams.fetch_state(name)
        outline = await context.streams.read_outline(context.who, OutlineQuery(_get_durable_end(name, state)), since)
        lost = [LostRange(*lost_range) for lost_range in outline.lost_ranges]
        partitions.append(PartitionEntry(name, state.durable, outline.streams, lost))
    for name, entry in context.venue.projections.items():
        stream = projection_stream(entry.partition, name)
        problem = await _explain_end(context, entry.into, stream) or _explain_stall(context, entry.into, stream)
        projections.append(
            ProjectionDescription(
                name=name,
                partition=entry.into,
                stream=stream,
                source=entry.partition,
                filter={entry.key: entry.value},
                problem=problem,
            )
        )
    return Streams(partitions, projections)


async def read_records(context: Context, parameters: _RecordsQuery) -> RecordPage:
    """Return durable records from a position on, as `ordinal tail --json` prints them.

    A position whose records were removed or lost gets 410. At the end of a stream, so does a projection that has ended,
    and a stream whose decoder is down gets 503.
    """
    partition, stream, deadline = parameters.partition, parameters.stream, time.monotonic() + parameters.wait_s
    if partition not in (served := _list_served(context.venue)):
        raise ApiError("not_found", f"partition: {partition!a} cannot be read; allowed: {', '.join(served)}")
    state = await context.streams.fetch_state(partition, parameters.streams)
    await _check_request(context, parameters, state)
    # Check before and after the read. A projection that ends in between may not have written its last records yet.
    had_ended = bool(await _explain_end(context, partition, stream))
    page = await _read_page(context, parameters, state, deadline)
    while not page.count and page.next < parameters.to and time.monotonic() < deadline:
        if page.next >= state.durable:
            state = await _wait_for_records(context, parameters, state, deadline)
        page = await _read_page(
            context, replace(parameters, first=page.next, last_time=page.last_time or 0), state, deadline
        )
    if not page.count and state.durable <= page.next < parameters.to:
        if had_ended and (reason := await _explain_end(context, partition, stream)):
            raise ApiError("projection_ended", reason)
        if reason := _explain_stall(context, partition, stream):
            raise ApiError("not_ready", reason)
    items = cast("list[Any]", page.records)  # already JSON
    records, lines = ([], items) if parameters.as_text else (items, [])
    return RecordPage(records, page.next, state.durable, page.last_time, lines)


def _list_served(venue: Venue) -> list[str]:
    return list(filter(has_consumers, venue.partitions))


def _get_durable_end(partition: str, state: PartitionState) -> DurableEnd:
    return DurableEnd(partition, state.epoch, state.durable)


async def _check_request(context: Context, parameters: _RecordsQuery, state: PartitionState) -> None:
    """Raise ApiError for a stream or a position at which no record will ever arrive."""
    partition, stream = parameters.partition, parameters.stream
    if stream and stream not in state.stream_ends and not await _is_expected(context, partition, stream):
        raise ApiError("not_found", f"stream: {partition} has no {stream!a}; GET {PREFIX}/streams lists its streams")
    # `state.end` comes from the sequencer or the leader, never from a lagging node. So a later position is really
    # invalid.
    if parameters.first > state.end:
        problem = f"{parameters.first} is beyond the end of {partition}, {state.end}"
        raise ApiError("position_lost", f"from: {problem}; it is a position of another log, or this one was replaced")


async def _is_expected(context: Context, partition: str, stream: str) -> bool:
    """Return whether a stream that does not exist yet can be expected to appear.

    That is true of the loss stream, a decoder's output, a session's order stream and a participant's user stream.
    """
    venue = context.venue
    if stream == LOSS_STREAM:
        return True
    if any(stream in venue.decoders[kind].output_patterns(partition, source) for kind, source in venue.decoder_pairs):
        return True
    state = await context.read_state()
    if partition in venue.symbol_partitions:
        known = state.sessions.get(stream.rpartition("/")[2])
        return known is not None and stream == order_stream(known.session.participant, known.session.comp_id)
    source, _, name = stream.partition("/")
    record = state.participants.get(name)
    is_known = record is not None and record.participant.user_partition == partition
    return is_known and source in venue.symbol_partitions and stream == user_stream(source, name)


async def _read_page(
    context: Context, parameters: _RecordsQuery, state: PartitionState, since: MonotonicSeconds
) -> Page:
    token = context.authorize()
    query = PageQuery(
        durable=_get_durable_end(parameters.partition, state),
        stream=parameters.stream or None,
        first=parameters.first,
        end=parameters.to,
        limit=parameters.limit,
        last_time=parameters.last_time or None,
        as_text=parameters.as_text,
        shows_private_news=token is None or token.role in _NEWS_ROLES,
        is_administrator=token is None or token.role == "administrator",
    )
    page = await context.streams.read_page(context.who, query, since)
    context.authorize()  # check again: the token may have been revoked while the read was queued
    return page


async def _wait_for_records(
    context: Context, parameters: _RecordsQuery, before: PartitionState, deadline: MonotonicSeconds
) -> PartitionState:
    """Return the partition's state once a selected record has become durable, or at the deadline."""

    def find_end(state: PartitionState) -> int:
        return state.durable_stream_ends.get(parameters.stream, 0) if parameters.stream else state.durable

    while True:
        state = await context.streams.await_poll(parameters.partition, parameters.streams)
        context.authorize()
        if find_end(state) != find_end(before) or time.monotonic() >= deadline:
            return state


async def _explain_end(context: Context, partition: str, stream: str) -> str:
    """Return why a projection gets no further records, or "" for one that does and for any other stream."""
    if not stream.startswith(STREAMS):
        return ""
    entry = _find_projection(context.venue, partition, stream)
    if entry is None:
        return f"{stream} has ended, because the config no longer has this projection"
    if entry.key != "instrument" or entry.partition not in context.venue.symbol_partitions:
        return ""
    listed = (await context.read_state()).instruments.get(entry.value)
    if listed is None or listed.instrument.partition == entry.partition:
        return ""
    home = listed.instrument.partition
    return f"{stream} has ended, because {entry.value} now trades in {home}; read {home}, or a projection of it"


def _find_projection(venue: Venue, partition: str, stream: str) -> ProjectionEntry | None:
    for name, entry in venue.projections.items():
        if (entry.into, projection_stream(entry.partition, name)) == (partition, stream):
            return entry
    return None


def list_needed_pairs(venue: Venue, partition: str, stream: str) -> list[tuple[str, str]]:
    """Return the kind and the input partition of each decoder that must run for a stream to be complete.

    An empty `stream` stands for the whole partition. The ledger's transactions also depend on the decoders that bring
    trades into the clearing partition.
    """
    specs, pairs = venue.decoders, venue.decoder_pairs
    if not stream:
        return [(kind, source) for kind, source in pairs if specs[kind].output_patterns(partition, source)]
    needed = [(kind, source) for kind, source in pairs if specs[kind].writes(partition, stream, source)]
    if (partition, stream) == (CLEARING, TRANSACTIONS):
        for tape in venue.symbol_partitions:
            needed += list_needed_pairs(venue, CLEARING, trades_stream(tape))
    return needed


def _explain_stall(context: Context, partition: str, stream: str) -> str:
    """Return why a partition or its stream cannot advance now, or ""."""
    checks = context.streams.list_checks()
    groups = [[check for check in checks if check.name == partition]]
    for kind, source in list_needed_pairs(context.venue, partition, stream):
        groups.append([check for check in checks if check.name.startswith(f"{kind}:{source}:")])
    for group in groups:
        if group and not any(check.alive for check in group):
            reasons = "; ".join(f"{check.name}: {check.reason}" for check in group)
            return f"{stream or partition} is not being written, so later records may be missing ({reasons})"
    return ""


STREAM_ROUTES = (
    Route("GET", f"{PREFIX}/streams", list_streams, "viewer"),
    Route("GET", f"{PREFIX}/streams/{{partition}}/records", read_records, "viewer"),
)
