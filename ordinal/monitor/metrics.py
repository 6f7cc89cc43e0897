"""Prometheus metrics from polled status. Labels come from config, reference data and code, never from traffic.

A series must not look healthy when its process is gone. So a process that does not answer has no series at all, rather
than zeros or its last values. Health reports the missing process.

Faults such as a kill switch are the exception. A fault does not end when the process that reported it goes down, so its
series stays, and its alert does not clear.
"""

from collections import Counter
from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Set
from itertools import accumulate

from msgspec.structs import asdict
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from exchange.decoding.decoder import DecoderSpec
from exchange.hosting.decoders import decoder_specs
from exchange.hosting.engine import select_engine
from exchange.hosting.polling import (
    PollResult,
    list_damage,
    list_indexers,
    list_nodes,
    list_stalls,
    list_statuses,
    list_stores,
    list_supervisors,
    select_indexer,
    select_statuses,
)
from exchange.hosting.process_config import AUDITOR, ProcessConfig
from exchange.records.trading.operator_commands import KillScope, is_command_stream
from exchange.records.trading.phases import TradingPhase
from exchange.runtime.times import MICROSECOND_NS, SECOND_NS, UtcNs
from exchange.streams.address import JETSTREAM
from exchange.telemetry.histogram import BOUNDS_NS, Histogram
from exchange.telemetry.status import (
    DEGRADED,
    FAILED,
    OK,
    OVERDUE_MS,
    AnnouncedResult,
    ClientEvent,
    DecoderHostStatus,
    GatewayStatus,
    Health,
    HostStatus,
    HttpServerStatus,
    IndexerStatus,
    LedgerStatus,
    NodeStatus,
    ProcessStatus,
    RecordCounts,
    SequencerStatus,
    SessionStatus,
    UnreadReports,
    select_unread,
)
from gateway.messages.rejects import CODES
from ordinal.monitor.market_state import list_blocked_by_band, select_markets
from ordinal.monitor.trading import PartitionTotals, update_totals

_FREE_BYTES = "Free bytes on the log's disk."
_REPLICA_DIFFERENCES = "Streams whose replicas wrote different bytes at one position."

NAMED_INSTRUMENTS = 250
"""The maximum number of instruments with series of their own. The rest share the label OTHER_SYMBOLS."""
NAMED_SESSIONS = 500
"""The maximum number of sessions with series of their own."""
OTHER_SYMBOLS = "(other)"

Samples = Iterable[tuple[tuple[str, ...], float | None]]
"""Label values and the value of each series. A series is left out while its value is None."""


class _ReportedFaults:
    """The faults of each partition, as last reported by a working matcher or auditor."""

    def __init__(self) -> None:
        self.kill_switches: dict[str, Counter[str]] = {}
        """By partition, the number of active kill switches of each scope."""
        self.halted: dict[str, list[str]] = {}
        self.audit_mismatches: set[str] = set()

    def observe(self, hosts: Collection[DecoderHostStatus]) -> None:
        """Replace the faults of the partitions that have a working matcher or auditor."""
        for partition, market in select_markets(hosts).items():
            if market.trading is not None:
                phases = market.trading.phases
                self.kill_switches[partition] = Counter(it.scope for it in market.kill_switches)
                self.halted[partition] = [it for it, phase in phases.items() if phase == TradingPhase.HALTED.name]
        self.audit_mismatches -= _list_audited(hosts)
        self.audit_mismatches |= {role.partition for host in hosts for role in host.decoders if role.difference}


def _list_audited(hosts: Iterable[DecoderHostStatus]) -> set[str]:
    """Return the partitions that have a working auditor."""
    return {role.partition for host in hosts for role in host.decoders if role.kind == AUDITOR and not role.stopped}


