"""Answers the queries of the console, and finds past balances for statements, in a child process (decision 176)."""

import asyncio
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum
from itertools import islice
from pathlib import Path
from typing import cast

from exchange.hosting.engine import select_engine
from exchange.hosting.polling import PartitionPoller
from exchange.hosting.process_config import ProcessConfig
from exchange.hosting.status_client import open_status_client
from exchange.ledger.service.errors import HistoryUnavailableError
from exchange.record_text import price_text, printable, quantity_text, time_text, to_nanoseconds
from exchange.records.codec import try_decode
from exchange.records.partitions import CLEARING, PartitionKind
from exchange.records.positions import End, Position
from exchange.records.registry import decode_record
from exchange.records.trading import trade_tape
from exchange.records.trading.entities import Units
from exchange.records.trading.ids import format_order_id
from exchange.records.trading.order_entry import OrderAttributes, OrderOptions, OrderType, TimeInForce
from exchange.reference.published_calendar import PublishedCalendar, read_calendar
from exchange.runtime.files import find_paths
from exchange.runtime.reasons import reason_of
from exchange.runtime.times import MICROSECOND_NS, UtcNs
from exchange.streams.api import History, HistoryRemovedError, LogError
from exchange.streams.search import read_last
from exchange.streams.venue_time import find_by_time
from gateway.message_log.files import (
    ChunkKind,
    MessageLogEntry,
    has_deleted_entries,
    logs_directory,
    read_session,
)
from ordinal.api.errors import ApiError
from ordinal.api.public_messages import Level, Status
from ordinal.errors import CheckFailedError, UnreachableError, UsageError
from ordinal.history.book import view_book
from ordinal.history.messages import DELETED_NOTICE, describe_entry, search_messages
from ordinal.history.order_search import Reach, find_orders, parse_until, start_timer
from ordinal.history.trace import trace_order
from ordinal.history.venue_log import find_partitions, read_log_with_ends
from ordinal.http.limits import HttpLimits
from ordinal.web.console.log_queries import BalancesQuery, BookQuery, CalendarQuery, LogQuery, MessagesQuery, TraceQuery
from ordinal.web.console.operator_responses import (
    MatchRow,
    MessageList,
    MessageRow,
    OrderList,
    OrderRow,
    PastBook,
    Trace,
    TraceRow,
)
from ordinal.web.ledger_api.statements import PastBalances, find_past_balances

_TRACED_RECORDS = 1_000
_LISTED_MATCHES = 100
_LATEST_ORDERS = 25
_SEARCHED_TAPE_RECORDS = 1_000


