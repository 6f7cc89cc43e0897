"""Metrics from polled facts. Labels come from the config and the code, never from traffic, so their number is fixed."""

from collections.abc import Iterable, Iterator, Mapping

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from exchange.telemetry.status import ProcessStatus
from gateway.messages.order_rejects import CODES
from operations.monitoring.health import DEGRADED, FAILED, NODE, OK, Health
from operations.monitoring.status_poller import Polled

_NANOSECONDS = 1_000_000_000
_MICROSECONDS = 1_000_000

Samples = Iterable[tuple[tuple[str, ...], float]]


class VenueCollector(Collector):
    """Renders the round that was told last; a scrape asks no process anything."""

    def __init__(self) -> None:
        self._polled: Mapping[str, Polled] = {}
        self._health: Health | None = None

    def observe(self, polled: Mapping[str, Polled], health: Health) -> None:
        """Take a round of polled facts and the verdict on it."""
        self._polled, self._health = dict(polled), health

    def collect(self) -> Iterator[Metric]:
        """The metric families of the last round."""
        if self._health is None:
            return
        answered = {name: polled.status for name, polled in self._polled.items() if polled.status is not None}
        yield from _health_metrics(self._health)
        yield from _process_metrics(self._polled, answered)
        sequencers = {name: status for name, status in answered.items() if "log" in status}
        yield from _partition_metrics(sequencers)
        yield from _log_metrics(sequencers)
        yield from _decoder_metrics(answered.values(), self._health)
        yield from _gateway_metrics({name: status for name, status in answered.items() if "sessions" in status})


def _gauge(name: str, text: str, labels: tuple[str, ...], samples: Samples) -> Metric:
    family = GaugeMetricFamily(f"ordinal_{name}", text, labels=labels)
    for values, value in samples:
        family.add_metric(values, value)
    return family


def _counter(name: str, text: str, labels: tuple[str, ...], samples: Samples) -> Metric:
    family = CounterMetricFamily(f"ordinal_{name}", text, labels=labels)
    for values, value in samples:
        family.add_metric(values, value)
    return family


def _health_metrics(health: Health) -> Iterator[Metric]:
    yield _gauge(
        "health", "1 for the venue's present status.", ("status",),
        (((status,), float(status == health.status)) for status in (OK, DEGRADED, FAILED)),
    )  # fmt: skip
    yield _gauge(
        "check", "1 where a fact of a health check holds.", ("check", "fact"),
        (
            ((check.name, fact), float(getattr(check, fact)))
            for check in health.checks
            for fact in ("connected", "caught_up", "current")
        ),
    )  # fmt: skip


def _process_metrics(polled: Mapping[str, Polled], answered: Mapping[str, ProcessStatus]) -> Iterator[Metric]:
    processes = {name: status for name, status in answered.items() if name != NODE}
    label = ("process",)
    yield _gauge(
        "process_up", "1 for a process that answered the last poll.", label,
        (((name,), float(answer.status is not None)) for name, answer in polled.items() if name != NODE),
    )  # fmt: skip
    yield _gauge(
        "process_resident_bytes", "Resident memory.", label,
        (((name,), status["rss_bytes"]) for name, status in processes.items()),
    )  # fmt: skip
    yield _counter(
        "process_cpu_seconds", "CPU time used.", label,
        (((name,), status["cpu_us"] / _MICROSECONDS) for name, status in processes.items()),
    )  # fmt: skip
    yield _gauge(
        "process_start_time_seconds", "When the process started, in seconds UTC.", label,
        (((name,), status["started"] / _NANOSECONDS) for name, status in processes.items()),
    )  # fmt: skip
    supervised: list[ProcessStatus] = answered[NODE]["processes"] if NODE in answered else []
    yield _counter(
        "process_deaths", "Deaths since the venue was started on this node.", label,
        (((process["name"],), process["deaths"]) for process in supervised),
    )  # fmt: skip


def _partition_metrics(sequencers: Mapping[str, ProcessStatus]) -> Iterator[Metric]:
    partitions = [partition for status in sequencers.values() for partition in status["partitions"]]
    label = ("partition",)
    yield _gauge(
        "position", "End of a partition at a level: a count of records.", ("partition", "level"),
        (((p["name"], level), end) for p in partitions for level, end in p["levels"].items()),
    )  # fmt: skip
    yield _gauge("epoch", "The partition's present epoch.", label, (((p["name"],), p["epoch"]) for p in partitions))
    yield _gauge("streams", "Streams bound in it.", label, (((p["name"],), p["streams"]) for p in partitions))
    labels = ("partition", "writer", "tag")
    for fact, text in (("fills", "Records of a copy that filled."), ("absorbed", "Records of a copy absorbed.")):
        yield _counter(fact, text, labels, _by_writer(sequencers, fact).items())


def _by_writer(sequencers: Mapping[str, ProcessStatus], fact: str) -> dict[tuple[str, ...], float]:
    """Counts by partition, kind of writer and tag: a stream's name may hold a member's, so streams are summed."""
    counts: dict[tuple[str, ...], float] = {}
    for status in sequencers.values():
        for partition, streams in status[fact].items():
            for stream, by_tag in streams.items():
                writer = _writer_of(stream)
                for tag, count in by_tag.items():
                    key = (partition, writer, tag if tag in ("a", "b") else "")
                    counts[key] = counts.get(key, 0) + count
    return counts


