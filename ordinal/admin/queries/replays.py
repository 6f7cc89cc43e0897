"""The queries that the operator service computes from the stored log.

Each query blocks, and takes longer in a larger venue, so run them with `LogQueries`. They raise CommandError or
LogError.
"""

from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path

from msgspec import Struct, structs

from exchange.decoding.checkpoints.restore import checkpoints_from
from exchange.hosting.local_storage import DamagedSegment, NotApplicableError, find_unaccepted_damage
from exchange.ledger.service.errors import HistoryUnavailableError
from exchange.ledger.service.queries import LedgerQueries, open_stored_queries
from exchange.matching.matcher import Matcher
from exchange.matching.order_book import Order
from exchange.record_text import describe_payload, price_text, printable, quantity_text, time_text
from exchange.records.codec import MAX_PAYLOAD_BYTES, encode
from exchange.records.partitions import COMMAND
from exchange.records.platform import decoder_commands, epochs, venue_time
from exchange.records.positions import End, Position, Record
from exchange.records.trading import news, plans
from exchange.records.trading.entities import Token, Units
from exchange.records.trading.ids import format_order_id, format_trade_id
from exchange.records.trading.moved_orders import ClOrdIdsMoved
from exchange.records.trading.operator_commands import is_command_stream
from exchange.runtime.reasons import reason_of
from exchange.streams.api import History
from exchange.streams.search import read_last
from ordinal.admin.queries.outcomes import find_outcomes
from ordinal.api.admin_messages import (
    OpenOrder,
    OpenOrders,
    PastCommand,
    PastCommands,
    PastNews,
    PastNewsItem,
)
from ordinal.api.ledger.presenter import Presenter
from ordinal.api.ledger.responses import Balance
from ordinal.config.deployment import Deployment
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, UnreachableError, UsageError
from ordinal.history.audit.matcher_replay import replay_decoder
from ordinal.history.audit.replay import DifferenceError, published_input_end
from ordinal.history.venue_log import read_log, read_log_with_ends

_VENUE_STREAMS = (decoder_commands.STREAM, epochs.DAMAGE_STREAM, venue_time.STREAM)
"""The streams of the command partition that hold commands, besides the plan log."""

_RECORD_BYTES = MAX_PAYLOAD_BYTES // 2
"""The bytes of ClOrdIDs at which a ClOrdIdsMoved record is full.

The other half of the payload is left for the record's names, and for the ClOrdID that crosses this limit.
"""
_STRING_HEADER_BYTES = 3
_POSITIONS_PER_RECORD = 256
"""The net positions in one PositionsMoved record. Each takes at most 200 bytes, for a name and an exact quantity."""

BalancesByAccount = dict[str, dict[str, Balance]]
"""Balances by account, and then by asset."""


class NotDurableError(UnreachableError):
    """The stored log does not have all the records that a query needs yet."""


def _replay_matchers(deployment: Deployment, ends: dict[str, End]) -> Iterator[tuple[str, Matcher]]:
    """Yield each partition in `ends` with its matcher as of that end."""
    log = read_log(deployment.observer)
    for partition, end in ends.items():
        if log.partitions[partition].end < end:
            raise NotDurableError(f"{partition}: not durable in time; nothing was published")
    for partition, end in ends.items():
        yield partition, replay_decoder(log, partial(Matcher, partition), partition, end)


# --- lists


class ListOrders(Struct, frozen=True):
    """Lists the open orders of the partitions in `ends`. An empty `symbol` or `participant` selects all.

    With `after`, they are sorted by OrderID as text, and start after that one.
    """

    ends: dict[str, End]
    symbol: str
    participant: str
    limit: int
    after: str = ""

    def run(self, deployment: Deployment) -> OpenOrders:
        """Return the first `limit` orders, and the total number of orders that match."""
        matches = [
            (partition, order, instrument.units)
            for partition, matcher in _replay_matchers(deployment, self.ends)
            for name, instrument in matcher.instruments.items()
            if self.symbol in ("", name)
            for order in instrument.orders()
            if self.participant in ("", order.participant)
        ]
        page = matches
        if self.after:
            by_id = {
                format_order_id(partition, order.position): (partition, order, units)
                for partition, order, units in matches
            }
            page = [by_id[order_id] for order_id in sorted(by_id) if order_id > self.after]
        return OpenOrders([_present_order(*match) for match in page[: self.limit]], len(matches))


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


class CountOrders(Struct, frozen=True):
    """Counts the open orders of the partitions in `ends`."""

    ends: dict[str, End]

    def run(self, deployment: Deployment) -> dict[str, int]:
        """Return the number for each instrument."""
        return {
            symbol: sum(1 for _ in instrument.orders())
            for _, matcher in _replay_matchers(deployment, self.ends)
            for symbol, instrument in matcher.instruments.items()
        }


