"""Reads the ledger's latest transaction for a gateway's `LedgerBackpressure`."""

import asyncio
from collections.abc import Callable

from exchange.fairness.allowance import Allowance
from exchange.records.ledger.names import TRANSACTIONS
from exchange.records.partitions import CLEARING
from exchange.records.trading.entities import Participant
from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import spawn
from exchange.runtime.times import SECOND_NS, MonotonicNs
from exchange.streams.api import LogError, StreamClient, StreamClientError
from exchange.telemetry.log import logger
from gateway.clock import instant
from gateway.transport.intake import Intake

_RETRY_S = 5
_LOG_INTERVAL_NS = 60 * SECOND_NS
"""The minimum time between two log lines of the same kind."""
log = logger()


class LedgerMonitor:
    """Samples the ledger's progress for a gateway's `LedgerBackpressure`.

    It also enables that backpressure, but only while at least one participant is credit-checked. `client` is the client
    of the clearing partition. `on_failure` receives any unexpected exception.
    """

    def __init__(self, client: StreamClient, intake: Intake, on_failure: Callable[[Exception], None]) -> None:
        self._client = client
        self._intake = intake
        self._on_failure = on_failure
        self._checked: set[str] = set()
        self._sampling: asyncio.Task[None] | None = None
        self._pause_lines, self._failure_lines = Allowance(1, _LOG_INTERVAL_NS, 0), Allowance(1, _LOG_INTERVAL_NS, 0)

    def on_participant(self, participant: Participant) -> None:
        """Apply a participant's current settings."""
        if participant.credit_check:
            self._checked.add(participant.name)
        else:
            self._checked.discard(participant.name)
        self._intake.backpressure.is_enabled = bool(self._checked)

    def check(self, now: MonotonicNs) -> None:
        """Read the ledger's latest transaction if the backpressure needs it, unless a read is in progress."""
        backpressure = self._intake.backpressure
        if backpressure.must_pause and not self._pause_lines.wait_ns(now):
            self._pause_lines.charge(1, now)
            log.warning("orders slowed down for the ledger")
        if backpressure.needs_sample(now) and (self._sampling is None or self._sampling.done()):
            self._sampling = spawn(self._sample(), self._on_failure)

    def close(self) -> None:
        """Cancel the read in progress, if any."""
        if self._sampling is not None:
            self._sampling.cancel()

    async def _sample(self) -> None:
        try:
            sample = await self._client.sample_stream(CLEARING, TRANSACTIONS)
        except (ConnectionError, LogError, StreamClientError) as error:
            await self._handle_failure(error, instant().monotonic)
            return
        if sample is not None:
            self._intake.on_ledger_sample(sample, instant().monotonic)

    async def _handle_failure(self, error: Exception, now: MonotonicNs) -> None:
        if not self._intake.backpressure.has_stopped(now):
            # Keep the backpressure on, and retry at the next check. If a single failed read switched it off, all
            # waiting input would enter at once.
            return
        # No progress has been seen for seconds: reads keep failing, or the ledger has stopped. Trading must go on, so
        # stop waiting for the ledger.
        if not self._failure_lines.wait_ns(now):
            self._failure_lines.charge(1, now)
            log.warning("cannot read the ledger's progress; orders do not wait for it", reason=reason_of(error))
        self._intake.backpressure.forget_unbooked_fills()
        await asyncio.sleep(_RETRY_S)