def _writer_of(stream: str) -> str:
    known = {
        "tape": "matcher",
        "heartbeat": "heartbeat",
        "clock": "clock",
        "refdata": "operator",
        "operator": "operator",
    }
    if stream in known:
        return known[stream]
    return "gateway" if stream.startswith(("orders/", "gateways/")) else "partitioner"


def _log_metrics(sequencers: Mapping[str, ProcessStatus]) -> Iterator[Metric]:
    label = ("sequencer",)
    for key, text in (
        ("segments", "Segments of the log."),
        ("bytes", "Bytes of the log."),
        ("unsettled_bytes", "Bytes appended and not yet synced."),
        ("free_bytes", "Free bytes on the log's disk."),
    ):
        samples = [((name,), status["log"][key]) for name, status in sequencers.items()]
        yield _gauge(f"log_{key}", text, label, samples)
    yield _gauge(
        "log_sync_seconds_median", "Median time of the last syncs.", label,
        (((name,), status["log"]["sync_us_p50"] / _MICROSECONDS) for name, status in sequencers.items()),
    )  # fmt: skip
    retained = [(name, status["retention"]) for name, status in sequencers.items()]
    yield _gauge(
        "log_free_point_bytes", "Log offset from which on history was needed, when some was last old enough to go.",
        label, (((name,), retention["free_point"]) for name, retention in retained),
    )  # fmt: skip
    yield _gauge(
        "log_segments_retained", "Segments that retention has seen to since the start.", label,
        (((name,), retention["segments"]) for name, retention in retained),
    )  # fmt: skip
    yield _counter(
        "rejected_peers", "Peers rejected for their protocol or their rights.", label,
        (((name,), status["rejected_peers"]) for name, status in sequencers.items()),
    )  # fmt: skip
    yield _counter(
        "replica_differences", "Streams whose replicas wrote different bytes at one position.", label,
        (((name,), len(status["replica_differences"])) for name, status in sequencers.items()),
    )  # fmt: skip


def _decoder_metrics(answered: Iterable[ProcessStatus], health: Health) -> Iterator[Metric]:
    decoders = [decoder for status in answered for decoder in status.get("decoders", [])]
    labels = ("decoder", "partition", "tag")
    keys = [(decoder["kind"], decoder["partition"], decoder["tag"] or "") for decoder in decoders]
    yield _gauge(
        "decoder_position", "How far a decoder has read its partition (a clock: its stream); an end.", labels,
        ((key, decoder["position"]) for key, decoder in zip(keys, decoders, strict=True)),
    )  # fmt: skip
    yield _counter(
        "decoder_rewinds", "Times a decoder went back because an epoch ended below what it had read.", labels,
        ((key, decoder["rewinds"]) for key, decoder in zip(keys, decoders, strict=True)),
    )  # fmt: skip
    differing = {(difference.decoder, difference.partition) for difference in health.state_differences}
    pairs = dict.fromkeys((entry["kind"], entry["partition"]) for entry in decoders if "digests" in entry)
    yield _gauge(
        "replica_states_differ", "1 where the copies of a decoder have different states.", ("decoder", "partition"),
        ((pair, float(pair in differing)) for pair in pairs),
    )  # fmt: skip
    yield _gauge(
        "audit_difference", "1 for a partition in which an auditor has found what no input explains.", ("partition",),
        (
            ((decoder["partition"],), float(decoder["difference"] is not None))
            for decoder in decoders
            if "difference" in decoder
        ),
    )  # fmt: skip
    yield _gauge(
        "checkpoint_hold_seconds_longest", "The longest time for which a checkpoint held up a decoder.", labels,
        (
            (key, decoder["checkpoint_hold_ns"] / _NANOSECONDS)
            for key, decoder in zip(keys, decoders, strict=True)
            if "checkpoint_hold_ns" in decoder  # a clock takes none
        ),
    )  # fmt: skip


def _gateway_metrics(gateways: Mapping[str, ProcessStatus]) -> Iterator[Metric]:
    rows = [(name, session) for name, status in gateways.items() for session in status["sessions"]]
    labels = ("gateway", "session")
    for key, text in (
        ("connected", "1 for a session that is logged on."),
        ("in_flight", "Orders sequenced for a session and not yet answered."),
        ("next_in", "The next number expected from the session's peer."),
        ("next_out", "The next number that the session is sent."),
    ):
        # A gateway knows no numbers of a session that has never been there.
        known = (((name, row["name"]), float(row[key])) for name, row in rows if row[key] is not None)
        yield _gauge(f"session_{key}", text, labels, known)
    yield _gauge(
        "gateway_position", "How far a gateway has read a user partition; an end.", ("gateway", "partition"),
        (
            ((name, partition), reading["position"])
            for name, status in gateways.items()
            for partition, reading in status["user_partitions"].items()
        ),
    )  # fmt: skip
    yield _counter(
        "rejections", "What members were rejected, by the code in their Text(58).", ("gateway", "code"),
        (
            ((name, code), status.get("rejections", {}).get(code, 0))
            for name, status in gateways.items()
            for code in CODES
        ),
    )  # fmt: skip
    yield _counter(
        "gateway_events", "What a gateway counts, by the name that its code gives it.", ("gateway", "event"),
        (((name, event), n) for name, status in gateways.items() for event, n in status.get("counters", {}).items()),
    )  # fmt: skip