class _SymbolLabels:
    """Decides which instruments get a `symbol` label of their own, and which share the label OTHER_SYMBOLS.

    There are NAMED_INSTRUMENTS labels. In a small venue, every instrument gets one. In a large venue, they go to the
    first instruments that get an order. A settled contract gives its label up.

    An instrument that has been counted under OTHER_SYMBOLS stays there, even if it is settled or a label becomes free.
    Taking it out would make that counter decrease.
    """

    def __init__(self) -> None:
        self.named: set[str] = set()
        self.settled: Set[str] = frozenset()
        self._others: set[str] = set()

    def observe(self, totals: Collection[PartitionTotals], settled: Set[str]) -> None:
        """Give a label to the instruments that need one after a round of polls."""
        self.settled = settled
        self.named = self.named - settled
        waiting = set[str]().union(*(total.symbols for total in totals)).difference(settled, self.named, self._others)
        if len(self.named) + len(waiting) <= NAMED_INSTRUMENTS:
            self.named |= waiting
            return
        active = (symbol for total in totals for (_, symbol), value in total.counts.items() if value)
        for symbol in dict.fromkeys(filter(waiting.__contains__, active)):
            group = self.named if len(self.named) < NAMED_INSTRUMENTS else self._others
            group.add(symbol)

    def find(self, symbol: str) -> str | None:
        """Return the label under which an instrument is counted, or None if it is left out."""
        if symbol in self.named:
            return symbol
        return OTHER_SYMBOLS if symbol in self._others or symbol not in self.settled else None


class VenueCollector(Collector):
    """Exports the latest poll results. A scrape does not contact any process. `config` is the monitor's."""

    def __init__(self, config: ProcessConfig) -> None:
        self.config = config
        self.is_in_safe_mode: bool | None = None
        """None until the monitor has read the plan log."""
        self.last_backup: UtcNs | None = None
        """0 if no backup is known, and None until the monitor has looked."""
        self.results: list[AnnouncedResult] = []
        self.settled: Set[str] = frozenset()
        """The settled contracts, which have no series."""
        self._polled: Mapping[str, PollResult] = {}
        self._health: Health | None = None
        self._trading: dict[str, PartitionTotals] = {}
        self._labels = _SymbolLabels()
        self._faults = _ReportedFaults()

    def observe(self, polled: Mapping[str, PollResult], health: Health) -> None:
        """Store a round of poll results and its health result."""
        self._polled, self._health = dict(polled), health
        hosts = list_statuses(polled, DecoderHostStatus)
        update_totals(self._trading, hosts)
        self._faults.observe(hosts)
        self._labels.observe(self._trading.values(), self.settled)

    def collect(self) -> Iterator[Metric]:
        """Yield the metric families of the latest round."""
        if self._health is None:
            return
        yield from _health_metrics(self._health)
        yield from _process_metrics(self._polled, list_supervisors(self.config))
        decoders = decoder_specs(self.config.projections)
        if not select_engine(self.config).is_clustered:
            sequencers = select_statuses(self._polled, SequencerStatus)
            yield from _partition_metrics(sequencers.values())
            yield from _record_metrics(sequencers.values(), decoders)
            yield from _log_metrics(sequencers)
        else:
            yield from _cluster_metrics(self.config, self._polled, decoders)
        hosts = list_statuses(self._polled, DecoderHostStatus)
        yield from _decoder_metrics(hosts, self._health)
        yield _audit_metric(hosts, self._faults.audit_mismatches)
        yield from _trading_metrics(self._trading, self._labels)
        yield from _market_metrics(self._trading, self._faults, self._labels)
        yield _band_metric(hosts)
        yield _gauge("safe_mode", "1 while the venue is in safe mode.", (), [((), self.is_in_safe_mode)])
        backups = [] if self.last_backup is None else [((), self.last_backup / SECOND_NS)]
        yield _gauge(
            "last_backup_time_seconds", "When the last backup was completed, in seconds UTC, or 0.", (), backups
        )
        results = (((it.symbol, it.price), 1) for it in self.results)
        yield _gauge("unpaid_result", "1 while an announced result awaits payment.", ("symbol", "price"), results)
        gateways = select_statuses(self._polled, GatewayStatus)
        yield from _gateway_metrics(gateways)
        yield from _delivery_metrics(gateways)
        if ledgers := select_statuses(self._polled, LedgerStatus):
            yield from _ledger_metrics(ledgers)
        yield from _http_metrics(list_statuses(self._polled, HttpServerStatus))


def _gauge(name: str, text: str, labels: tuple[str, ...], samples: Samples) -> Metric:
    return _add_samples(GaugeMetricFamily(f"ordinal_{name}", text, labels=labels), samples)


