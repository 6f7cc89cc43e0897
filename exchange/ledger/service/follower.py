"""Handlers for the service's two subscriptions to the `transactions` stream.

The ComputeFollower receives each transaction as soon as it is sequenced, and the CommitFollower once it is durable.
"""

from collections import Counter
from collections.abc import Callable, Sequence

from exchange.ledger.service.pipeline import SubmissionPipeline
from exchange.ledger.service.view import LedgerView
from exchange.records.ledger.names import TRANSACTIONS
from exchange.records.ledger.transactions import Alert, AlertReason, Status, Transaction
from exchange.records.positions import End, Position, StreamEnd
from exchange.runtime.times import SECOND_NS, UtcNs
from exchange.streams.api import ReadGapError, ReadRun
from exchange.telemetry.log import logger

_ALERT_INTERVAL_NS = 60 * SECOND_NS
"""The minimum interval between two log lines for one kind of alert, in sequencing time.

Without it, an overdrawn account could cause a log line for every trade.
"""
log = logger()


class TransactionActivity:
    """Counts the committed transactions that this process has seen, by status, and logs their alerts."""

    def __init__(self) -> None:
        self.statuses: Counter[Status] = Counter()
        self._suppressed: Counter[AlertReason] = Counter()
        self._quiet_until: dict[AlertReason, UtcNs] = {}

    def observe(self, transactions: Sequence[Transaction]) -> None:
        """Record newly committed transactions."""
        self.statuses.update([transaction.status for transaction in transactions])
        for transaction in transactions:
            for alert in transaction.details.alerts:
                self._log_alert(transaction, alert)

    def _log_alert(self, transaction: Transaction, alert: Alert) -> None:
        if transaction.time < self._quiet_until.get(alert.reason, 0):
            self._suppressed[alert.reason] += 1
            return
        self._quiet_until[alert.reason] = transaction.time + _ALERT_INTERVAL_NS
        log.warning(
            "clearing alert",
            kind=alert.reason.name.lower(),
            transaction=transaction.id,
            account=alert.account,
            asset=alert.asset,
            reason=alert.text,
            suppressed=self._suppressed.pop(alert.reason, 0),
        )


class ComputeFollower:
    """Handles the subscription to sequenced transactions. `index` is the number of transactions sequenced so far."""

    def __init__(self, pipeline: SubmissionPipeline) -> None:
        self._pipeline = pipeline
        self.index = 0

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Set the index to the stream's end. It can decrease, because a new epoch may have lost transactions."""
        self.index = ends.get(TRANSACTIONS, 0)

    def on_truncated(self, cut: Position) -> None:
        """Stop giving provisional answers to the waiting requests. The subscription continues at the live edge."""
        self._pipeline.on_truncated()

    def on_records(self, run: ReadRun) -> None:
        """Advance the index and give provisional answers."""
        self.index = max(self.index, run.first + len(run.payloads))
        self._pipeline.on_computed(run.payloads)

    def on_level(self, end: End) -> None:
        """Do nothing: the index depends only on records."""


class CommitFollower:
    """Handles the subscription to durable transactions. Calls `on_progress` after each delivery."""

    def __init__(self, view: LedgerView, pipeline: SubmissionPipeline, on_progress: Callable[[], None]) -> None:
        self._view = view
        self._pipeline = pipeline
        self._on_progress = on_progress
        self.activity = TransactionActivity()
        self.initial_index = 0
        """The number of transactions that were already committed when the process started.

        They are not passed to `activity`, so that a restart does not count them or log their alerts again.
        """
        self.required_index = 0
        """The number of transactions that the view must have before the service is ready.

        It is the end of the `transactions` stream at the time when the service last connected.
        """

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Note how far the view must catch up."""
        self.required_index = ends.get(TRANSACTIONS, 0)

    def on_truncated(self, cut: Position) -> Position:
        """Fail the service, so that it restarts and restores its view.

        Durable records are truncated only after a data loss that the operator has accepted.
        """
        raise ReadGapError(f"{TRANSACTIONS}: durable records from position {cut} on were lost")

    def on_records(self, run: ReadRun) -> None:
        """Append transactions to the view, and answer their requests."""
        already_reported = max(0, self.initial_index - self._view.count)
        transactions = self._view.append(run.first, run.payloads, self._pipeline.waiting_stream)
        self._pipeline.on_committed(transactions)
        self.activity.observe(transactions[already_reported:])

    def on_level(self, end: End) -> None:
        """Report progress."""
        self._on_progress()