class FindContractsInUse(Struct, frozen=True):
    """Finds which of `symbols` have an open order or may have a position, in the partitions in `ends`."""

    ends: dict[str, End]
    symbols: list[str]

    def run(self, deployment: Deployment) -> list[str]:
        """Return the symbols of the contracts that are in use."""
        matchers = [matcher for _, matcher in _replay_matchers(deployment, self.ends)]
        return [symbol for symbol in self.symbols if any(matcher.is_in_use(symbol) for matcher in matchers)]


class ListCommands(Struct, frozen=True):
    """Lists the commands and the changes of entities."""

    limit: int

    def run(self, deployment: Deployment) -> PastCommands:
        """Return the latest `limit`, newest first."""
        log, limit = read_log(deployment.observer), self.limit + 1  # one more shows whether there are older ones
        found = [(COMMAND, record) for record in _read_committed(log, limit)]
        found += ((COMMAND, record) for name in _VENUE_STREAMS for record in read_last(log, COMMAND, name, limit))
        for partition in deployment.venue.symbol_partitions:
            for stream in filter(is_command_stream, log.partitions[partition].stream_ends):
                found += ((partition, record) for record in read_last(log, partition, stream, limit))
        found.sort(key=lambda each: (each[1].sequencing_time, each[1].position), reverse=True)
        commands = []
        for partition, record in found:
            kind, details = describe_payload(record.payload)
            match details:  # a bust or a correction stores its trade ID in parts, so add the whole ID
                case {"trade_cause": int(cause), "trade_number": int(number)}:
                    details = {"trade_id": format_trade_id(partition, cause, number), **details}
            if "who" in details:
                who, why, time = str(details.pop("who")), str(details.pop("why", "")), time_text(record.sequencing_time)
                commands.append(PastCommand(time, partition, record.position, kind, who, why, details, "accepted"))
        return PastCommands(_add_outcomes(log, commands[: self.limit]), len(commands) > self.limit)


def _add_outcomes(log: History, commands: list[PastCommand]) -> list[PastCommand]:
    """Add the matcher's outcome to each command that was sent to a matcher.

    All other commands were validated before they were recorded, and so count as accepted.
    """
    indexes: dict[str, dict[int, int]] = {}
    for index, command in enumerate(commands):
        if command.partition != COMMAND and command.kind != "session_reset":
            indexes.setdefault(command.partition, {})[command.position] = index
    for partition, by_position in indexes.items():
        for position, (outcome, reason) in find_outcomes(log, partition, map(Position, by_position)).items():
            index = by_position[position]
            commands[index] = structs.replace(commands[index], outcome=outcome, reject_reason=reason)
    return commands


def _read_committed(log: History, limit: int) -> Iterator[Record]:
    """Yield the latest records of the plan log's committed plans.

    This reads three times `limit` records, because each change can be followed by a commit and a NoticesSent.
    """
    run: list[Record] = []
    for record in read_last(log, COMMAND, plans.STREAM, 3 * limit):
        if isinstance(commit := plans.decode_plan_record(record.payload), plans.PlanCommitted):
            yield from run[-commit.records :]
            run = []
        else:
            run.append(record)


class ListNews(Struct, frozen=True):
    """Lists the news items."""

    limit: int

    def run(self, deployment: Deployment) -> PastNews:
        """Return the latest `limit`, newest first."""
        if not (partitions := deployment.venue.symbol_partitions):
            return PastNews([])
        log, items = read_log(deployment.observer), []
        for record in read_last(log, news.select_news_partition(partitions), news.STREAM, self.limit):
            item, time = news.decode_published(record.payload), time_text(record.sequencing_time)
            items.append(PastNewsItem(item.id, time, item.who, item.headline, item.text, item.participants))
        return PastNews(items[::-1])


# --- changes of entities


class ExportInstruments(Struct, frozen=True):
    """Reads the net positions, the last price and optionally the ClOrdIDs of a partition's delisted instruments.

    The matcher's state is taken at the partition position `end`.
    """

    partition: str
    end: End
    symbols: list[str]
    has_cl_ord_ids: bool

    def run(self, deployment: Deployment) -> list[bytes]:
        """Return the payloads for the `moved-orders` stream."""
        _, matcher = next(_replay_matchers(deployment, {self.partition: self.end}))
        payloads: list[bytes] = []
        for symbol in self.symbols:
            payloads += _encode_positions(matcher, symbol)
            if (last_price := matcher.export_last_price(symbol)) is not None:
                payloads.append(encode(last_price))
            if self.has_cl_ord_ids:
                payloads += encode_cl_ord_ids(matcher, symbol)
        return payloads


def _encode_positions(matcher: Matcher, symbol: str) -> Iterator[bytes]:
    if (record := matcher.export_positions(symbol)) is not None:
        quantities = list(record.quantities.items())
        for first in range(0, len(quantities), _POSITIONS_PER_RECORD):
            yield encode(structs.replace(record, quantities=dict(quantities[first : first + _POSITIONS_PER_RECORD])))