def _counter(name: str, text: str, labels: tuple[str, ...], samples: Samples) -> Metric:
    return _add_samples(CounterMetricFamily(f"ordinal_{name}", text, labels=labels), samples)


def _add_samples(family: GaugeMetricFamily | CounterMetricFamily, samples: Samples) -> Metric:
    for values, value in samples:
        if value is not None:
            family.add_metric(values, value)
    return family


def _histogram(name: str, text: str, label: str, histograms: Mapping[str, Histogram | None]) -> Metric:
    family = HistogramMetricFamily(f"ordinal_{name}", text, labels=(label,))
    bounds = [*(str(bound / SECOND_NS) for bound in BOUNDS_NS), "+Inf"]
    for value, histogram in histograms.items():
        if histogram is not None:
            buckets = list(zip(bounds, accumulate(histogram.counts), strict=False))
            family.add_metric((value,), buckets, histogram.sum_ns / SECOND_NS)
    return family


def _health_metrics(health: Health) -> Iterator[Metric]:
    yield _gauge(
        "health",
        "1 for the venue's current status.",
        ("status",),
        (((status,), float(status == health.status)) for status in (OK, DEGRADED, FAILED)),
    )
    yield _gauge(
        "check",
        "1 if this condition of a health check is met.",
        ("check", "condition"),
        (
            ((check.name, condition), float(getattr(check, condition)))
            for check in health.checks
            for condition in ("connected", "caught_up", "current")
        ),
    )
    causes = (((cause.check, cause.code), 1) for cause in health.causes)
    yield _gauge("problem", "1 for each cause of a health that is not ok.", ("check", "code"), causes)
    ranks = (((cause.check, cause.code), cause.rank) for cause in health.causes)
    yield _gauge("problem_rank", "How urgent each cause is: 1 stops trading, 5 only warns.", ("check", "code"), ranks)


def _process_metrics(polled: Mapping[str, PollResult], supervisors: Container[str]) -> Iterator[Metric]:
    results = {name: result for name, result in polled.items() if name not in supervisors}
    processes = select_statuses(results, ProcessStatus)
    label = ("process",)
    yield _gauge(
        "process_up",
        "1 for a process that answered the last poll.",
        label,
        (((name,), float(result.status is not None)) for name, result in results.items()),
    )
    yield _gauge(
        "process_resident_bytes",
        "Resident memory.",
        label,
        (((name,), status.rss_bytes) for name, status in processes.items()),
    )
    yield _counter(
        "process_cpu_seconds",
        "CPU time used.",
        label,
        (((name,), status.cpu_us * MICROSECOND_NS / SECOND_NS) for name, status in processes.items()),
    )
    yield _counter(
        "log_lines_dropped",
        "Lines that a process or a supervisor could not write to stderr or stdout.",
        label,
        (((name,), status.dropped_lines) for name, status in select_statuses(polled, ProcessStatus).items()),
    )
    yield _gauge(
        "service_start_time_seconds",
        "When a service of a process started, in seconds UTC.",
        (*label, "service"),
        (
            ((name, service), status.started / SECOND_NS)
            for name, host in select_statuses(results, HostStatus).items()
            for service, status in host.services.items()
        ),
    )
    yield _counter(
        "process_crashes",
        "Crashes of a process or of a service in it. Orderly stops do not count.",
        label,
        (((name,), host.crashes) for name, host in select_statuses(results, HostStatus).items()),
    )
    supervised = [child for node in select_statuses(polled, NodeStatus).values() for child in node.processes]
    yield _counter(
        "process_deaths",
        "Unexpected exits since the venue was started on this node.",
        label,
        (((process.name,), process.deaths) for process in supervised),
    )