@dataclass(frozen=True, slots=True)
class _DurableLog:
    """A venue's log up to its durable ends. Implements VenueLayout, with the venue's name as `file`."""

    file: str
    symbol_partitions: tuple[str, ...]
    log: History
    ends: dict[str, End]

    @property
    def name(self) -> str:
        return self.file

    def trace(self, query: TraceQuery, timeout_s: float) -> Trace:
        # The search for the order and the trace each get a third of the timeout. A slow query then returns a partial
        # answer that says how far it got, instead of an error.
        reach = Reach(until=parse_until(query.until), is_overdue=start_timer(timeout_s / 3))
        notes: list[str] = []
        found = (
            find_orders(self, self.log, self.ends, query.search, _ignore_progress, notes.append, reach)
            if query.search
            else []
        )
        if len(found) > _LISTED_MATCHES:
            notes.append(
                f"only the latest {_LISTED_MATCHES} of {len(found)} orders are listed; ordinal trace lists all"
            )
        matches = [MatchRow(it.order_id, it.session, time_text(it.time)) for it in found[::-1][:_LISTED_MATCHES]]
        order_id = query.order_id or matches[0].order_id
        reach, cause = Reach(is_overdue=start_timer(timeout_s / 3)), found[-1].cause if found else None
        entries, units = trace_order(self, self.log, self.ends, order_id, _ignore_progress, notes.append, reach, cause)
        rows = [
            TraceRow(
                partition=entry.partition,
                position=entry.record.position,
                stream=entry.record.stream,
                time=time_text(entry.record.sequencing_time),
                kind=entry.kind,
                exec_id=entry.exec_id,
                session=entry.request and entry.request.session,
                msg_seq_num=entry.request and entry.request.msg_seq_num,
                details=entry.describe(units),
            )
            for entry in entries[:_TRACED_RECORDS]
        ]
        return Trace(order_id, rows, len(entries) - len(rows), matches, list(dict.fromkeys(notes)))

    def replay_book(self, query: BookQuery) -> PastBook:
        partition = find_partitions(self, self.log).get(query.symbol)
        if partition and query.position is not None and query.position > (end := self.ends[partition]):
            allowed = f"allowed: 0 to {end}"
            raise UsageError(f"position: {query.position} is beyond the end of {partition}; {allowed}")
        position = query.position
        if partition and query.time is not None:
            # Times are shown in microseconds, so the whole of that microsecond is included.
            after = to_nanoseconds(query.time) + MICROSECOND_NS
            position = find_by_time(self.log, partition, after, self.ends[partition])
        view = view_book(self, self.log, self.ends, query.symbol, position, _ignore_progress)
        assert partition is not None  # view_book rejects an unknown symbol
        end = self.ends[partition]
        first = find_by_time(self.log, partition, UtcNs(0), end)
        bids, asks = (
            [Level(level.price, level.quantity, level.orders) for level in side[: query.depth]]
            for side in (view.bids, view.asks)
        )
        return PastBook(
            symbol=view.symbol,
            partition=partition,
            position=view.position,
            end=end,
            time=self._read_time_before(partition, view.position),
            first_time=self._read_time_before(partition, End(min(first + 1, end))),
            end_time=self._read_time_before(partition, end),
            status=cast(Status, view.status),
            bids=bids,
            asks=asks,
        )

    def _read_time_before(self, partition: str, end: End) -> str | None:
        last = next(self.log.records(partition, Position(max(end - 1, 0)), end), None)
        return None if last is None else time_text(last.sequencing_time)

    def replay_balances(self, query: BalancesQuery) -> PastBalances:
        time_ns = None if query.time is None else to_nanoseconds(query.time)
        return find_past_balances(self.log, query.account, self.ends[CLEARING], time_ns, query.transaction)

    def list_orders(self) -> OrderList:
        orders = [order for partition in self.symbol_partitions for order in self._read_orders(partition)]
        return OrderList(sorted(orders, key=lambda order: order.time)[::-1][:_LATEST_ORDERS])

    def _read_orders(self, partition: str) -> Iterator[OrderRow]:
        for record in read_last(self.log, partition, trade_tape.STREAM, _SEARCHED_TAPE_RECORDS):
            order = try_decode(decode_record, record.payload)
            if isinstance(order, trade_tape.OrderAccepted) and record.position < self.ends[partition]:
                attributes = order.attributes
                yield OrderRow(
                    order_id=format_order_id(partition, order.order_position),
                    time=time_text(order.transact_time),
                    session=order.session,
                    cl_ord_id=printable(order.cl_ord_id),
                    symbol=attributes.symbol,
                    side=attributes.side.name.lower(),
                    quantity=quantity_text(attributes.quantity, order.units),
                    price=None if attributes.price is None else price_text(attributes.price, order.units),
                    terms=describe_terms(attributes, order.units),
                )


def describe_terms(attributes: OrderAttributes, units: Units) -> str:
    """Return text such as `stop limit, good till cancel, stop price 10.00`."""
    options = attributes.options or OrderOptions()
    terms = (
        _spell_name(OrderType(attributes.order_type)),
        _spell_name(TimeInForce(attributes.time_in_force)),
        options.expire_time and f"expires {time_text(options.expire_time)}",
        options.expire_date and f"expires {options.expire_date}",
        options.stop_price and f"stop price {price_text(options.stop_price, units)}",
        options.max_floor and f"displays {quantity_text(options.max_floor, units)}",
        options.min_qty and f"minimum {quantity_text(options.min_qty, units)}",
        options.post_only and "post-only",
        options.self_trade_mode and f"self-trade: {_spell_name(options.self_trade_mode)}",
        options.self_trade_id and f"self-trade ID {printable(options.self_trade_id)}",
    )
    return ", ".join(term for term in terms if isinstance(term, str))