def encode_cl_ord_ids(matcher: Matcher, symbol: str) -> list[bytes]:
    """Return the ClOrdIdsMoved payloads for an instrument that `matcher` has delisted."""
    return [encode(part) for record in matcher.export_cl_ord_ids(symbol) for part in _split_record(record)]


def _split_record(record: ClOrdIdsMoved) -> Iterator[ClOrdIdsMoved]:
    for orders in _split_ids(record.orders):
        yield structs.replace(record, orders=orders, others=())
    for others in _split_ids(record.others):
        yield structs.replace(record, orders=(), others=others)


def _split_ids(cl_ord_ids: Iterable[str]) -> Iterator[tuple[str, ...]]:
    part: list[str] = []
    size = 0
    for cl_ord_id in cl_ord_ids:
        part.append(cl_ord_id)
        size += len(cl_ord_id.encode()) + _STRING_HEADER_BYTES
        if size >= _RECORD_BYTES:
            yield tuple(part)
            part, size = [], 0
    if part:
        yield tuple(part)


class ReadScales(Struct, frozen=True):
    """Reads the ledger's assets."""

    def run(self, deployment: Deployment) -> dict[str, int]:
        """Return the scale of each asset."""
        return dict(_replay_ledger(deployment).scales)


class ReadBalances(Struct, frozen=True):
    """Reads the ledger accounts that have one of these names."""

    names: list[str]

    def run(self, deployment: Deployment) -> BalancesByAccount:
        """Return their balances."""
        ledger = _replay_ledger(deployment)
        present = Presenter(ledger.scales, {}, Token(name="operator", role="viewer")).present_balances
        return {name: present(ledger.balances(name)) for name in filter(ledger.has_account, self.names)}


def _replay_ledger(deployment: Deployment) -> LedgerQueries:
    try:
        return open_stored_queries(read_log(deployment.observer))
    except HistoryUnavailableError as error:
        raise CheckFailedError(f"{error}; nothing was published") from error


# --- repairs


class ReadDurableRecord(Struct, frozen=True):
    """Reads one record. `durable` has the durable end of each partition, as the running venue has reported it."""

    partition: str
    position: int
    durable: dict[str, End]

    def run(self, deployment: Deployment) -> Record:
        """Return the record. Raise UsageError if it is not durable."""
        log, durable = read_log_with_ends(deployment.observer, self.durable)
        if self.position >= (end := durable[self.partition]):
            raise UsageError(f"{self.partition} position {self.position}: is not durable; allowed: below {end}")
        return next(log.records(self.partition, Position(self.position)))


class FindPublishedEnd(Struct, frozen=True):
    """Finds out whether the replicas of a decoder have passed an input position."""

    kind: str
    partition: str
    position: int

    def run(self, deployment: Deployment) -> tuple[End | None, End]:
        """Return two input ends: that of a checkpoint beyond `position`, or None, and that of the published output.

        The second is above `position` if output of that record, or of a later one, has been published.
        """
        log = read_log(deployment.observer)
        applied = next(checkpoints_from(log, self.kind, self.partition, End(self.position + 1)), None)
        if applied is not None:
            return applied.end, applied.end
        return None, published_input_end(log, deployment.venue.decoders[self.kind], self.partition, self.position)


class FindTakeover(Struct, frozen=True):
    """Finds the first input position whose output the installed `version` of a decoder may publish."""

    kind: str
    partition: str
    version: str

    def run(self, deployment: Deployment) -> End:
        """Return the position. Raise CheckFailedError if the version does not reproduce the latest output."""
        return self.search(deployment.venue, read_log(deployment.observer))

    def search(self, venue: Venue, history: History) -> End:
        """Do what `run` does, in a history that is already open."""
        spec, pair = venue.decoders[self.kind], f"{self.kind} of {self.partition}"
        if (installed := spec.factory(self.partition).version) != self.version:
            raise CheckFailedError(f"{pair}: version {installed} is installed, not {self.version}; restart the monitor")
        try:
            return published_input_end(history, spec, self.partition)
        except DifferenceError as difference:
            first = (
                f"{pair}: installed version {self.version} cannot take over: since the last checkpoint, "
                "the previous version has published output that this one does not reproduce. "
                "Run the previous version and stop it cleanly, which writes a checkpoint"
            )
            raise CheckFailedError((first, *difference.lines)) from difference


class FindDamage(Struct, frozen=True):
    """Scans a sealed segment."""

    file: str

    def run(self, deployment: Deployment) -> DamagedSegment:
        """Return its damage that has not been accepted yet. Raise UsageError if there is none."""
        try:
            return find_unaccepted_damage(deployment.data_dir, Path(self.file))
        except (NotApplicableError, OSError) as error:
            raise UsageError(reason_of(error)) from error