def _cluster_metrics(
    config: ProcessConfig, polled: Mapping[str, PollResult], decoders: Mapping[str, DecoderSpec]
) -> Iterator[Metric]:
    """Yield the metrics of a cluster. One indexer's status is enough, because all indexers see the same records."""
    yield _gauge(
        "node_up",
        "1 for a node whose supervisor answered the last poll.",
        ("node",),
        (((node.name,), node.running) for node in list_nodes(config, polled)),
    )
    stores = list_stores(polled)
    yield _gauge("log_free_bytes", _FREE_BYTES, ("sequencer",), (((it.server,), it.free_bytes) for it in stores))
    faults = {(it.server, "stopped"): it.is_stopped for it in stores} | {(it.server, "damaged"): False for it in stores}
    faults |= {(it.server, "stalled"): False for it in stores}
    faults |= {(it.server, "stalled"): True for it in list_stalls(polled)}
    faults |= {(it.server, "damaged"): True for it in list_damage(polled) if it.server is not None}
    yield _gauge(
        "server_store_fault",
        "1 for a NATS server whose store has stopped, has stalled or is damaged.",
        ("server", "fault"),
        faults.items(),
    )
    indexer = select_indexer(config, polled)
    if indexer is None:
        return
    yield from _partition_metrics([indexer])
    # Each indexer counts from its own start, so switching to another indexer would make the counters jump.
    if indexer.name == list_indexers(config)[0]:
        yield from _record_metrics([indexer], decoders)
    yield _counter(
        "replica_differences", _REPLICA_DIFFERENCES, ("sequencer",), [((JETSTREAM,), len(indexer.replica_differences))]
    )
    rows, label = indexer.replication.items(), ("partition",)
    yield _gauge(
        "partition_has_leader",
        "1 if this node reaches the partition's leader.",
        label,
        (((name,), row.leader is not None) for name, row in rows),
    )
    yield _gauge(
        "partition_leader",
        "1 for the NATS server that leads the partition.",
        (*label, "server"),
        (((name, row.leader), 1) for name, row in rows if row.leader is not None),
    )
    yield _gauge(
        "partition_follower_caught_up",
        "1 for a follower that has caught up with the leader.",
        (*label, "server"),
        (((name, server), caught_up) for name, row in rows for server, caught_up in row.followers.items()),
    )
    yield _gauge(
        "partition_bytes",
        "Bytes of the partition's log on each NATS server.",
        label,
        (((name,), row.bytes) for name, row in rows),
    )


def _partition_metrics(statuses: Iterable[SequencerStatus | IndexerStatus]) -> Iterator[Metric]:
    partitions = [partition for status in statuses for partition in status.partitions]
    label = ("partition",)
    yield _gauge(
        "position",
        "End of a partition at a level: a count of records.",
        ("partition", "level"),
        (((p.name, level), end) for p in partitions for level, end in p.levels.items()),
    )
    yield _gauge("epoch", "The partition's current epoch.", label, (((p.name,), p.epoch) for p in partitions))
    yield _gauge("streams", "Streams in the partition.", label, (((p.name,), p.streams) for p in partitions))


def _record_metrics(
    statuses: Collection[SequencerStatus | IndexerStatus], decoders: Mapping[str, DecoderSpec]
) -> Iterator[Metric]:
    labels = ("partition", "writer", "tag")
    appended = _by_writer((status.appended for status in statuses), decoders)
    absorbed = _by_writer((status.absorbed for status in statuses), decoders)
    yield _counter("records_appended", "Published records that were appended.", labels, appended.items())
    yield _counter("absorbed", "Published records that were absorbed as duplicates.", labels, absorbed.items())


def _by_writer(sequencers: Iterable[RecordCounts], decoders: Mapping[str, DecoderSpec]) -> dict[tuple[str, ...], float]:
    """Sum a counter by partition, writer kind and tag. Stream names may contain member names, so are not labels."""
    counts: dict[tuple[str, ...], float] = {}
    for partitions in sequencers:
        for partition, streams in partitions.items():
            for stream, by_tag in streams.items():
                writer = _writer_of(partition, stream, decoders)
                for tag, count in by_tag.items():
                    key = (partition, writer, tag if tag in ("a", "b") else "")
                    counts[key] = counts.get(key, 0) + count
    return counts


def _writer_of(partition: str, stream: str, decoders: Mapping[str, DecoderSpec]) -> str:
    # Heartbeats have a label of their own, so that the matcher's count shows only trading.
    if stream in ("heartbeat", "clock"):
        return stream
    if stream in ("refdata", "moved-orders") or is_command_stream(stream):
        return "operator"
    if stream.startswith(("orders/", "gateways/")):
        return "gateway"
    return next((kind for kind, spec in decoders.items() if spec.writes(partition, stream)), "other")