def _spell_name(value: Enum) -> str:
    return value.name.lower().replace("_", " ")


def _list_messages(config: ProcessConfig, query: MessagesQuery) -> MessageList:
    directories = find_paths(logs_directory(Path(config.data_dir)), "*")
    notes = [DELETED_NOTICE] if has_deleted_entries(directories, query.session) else []
    if select_engine(config).is_clustered:
        notes.append("only the gateways on this node are included; the other nodes have message logs of their own")
    entries = map(_hide_private_news, read_session(directories, query.session))
    matches = search_messages(entries, query.search) if query.search else entries
    latest = deque(enumerate(matches, 1), query.offset + query.limit)
    rows = [
        MessageRow(time_text(entry.time), entry.gateway, entry.kind.name.lower(), describe_entry(entry, is_raw=False))
        for _, entry in islice(reversed(latest), query.offset, None)
    ]
    return MessageList(rows, latest[-1][0] if latest else 0, notes)


def _hide_private_news(entry: MessageLogEntry) -> MessageLogEntry:
    """Remove the content of a private news item. Reading it needs a higher role than reading the message log."""
    header, target, _ = entry.data.partition(b"\x01215=1\x01216=1\x01")
    if not target or entry.kind is not ChunkKind.OUT:
        return entry
    return entry._replace(data=header + b"\x01148=(private)\x01")


def _ignore_progress(_partition: str, _done: int, _total: int) -> None:
    pass


async def _fetch_durable_ends(config: ProcessConfig) -> dict[str, End]:
    async with open_status_client(config) as client:
        poller = PartitionPoller(client, config)
        partitions = await poller.poll()
    level = f"committed:{config.settle_level}"
    ends = {row.name: End(row.levels[level]) for row in partitions or ()}
    for home in config.partitions:
        if poller.reasons[home.sequencer] or (partitions is not None and home.name not in ends):
            raise UnreachableError(f"{home.sequencer} does not respond, so the durable end of {home.name} is unknown")
    return ends


def _open_log(config: ProcessConfig) -> _DurableLog:
    log, ends = read_log_with_ends(config, asyncio.run(_fetch_durable_ends(config)))
    return _DurableLog(config.venue, PartitionKind.SYMBOL.select(ends), log, ends)


def run_query(
    config: ProcessConfig, query: LogQuery
) -> Trace | PastBook | OrderList | MessageList | PastBalances | PublishedCalendar:
    """Run a query in this process. Raises ApiError."""
    if isinstance(query, MessagesQuery):
        return _list_messages(config, query)
    try:
        if isinstance(query, CalendarQuery):
            return read_calendar(select_engine(config).open_history())
        log = _open_log(config)
        if isinstance(query, TraceQuery):
            return log.trace(query, config.limits.select(HttpLimits).console_query_timeout_ms / 1_000)
        if isinstance(query, BalancesQuery):
            return log.replay_balances(query)
        return log.replay_book(query) if isinstance(query, BookQuery) else log.list_orders()
    except HistoryUnavailableError as error:
        raise ApiError(error.code, str(error)) from error
    except UsageError as error:
        raise ApiError("invalid_request", printable(str(error))) from error
    except UnreachableError as error:
        raise ApiError("not_ready", str(error)) from error
    except HistoryRemovedError as error:
        raise ApiError("not_found", "retention has removed this history; ask the operator for a backup") from error
    except (CheckFailedError, LogError) as error:  # no such order, or damaged history
        is_temporary = isinstance(error, LogError) and error.retryable
        raise ApiError("not_ready" if is_temporary else "not_found", printable(reason_of(error))) from error
