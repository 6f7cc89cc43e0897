"""The monitor: polls the status of every process and derives metrics and health from it.

Polling runs in the background and requests are served from the latest results, so a hung process cannot delay a scrape.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path

from prometheus_client import CollectorRegistry, generate_latest

from exchange.hosting.last_backup import load_backup_time
from exchange.hosting.polling import (
    INTERVAL_S,
    PollResult,
    StatusPoller,
    list_statuses,
    list_supervisors,
    select_statuses,
)
from exchange.hosting.process_config import ProcessConfig
from exchange.hosting.safe_mode_request import has_request
from exchange.hosting.status_client import StatusClient
from exchange.record_text import time_text
from exchange.records.partitions import COMMAND, PartitionKind
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.rules import LATEST_RULES
from exchange.reference.venue_state import VenueState
from exchange.runtime.reasons import kind_and_reason
from exchange.runtime.times import SECOND_NS, MonotonicSeconds, UtcNs
from exchange.streams.api import StreamClient, is_unexpected
from exchange.streams.certificate import Certificate
from exchange.telemetry.log import logger
from exchange.telemetry.problems import Code, Condition, Finding, Problem
from exchange.telemetry.status import (
    OK,
    DecoderHostStatus,
    Health,
    IndexerStatus,
    MonitorStatus,
    NodeStatus,
    SafeModeStatus,
    SequencerStatus,
)
from gateway.limits import GatewayLimits
from gateway.plan_log_reader import PlanLogReader
from ordinal.config.stream_capacity import count_streams
from ordinal.http.disconnects import Disconnects
from ordinal.http.tokens import Tokens
from ordinal.http.trail import Trail
from ordinal.http.wrong_tokens import WrongTokens
from ordinal.monitor import safe_mode
from ordinal.monitor.assessment import CauseHistory
from ordinal.monitor.health import HealthEvaluator
from ordinal.monitor.market_state import list_active_switches, select_markets
from ordinal.monitor.metrics import VenueCollector
from ordinal.monitor.pipeline import Pipeline, PipelineObserver
from ordinal.monitor.unapplied_edits import UnappliedEdits, load_unapplied

log = logger()

_RETRY_S = 5.0
_FILES_INTERVAL_S = 1.0
_TRANSITION_S = 30.0
"""How long a start or an orderly stop may affect health before that is logged."""
_OVERDUE_S = 10
"""How long after its time an announced result may be unpaid before that affects health."""
_TOKENS_UNREAD = Problem(Code.TOKENS_UNREAD, "the monitor has not read the plan log yet", Condition.ALL)


class HealthLog:
    """Logs changes of health, except those that a start or an orderly stop causes."""

    def __init__(self, now: MonotonicSeconds) -> None:
        self._logged = OK
        self._previous: Health | None = None
        self._in_transition: set[str] = set()
        self._quiet_until = now + _TRANSITION_S

    def observe(self, health: Health, in_transition: set[str], now: MonotonicSeconds) -> None:
        """Log any change of health. `in_transition` names the supervisors that are starting or stopping processes."""
        # Log each result one round late. A poll may find a process stopped before its supervisor has reported the
        # orderly stop.
        previous, self._previous = self._previous, health
        if in_transition - self._in_transition:
            self._quiet_until = now + _TRANSITION_S
        self._in_transition = in_transition
        if previous is None:
            return
        if previous.status == health.status == OK and not in_transition:
            self._quiet_until = now
        if previous.status != self._logged and (previous.status == OK or now >= self._quiet_until):
            reasons = {check.name: check.reason for check in previous.checks if check.reason}
            emit = log.info if previous.status == OK else log.warning
            emit("health changed", was=self._logged, now=previous.status, reasons=reasons)
            self._logged = previous.status


class Monitor:
    """The latest state of the venue, which `watch` keeps up to date."""

    def __init__(
        self, config: ProcessConfig, client: StatusClient, connect: Callable[[], dict[str, StreamClient]]
    ) -> None:
        assert config.monitor is not None
        self.config = config
        self.relay = client.relay
        """The monitor's connection to the other nodes of a cluster. None on the local engine."""
        self._connect = connect
        self.certificate = Certificate(config.monitor.tls)
        self.tokens: Tokens | None = None
        """The API tokens, or None until the plan log has been read. They stay valid if the log becomes unreachable."""
        self.entities = VenueState()
        self.steps_back = 0
        """The number of times that `venue_time` has decreased.

        It decreases when the operator sets it back, or when the partition with the latest time stops answering.
        """
        self._observed_time: UtcNs = 0
        self.rules_reason: str | None = None
        """During an upgrade: why the venue has not switched to the latest rules yet. The operator service sets it."""
        self.describe_member_outage: Callable[[], str] = str
        """Returns why the member API's orders cannot reach a gateway, or "". The web server sets it."""
        self.describe_feed_failure: Callable[[], str] = str
        """Returns why the public API has no market data, or "". The web server sets it."""
        self.on_member_seen: Callable[[str, str], None] = lambda participant, address: None
        """Called when a participant joins, or uses the member API, with the client's address. A game sets it."""
        self.unapplied_edits: UnappliedEdits | None = None
        self._has_member_tokens = False
        self._overdue = ""
        self._safe_mode: SafeModeStatus | None = None
        self.on_tokens: list[Callable[[], None]] = []
        """Called whenever `tokens` may have changed."""
        self.plan_committed = asyncio.Event()
        """Set when the plan log has been read, and after each new plan."""
        self._plan_log: PlanLogReader | None = None
        self._plan_log_failure = ""
        self._user_partitions = PartitionKind.USER.select(home.name for home in config.partitions)
        self._without_participants = set(self._user_partitions)
        self._poller = StatusPoller(client, (*config.monitor.roles, *list_supervisors(config)))
        self._evaluator = HealthEvaluator(config)
        self._collector = VenueCollector(config)
        self._registry = CollectorRegistry(auto_describe=False)
        self._registry.register(self._collector)
        self._assessment = self._evaluator.assess(self._poller.latest, time.monotonic())
        self._causes = CauseHistory()
        self._health_log = HealthLog(time.monotonic())
        self._metrics: dict[bool, bytes] = {}
        self.disconnects = Disconnects()
        self.trail = Trail(lambda: self.tokens, lambda: self.entities.token_hashes)
        self.wrong_tokens = WrongTokens(config.limits.select(GatewayLimits).failed_logons)
        self.wrong_codes = WrongTokens(config.limits.select(GatewayLimits).failed_logons, "join code")
        """Counts wrong join codes. They are kept apart from wrong tokens, so that typos cannot delay an operator."""
        self._observer = PipelineObserver(config)
        self.pipeline = Pipeline(
            venue=config.venue,
            time=datetime.now(UTC),
            health=self.health.status,
            problems={},
            stages=[],
            processes=[],
            events=[],
        )

    async def poll_once(self) -> None:
        """Poll every process once, so that the first health result is based on real data."""
        await self._poller.poll_once()
        self._observe()

    async def watch(self) -> None:
        """Poll and evaluate health until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._poller.poll_forever())
            group.create_task(self._evaluate_forever())
            group.create_task(self._follow_plan_log())
            group.create_task(self._follow_files())

    async def _follow_files(self) -> None:
        while True:  # Read in a thread, so that a stalled disk cannot block the monitor, which must report it.
            self.unapplied_edits = await asyncio.to_thread(load_unapplied, Path(self.config.data_dir))
            self._collector.last_backup = await asyncio.to_thread(load_backup_time, Path(self.config.data_dir))
            await asyncio.sleep(_FILES_INTERVAL_S)

    async def _follow_plan_log(self) -> None:
        while True:
            client = self._connect()[COMMAND]
            self._plan_log = PlanLogReader(client, self._on_entities)
            client.start()
            try:
                await asyncio.shield(client.failed)
            except Exception as error:  # the monitor must outlive any fault of the venue, in order to report it
                self._plan_log_failure = kind_and_reason(error)
                log.error("cannot follow the plan log", reason=self._plan_log_failure, exc_info=is_unexpected(error))
            finally:
                await client.close()
            await asyncio.sleep(_RETRY_S)

    def _on_entities(self, state: VenueState) -> None:
        self.entities = state
        self._plan_log_failure = ""
        self.tokens = state.index_tokens()
        self._safe_mode = safe_mode.summarize_safe_mode(state)
        self._has_member_tokens = any(token.participant is not None for token in self.tokens.values())
        served = {record.participant.user_partition for record in state.participants.values()}
        self._without_participants = set(self._user_partitions) - served
        self._collector.settled = frozenset(state.list_settled())
        symbol_partitions = PartitionKind.SYMBOL.select(home.name for home in self.config.partitions)
        self._evaluator.member_streams = count_streams(state, len(symbol_partitions))
        self._evaluator.rules = state.rules
        self.plan_committed.set()
        for callback in self.on_tokens:
            callback()

    async def _evaluate_forever(self) -> None:
        while True:
            await asyncio.sleep(INTERVAL_S)  # the first round is already evaluated
            self._observe()

    def _observe(self) -> None:
        now = time.monotonic()
        if self.venue_time < self._observed_time:
            self.steps_back += 1
        self._observed_time = self.venue_time
        self._assessment = self._evaluator.assess(self._poller.latest, now, self._without_participants)
        self._overdue = _describe_overdue(self.entities, self.venue_time, self.are_payments_held())
        self._collector.results = safe_mode.list_announced_results(self.entities)
        self._collector.is_in_safe_mode = None if self.tokens is None else self.is_in_safe_mode()
        health = self.health
        self._causes.observe(health, now)
        supervisors = select_statuses(self.polled, NodeStatus)
        self._health_log.observe(health, {name for name, status in supervisors.items() if not status.open}, now)
        self._collector.observe(self._poller.latest, health)
        self._metrics.clear()
        self.pipeline = self._observer.observe(self.polled, health, datetime.now(UTC))

    @property
    def venue_time(self) -> UtcNs:
        """The latest venue time that any partition has reported, or 0."""
        sequencers, indexers = (
            select_statuses(self.polled, SequencerStatus),
            select_statuses(self.polled, IndexerStatus),
        )
        reports = [it.partitions for it in sequencers.values()] + [it.partitions for it in indexers.values()]
        return max((partition.venue_time for partitions in reports for partition in partitions), default=0)

    @property
    def has_earlier_rules(self) -> bool:
        """Whether the venue still follows the rules of an earlier release."""
        return not self.entities.is_new and self.entities.rules < LATEST_RULES

    def is_in_safe_mode(self) -> bool:
        """Return whether the venue is in safe mode, or safe mode has been requested and is not in the log yet."""
        return self.entities.safe_mode is not None or has_request(self.config.data_dir)

    def are_payments_held(self) -> bool:
        """Return whether payouts are on hold, because of safe mode or of a venue-wide kill switch."""
        switches = list_active_switches(list_statuses(self.polled, DecoderHostStatus))
        return self.is_in_safe_mode() or any(it.scope == "venue" for it in switches)

    def select_halted(self, symbols: Iterable[str]) -> set[str]:
        """Return those of `symbols` that were halted at the last poll."""
        markets = select_markets(list_statuses(self.polled, DecoderHostStatus)).values()
        phases = [market.trading.phases for market in markets if market.trading is not None]
        return {symbol for symbol in symbols if any(it.get(symbol) == TradingPhase.HALTED.name for it in phases)}

    def is_plan_log_alive(self) -> bool:
        """Return whether the `command` partition, which holds the plan log, accepted records at the last poll."""
        return any(check.name == COMMAND and check.alive for check in self._assessment.findings)

    @property
    def health(self) -> Health:
        """The latest health. It is `failed` until the plan log has been read, as no token is accepted before then."""
        assessment, established = self._assessment, self._causes.established
        if self.tokens is None:
            return assessment.add(Finding("tokens", (_TOKENS_UNREAD,)), is_fatal=True).summarize(established)
        if self._has_member_tokens and (outage := self.describe_member_outage()):
            problem = Problem(Code.MEMBER_API_DOWN, outage, Condition.ALL)
            assessment = assessment.add(Finding("member API", (problem,)), is_fatal=True)
        for finding in self._check_own_work():
            assessment = assessment.add(finding)
        return assessment.summarize(established)

    def _check_own_work(self) -> Iterator[Finding]:
        """Yield the problems that only the monitor knows, and that do not fail the venue."""
        if self._plan_log_failure:
            reason = f"changes of tokens do not reach the monitor: {self._plan_log_failure}"
            yield Finding.from_fault("tokens", Code.TOKENS_UNREAD, reason)
        if failure := self.describe_feed_failure():
            reason = f"its market data feed has failed: {failure}"
            yield Finding.from_fault("public API", Code.PUBLIC_FEED_FAILED, reason)
        if self.has_earlier_rules:
            reason = self.rules_reason or f"the rules of release {self.entities.rules.release} still apply"
            yield Finding.from_fault("rules", Code.UPGRADE_INCOMPLETE, reason)
        if self.unapplied_edits is not None and (reason := self.unapplied_edits.explain(self.entities)):
            yield Finding.from_fault("config", Code.EDITS_NOT_APPLIED, reason)
        if self.is_in_safe_mode():
            yield Finding.from_fault(safe_mode.CHECK, Code.SAFE_MODE, safe_mode.explain_check())
        elif self._overdue:
            yield Finding.from_fault("settlements", Code.PAYMENT_OVERDUE, self._overdue)

    @property
    def polled(self) -> Mapping[str, PollResult]:
        """The latest poll result of each process, by name."""
        return self._poller.latest

    def status(self) -> MonitorStatus:
        """Return the monitor's own status, which includes the health result for `ordinal status`."""
        end = 0 if self._plan_log is None else self._plan_log.end
        return MonitorStatus(
            ready=True,
            health=self.health,
            safe_mode=self._safe_mode,
            announced_results=safe_mode.list_announced_results(self.entities),
            last_backup=self._collector.last_backup or 0,
            plan_log=end,
            http_disconnects=self.disconnects.counts,
            wrong_tokens=self.wrong_tokens.count + self.wrong_codes.count,
            certificate_problems=self.certificate.list_problems(datetime.now(UTC)),
        )

    def render_metrics(self, has_sessions: bool) -> bytes:
        """Return the metrics in the Prometheus text format, with or without the series that name sessions.

        They are rendered once per poll, so that a flood of scrapes cannot occupy the event loop.
        """
        if has_sessions not in self._metrics:
            lines = generate_latest(self._registry).splitlines(keepends=True)
            self._metrics[has_sessions] = b"".join(line for line in lines if has_sessions or b'session="' not in line)
        return self._metrics[has_sessions]


def _describe_overdue(entities: VenueState, now: UtcNs, is_held: bool) -> str:
    """Return the reason of the check `settlements`, or "" if no payment is overdue."""
    overdue = [it for it in entities.announced.values() if it.settles_at + _OVERDUE_S * SECOND_NS <= now]
    if not overdue:
        return ""
    first = min(overdue, key=lambda result: result.settles_at)
    others = f" and {len(overdue) - 1} more" if len(overdue) > 1 else ""
    problem = f"the payment of {first.symbol}{others} has been due since {time_text(first.settles_at)}"
    cause = "the venue's kill switch holds it" if is_held else "the monitor's log has the cause"
    return f"{problem}; {cause}"
