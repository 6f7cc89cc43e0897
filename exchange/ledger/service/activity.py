"""Counts committed transactions and logs their alerts."""

from collections import Counter
from collections.abc import Sequence

from ordinal.exchange.records.ledger.statuses import AlertReason, Status
from ordinal.exchange.records.ledger.transactions import Alert, Transaction
from ordinal.exchange.telemetry.log import logger

_ALERT_INTERVAL_NS = 60 * 1_000_000_000
"""The minimum sequencing time between two log events for one kind of alert. Every trade may raise one."""
log = logger()


class Activity:
    """The transactions that one process has seen."""

    def __init__(self) -> None:
        self.statuses: Counter[Status] = Counter()
        self._suppressed: Counter[AlertReason] = Counter()
        self._quiet_until: dict[AlertReason, int] = {}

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
            "clearing alert", kind=alert.reason.name.lower(), transaction=transaction.id, account=alert.account,
            asset=alert.asset, reason=alert.text, suppressed=self._suppressed.pop(alert.reason, 0),
        )  # fmt: skip