def _log_metrics(sequencers: Mapping[str, SequencerStatus]) -> Iterator[Metric]:
    label = ("sequencer",)
    logs = [((name,), status.log) for name, status in sequencers.items()]
    yield _gauge("log_segments", "Segments of the log.", label, ((key, log.segments) for key, log in logs))
    yield _gauge("log_bytes", "Bytes of the log.", label, ((key, log.bytes) for key, log in logs))
    yield _gauge(
        "log_unsettled_bytes",
        "Bytes appended and not yet durable.",
        label,
        ((key, log.unsettled_bytes) for key, log in logs),
    )
    yield _gauge("log_free_bytes", _FREE_BYTES, label, ((key, log.free_bytes) for key, log in logs))
    yield _gauge(
        "log_sync_seconds_median",
        "Median time of the last syncs.",
        label,
        (((name,), status.log.sync_us_p50 * MICROSECOND_NS / SECOND_NS) for name, status in sequencers.items()),
    )
    yield _histogram(
        "log_sync_seconds",
        "Time to write and sync each group of blocks.",
        "sequencer",
        {name: status.log.sync_times for name, status in sequencers.items()},
    )
    retained = [(name, status.retention) for name, status in sequencers.items() if status.retention is not None]
    yield _gauge(
        "log_free_point_bytes",
        "Oldest log offset still needed, as of the last time history was due for retention.",
        label,
        (((name,), retention.free_point) for name, retention in retained),
    )
    yield _gauge(
        "log_segments_retained",
        "Segments processed by retention since start-up.",
        label,
        (((name,), retention.segments) for name, retention in retained),
    )
    yield _counter(
        "rejected_peers",
        "Peers rejected for a protocol or authorization error.",
        label,
        (((name,), status.rejected_peers) for name, status in sequencers.items()),
    )
    yield _counter(
        "replica_differences",
        _REPLICA_DIFFERENCES,
        label,
        (((name,), len(status.replica_differences)) for name, status in sequencers.items()),
    )


def _decoder_metrics(statuses: Iterable[DecoderHostStatus], health: Health) -> Iterator[Metric]:
    decoders = [decoder for status in statuses for decoder in status.decoders]
    labels = ("decoder", "partition", "tag")
    keys = [(decoder.kind, decoder.partition, decoder.tag or "") for decoder in decoders]
    yield _gauge(
        "decoder_position",
        "Records of its partition that a decoder has read; for a clock, its stream end.",
        labels,
        ((key, decoder.position) for key, decoder in zip(keys, decoders, strict=True)),
    )
    yield _counter(
        "decoder_rewinds",
        "Times a decoder rewound because an epoch ended below its read position.",
        labels,
        ((key, decoder.rewinds) for key, decoder in zip(keys, decoders, strict=True)),
    )
    differing = {(difference.decoder, difference.partition) for difference in health.state_differences}
    pairs = {(entry.kind, entry.partition) for entry in decoders if entry.checkpoint is not None} | differing
    yield _gauge(
        "replica_states_differ",
        "1 if the replicas of a decoder have different states.",
        ("decoder", "partition"),
        ((pair, float(pair in differing)) for pair in sorted(pairs)),
    )
    yield _gauge(
        "checkpoint_hold_seconds_longest",
        "Longest decoder pause caused by a checkpoint.",
        labels,
        (
            (key, decoder.checkpoint.longest_pause_ns / SECOND_NS)
            for key, decoder in zip(keys, decoders, strict=True)
            if decoder.checkpoint is not None  # clocks have no checkpoints
        ),
    )
    yield _counter(
        "checkpoint_child_failures",
        "Checkpoints whose child process could not start, died or was stuck.",
        labels,
        (
            (key, decoder.checkpoint.child_failures)
            for key, decoder in zip(keys, decoders, strict=True)
            if decoder.checkpoint is not None
        ),
    )


def _audit_metric(hosts: Iterable[DecoderHostStatus], mismatches: set[str]) -> Metric:
    return _gauge(
        "audit_difference",
        "1 if an auditor found published output that differs from replay.",
        ("partition",),
        (((partition,), partition in mismatches) for partition in sorted(_list_audited(hosts) | mismatches)),
    )


def _trading_metrics(totals: Mapping[str, PartitionTotals], symbols: _SymbolLabels) -> Iterator[Metric]:
    labels = ("partition", "symbol")
    texts = {"orders": "Accepted new orders.", "trades": "Trades.", "volume": "Traded quantity, as in OrderQty(38)."}
    sums: dict[str, dict[tuple[str, str], float]] = {name: {} for name in texts}
    for partition, total in totals.items():
        for (name, symbol), value in total.counts.items():
            if (label := symbols.find(symbol)) is not None:
                sums[name][partition, label] = sums[name].get((partition, label), 0) + float(value)
    for name, text in texts.items():
        yield _counter(name, text, labels, sums[name].items())


def _market_metrics(
    totals: Mapping[str, PartitionTotals], faults: _ReportedFaults, symbols: _SymbolLabels
) -> Iterator[Metric]:
    markets = {partition: total.latest for partition, total in totals.items() if total.latest is not None}
    yield _gauge(
        "resting_orders",
        "Live orders, in the books or waiting.",
        ("partition",),
        (((partition,), market.resting_orders) for partition, market in markets.items()),
    )
    phases = {partition: dict.fromkeys(halted, TradingPhase.HALTED.name) for partition, halted in faults.halted.items()}
    phases |= {partition: market.phases for partition, market in markets.items()}
    yield _gauge(
        "instrument_status",
        "1 for an instrument's current status.",
        ("partition", "symbol", "status"),
        _list_statuses(phases, symbols),
    )
    yield _gauge(
        "kill_switches",
        "Active kill switches.",
        ("partition", "scope"),
        (
            ((partition, scope), counts[scope])
            for partition, counts in faults.kill_switches.items()
            for scope in map(str.lower, KillScope.__members__)
            if counts[scope] or partition in markets
        ),
    )


def _band_metric(hosts: Iterable[DecoderHostStatus]) -> Metric:
    blocked = list(list_blocked_by_band(hosts).items())[:NAMED_INSTRUMENTS]
    return _gauge(
        "band_blocked_participants",
        "Participants that the price band keeps rejecting while nothing trades. Absent for other instruments.",
        ("symbol",),
        (((symbol,), participants) for symbol, participants in blocked),
    )


def _list_statuses(markets: Mapping[str, Mapping[str, str]], symbols: _SymbolLabels) -> Samples:
    """Yield one sample for each possible status of each instrument that has its own label.

    The other instruments share OTHER_SYMBOLS. A limited number of halted ones are named anyway, so that the alert can
    say which instrument is halted.
    """
    spare_names = NAMED_INSTRUMENTS
    for partition, market in markets.items():
        phases: dict[str, set[str]] = {}
        for symbol, current in market.items():
            # If the contract was moved, its former partition still lists it, and does not know that it has been
            # settled.
            if symbol in symbols.settled:
                continue
            if symbol in symbols.named:
                phases[symbol] = {current}
            elif current == TradingPhase.HALTED.name and spare_names:
                spare_names -= 1
                yield (partition, symbol, current.lower()), 1
            else:
                phases.setdefault(OTHER_SYMBOLS, set()).add(current)
        for symbol, present in phases.items():
            yield from (((partition, symbol, phase.lower()), phase in present) for phase in TradingPhase.__members__)


def _delivery_metrics(gateways: Mapping[str, GatewayStatus]) -> Iterator[Metric]:
    yield _histogram(
        "order_latency_seconds",
        "Time from reading a new order to writing its first report.",
        "gateway",
        {name: status.order_latency for name, status in gateways.items()},
    )
    waits = (((name,), status.input_wait_ms / 1000) for name, status in gateways.items())
    yield _gauge("input_wait_seconds", "Age of the oldest order that waits for its turn.", ("gateway",), waits)
    yield from _drop_copy_metrics(gateways)
    yield from _client_metrics(gateways)


def _drop_copy_metrics(gateways: Mapping[str, GatewayStatus]) -> Iterator[Metric]:
    rows = [row for status in gateways.values() for row in status.sessions if row.purpose == "drop_copy"]
    unread, logged_on = select_unread(rows), {row.name for row in rows if row.connected}
    ages = sorted(((name, it.age_ms / 1000) for name, it in unread.items()), key=lambda age: -age[1])
    yield _gauge(
        "drop_copy_unread_seconds",
        "Age of the oldest report that any drop copy is not known to have received.",
        (),
        [((), age) for _, age in ages[:1]],
    )
    yield _gauge(
        "session_drop_copy_unread_seconds",
        "Age of a drop-copy session's oldest unread report.",
        ("session",),
        (((name,), age) for name, age in ages[:NAMED_SESSIONS]),
    )
    lags = {
        (row.gateway, row.name): lag
        for row in rows
        if (row.connected or row.name not in logged_on) and (lag := _count_lag(row, unread.get(row.name))) is not None
    }
    yield _gauge(
        "drop_copy_lag_records",
        "The largest backlog of a drop-copy session.",
        ("gateway",),
        (
            ((name,), max((lags.get((row.gateway, row.name), 0) for row in status.sessions), default=0))
            for name, status in gateways.items()
            if "drop_copy" in status.purposes
        ),
    )
    yield _gauge(
        "session_drop_copy_lag_records",
        "User stream records by which a drop-copy session is behind.",
        ("gateway", "session"),
        sorted(lags.items(), key=lambda lag: -lag[1])[:NAMED_SESSIONS],
    )


def _count_lag(row: SessionStatus, unread: UnreadReports | None) -> int | None:
    """Return the number of records by which a drop copy is behind, or None if that is unknown.

    A record that was sent counts as lag only once its acknowledgement is overdue. A client acknowledges by answering a
    TestRequest, so a healthy client would otherwise seem to lag between two TestRequests.
    """
    if unread is None or (row.connected and unread.age_ms < OVERDUE_MS):
        return row.drop_copy_lag
    return max(unread.records, row.drop_copy_lag or 0)


def _client_metrics(gateways: Mapping[str, GatewayStatus]) -> Iterator[Metric]:
    yield _counter(
        "client_events",
        "Rejects, resend requests and other events of FIX clients.",
        ("gateway", "purpose", "event"),
        (
            ((name, purpose, event.value), counts.get(event, 0))
            for name, status in gateways.items()
            for purpose, counts in status.client_events.items()
            for event in ClientEvent
        ),
    )
    yield _counter(
        "session_events",
        "What a session's clients have done.",
        ("gateway", "session", "purpose", "event"),
        (
            ((*key, row.purpose, event.value), row.events.get(event, 0))
            for key, row in _select_sessions(gateways)
            if row.connected or row.events
            for event in ClientEvent
        ),
    )
    yield from _rejected_logon_metrics(gateways)


def _rejected_logon_metrics(gateways: Mapping[str, GatewayStatus]) -> Iterator[Metric]:
    counts: Counter[str] = Counter()
    for status in gateways.values():
        counts.update({row.name: row.rejected_logons for row in status.sessions if row.rejected_logons})
    yield _gauge(
        "recent_rejected_logons",
        "The most Logons with valid credentials that one session has had rejected in the last 15 minutes.",
        (),
        [((), max(counts.values(), default=0))] if gateways else [],
    )
    yield _gauge(
        "session_recent_rejected_logons",
        "A session's Logons with valid credentials that were rejected in the last 15 minutes.",
        ("session",),
        (((name,), count) for name, count in counts.most_common(NAMED_SESSIONS)),
    )


def _select_sessions(gateways: Mapping[str, GatewayStatus]) -> list[tuple[tuple[str, str], SessionStatus]]:
    """Return the sessions that get series, with their labels. Sessions whose clients reject reports have priority."""
    rows = [((name, session.name), session) for name, status in gateways.items() for session in status.sessions]

    def rank(row: tuple[object, SessionStatus]) -> tuple[bool, bool, bool]:
        _, session = row
        return ClientEvent.REPORT_REJECTED not in session.events, not session.connected, session.next_in in (None, 1)

    return sorted(rows, key=rank)[:NAMED_SESSIONS]


def _gateway_metrics(gateways: Mapping[str, GatewayStatus]) -> Iterator[Metric]:
    rows, labels = _select_sessions(gateways), ("gateway", "session")
    yield _gauge(
        "sessions_logged_on",
        "Sessions that are logged on.",
        ("gateway",),
        (((name,), sum(row.connected for row in status.sessions)) for name, status in gateways.items()),
    )
    yield _gauge(
        "session_connected",
        "1 for a session that is logged on.",
        labels,
        ((key, row.connected) for key, row in rows),
    )
    yield _gauge(
        "session_in_flight",
        "Orders sequenced for a session and not yet answered.",
        labels,
        ((key, row.in_flight) for key, row in rows),
    )
    yield _gauge(
        "session_next_in",
        "Next expected inbound MsgSeqNum.",
        labels,
        ((key, row.next_in) for key, row in rows),
    )
    yield _gauge("session_next_out", "Next outbound MsgSeqNum.", labels, ((key, row.next_out) for key, row in rows))
    yield _gauge(
        "gateway_position",
        "Records of a user partition that a gateway has read.",
        ("gateway", "partition"),
        (
            ((name, partition), reading.position)
            for name, status in gateways.items()
            for partition, reading in status.user_partitions.items()
        ),
    )
    yield _counter(
        "rejects",
        "Rejects of client messages, by the code in Text(58).",
        ("gateway", "code"),
        (((name, code), status.rejections.get(code, 0)) for name, status in gateways.items() for code in CODES),
    )
    yield _counter(
        "gateway_events",
        "Gateway events, by name.",
        ("gateway", "event"),
        (((name, event), n) for name, status in gateways.items() for event, n in asdict(status.counters).items()),
    )


def _http_metrics(servers: Iterable[HttpServerStatus]) -> Iterator[Metric]:
    """Yield the HTTP metrics by process. A ledger service and a monitor in the same process are added together."""
    counts: Counter[tuple[str, ...]] = Counter()
    wrong_tokens: Counter[tuple[str, ...]] = Counter()
    for server in servers:
        wrong_tokens[(server.name,)] += server.wrong_tokens
        counts.update({(server.name, reason): count for reason, count in server.http_disconnects.items()})
    text = "HTTP and WebSocket connections closed to protect a port."
    yield _counter("http_disconnects", text, ("process", "reason"), counts.items())
    yield _counter("http_wrong_tokens", "Wrong tokens and sign-in codes.", ("process",), wrong_tokens.items())


def _ledger_metrics(ledgers: Mapping[str, LedgerStatus]) -> Iterator[Metric]:
    label = ("process",)
    rows = [((name,), status) for name, status in ledgers.items()]
    # Only a ready service exports the values of its view. While a restarted service rebuilds the view, they would drop
    # and then rise again.
    ready = [(key, row) for key, row in rows if row.ready]
    yield _gauge(
        "ledger_index",
        "Id of the last transaction at a stage of the pipeline.",
        (*label, "index"),
        (((*key, index), value) for key, row in rows for index, value in asdict(row.indexes).items()),
    )
    yield _gauge(
        "ledger_in_flight",
        "Submitted operations that are not committed yet.",
        label,
        ((key, row.in_flight) for key, row in rows),
    )
    yield _gauge(
        "ledger_waiting_requests",
        "Requests that wait for room in the pipeline.",
        label,
        ((key, row.waiting_requests) for key, row in rows),
    )
    yield _gauge("ledger_accounts", "Ledger accounts.", label, ((key, row.accounts) for key, row in ready))
    yield _gauge(
        "ledger_overdrawn_accounts",
        "Credit-checked participants that are beyond a line, and so blocked.",
        label,
        ((key, row.overdrawn) for key, row in ready),
    )
    yield _gauge("ledger_holds", "Open holds.", label, ((key, row.holds) for key, row in ready))
    yield _counter(
        "ledger_transactions",
        "Committed transactions, by status.",
        (*label, "status"),
        (((*key, status), count) for key, row in rows for status, count in row.transactions.items()),
    )
    yield _counter(
        "ledger_alerts",
        "Clearing alerts over the ledger's whole history, by reason.",
        (*label, "reason"),
        (((*key, kind), count) for key, row in ready for kind, count in row.alerts.items()),
    )
    yield _counter(
        "ledger_failed_submissions",
        "Requests to submit that failed, by error code.",
        (*label, "code"),
        (((*key, code), count) for key, row in rows for code, count in row.failed_submissions.items()),
    )
    yield _counter(
        "ledger_log_reads", "Reads of the log by queries.", label, ((key, row.log_reads) for key, row in rows)
    )
