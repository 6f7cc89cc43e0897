"""Divides the funds of credit-checked participants among the symbol partitions (docs/internals/credit.md).

A matcher's budget request or a submission may need funds that are in the budgets of other partitions. Such a need is a
*demand*. Demands wait in one queue for each account and asset, and are served in order:

- If the spare funds do not cover the first demand, the allocator recalls the unused budgets of the other partitions.
- A budget request is granted when those partitions have responded, or after a timeout. If the spare funds are still too
  small, the request gets whatever is spare.
- A submission's demand stays first in the queue until the submission has executed. Otherwise a later budget request
  could take the recalled funds back.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable

from exchange.ledger.transactor.budgets import choose_grant, find_budget, grant_budget, revoke_budget
from exchange.ledger.transactor.builder import TransactionBuilder
from exchange.ledger.transactor.ledger import SUBMISSIONS, Demand, FundsKey, Ledger, RecallProgress
from exchange.records.amounts import pack_amount
from exchange.records.ledger.names import OPERATIONS_PREFIX
from exchange.records.trading.credit import (
    AdjustBudgets,
    BudgetReport,
    BudgetRequested,
    BudgetReturned,
    BudgetsClosed,
    RecallBudget,
)
from exchange.runtime.times import SECOND_NS, UtcNs

MAX_RECALL_NS = 2 * SECOND_NS
"""The timeout of a recall.

Without it, a demand would wait for a stopped partition for ever. So would the demands behind it in the queue, even if
the account's spare funds covered them.
"""


class Allocator:
    """Serves the ledger's `demands`. It calls back into the transactor:

    - `emit` applies and outputs a transaction.
    - `on_recall` retries a waiting submission. It is called whenever the recall for that submission may have ended.
    - `resume` replaces `on_recall` in logs from before the rule `schedules_submissions`. It takes a stream, the time,
      and whether the wait has timed out.
    """

    def __init__(
        self,
        ledger: Ledger,
        emit: Callable[[TransactionBuilder, AdjustBudgets], None],
        on_recall: Callable[[FundsKey, UtcNs], None],
        resume: Callable[[str, UtcNs, bool], None],
    ) -> None:
        self._ledger = ledger
        self._emit = emit
        self._on_recall = on_recall
        self._resume = resume
        self._due: OrderedDict[FundsKey, None] = OrderedDict()
        """The keys of the demand queues that `serve` must look at next. It is empty between input records."""

    def add(self, key: FundsKey, demand: Demand) -> None:
        """Queue a demand. Call `serve` afterwards."""
        self._ledger.demands.setdefault(key, []).append(demand)
        self._due[key] = None

    def earmark(self, key: FundsKey, number: int, now: UtcNs) -> None:
        """Queue a demand for the waiting submission `number`. Call `serve` afterwards.

        This *earmarks* the funds: they are recalled, and no later budget request gets them before `release` is called.
        """
        queue = self._ledger.demands.get(key)
        # Share the last demand if it is also for submissions and its recall has not been sent yet. A recall that was
        # already sent is not enough. A fill or a cancel may have freed more funds since then, and the submitter may be
        # counting on them. Only a new recall would fetch those funds.
        if queue and queue[-1].source == SUBMISSIONS and not queue[-1].recall:
            queue[-1].request = number
        else:
            self.add(key, Demand(SUBMISSIONS, now, number))

    def release(self, key: FundsKey, number: int) -> None:
        """End the earmark of a submission that has executed. Call `serve` afterwards.

        If several submissions share a demand, it is removed only with the last of them.
        """
        queue = self._ledger.demands[key]
        index = next(index for index, demand in enumerate(queue) if demand.source == SUBMISSIONS)
        if queue[index].request == number:
            del queue[index]
            self._due[key] = None

    def is_earmarked(self, key: FundsKey) -> bool:
        """Return whether funds are or will be recalled for a submission."""
        return any(demand.source == SUBMISSIONS for demand in self._ledger.demands.get(key, ()))

    def has_recalled(self, key: FundsKey, since: UtcNs, now: UtcNs) -> bool:
        """Return whether the recall for an account's first waiting submission has ended, or has timed out.

        `since` is the time at which the submission arrived. The recall does not time out while a partition is still
        answering earlier recalls. Otherwise the last submissions of a large batch would be rejected only because the
        batch is long.

        The timeout runs from each submission's arrival. So if a partition has stopped, all the submissions of a batch
        time out together, and not one after another.
        """
        queue = self._ledger.demands.get(key)
        if not queue or queue[0].source != SUBMISSIONS or not queue[0].recall:
            return False
        awaited = [self._ledger.recalls[partition] for partition in queue[0].awaited]
        is_coming = any(each.answered < queue[0].recall and not is_overdue(each.silent_since, now) for each in awaited)
        return not awaited or (is_overdue(since, now) and not is_coming)

    def on_report(self, partition: str, report: BudgetReport, now: UtcNs) -> None:
        """Update the demands for a matcher's report, after the report has been booked. Call `serve` afterwards."""
        demands = self._ledger.demands
        if isinstance(report, BudgetRequested):
            self.add((report.account, report.asset), Demand(partition, now, report.request, report.amount))
        elif isinstance(report, BudgetReturned):
            key = report.account, report.asset
            if report.recall and (progress := self._ledger.recalls.get(partition)):
                progress.answered, progress.silent_since = report.recall, now
            if self._ledger.state.rules.returned_funds_raise_request:
                self._raise_demands(key, partition, int(report.amount))
            if key in demands and demands[key][0].recall == report.recall and partition in demands[key][0].awaited:
                demands[key][0].awaited.remove(partition)
                self._due[key] = None
        elif isinstance(report, BudgetsClosed):
            for key in [key for key in demands if key[0] == report.account]:
                demands[key] = [demand for demand in demands[key] if demand.source != partition]
                self._due[key] = None

    def remove(self, source: str) -> None:
        """Drop all demands with this `source`. Any demands behind them are served at the next clock tick."""
        demands = self._ledger.demands
        for key in list(demands):
            demands[key] = [demand for demand in demands[key] if demand.source != source]
            if not demands[key]:
                del demands[key]

    def expire(self) -> None:
        """Make the next `serve` look at every queue, so that it finds the demands that have timed out."""
        self._due |= dict.fromkeys(self._ledger.demands)

    def serve(self, now: UtcNs) -> None:
        """Serve the demands that are ready, and start a recall for a demand that is first in its queue and must wait.

        This looks only at the queues that have been marked in `_due` since the last call.
        """
        demands = self._ledger.demands
        while self._due:
            key, _ = self._due.popitem(last=False)
            while demands.get(key):
                if demands[key][0].source == SUBMISSIONS:
                    self._recall(key, demands[key][0], now)
                    self._on_recall(key, now)
                    break
                if not self._is_ready(key, demands[key][0], now):
                    break
                demand = demands[key].pop(0)
                if demand.source.startswith(OPERATIONS_PREFIX):
                    self._resume(demand.source, now, is_overdue(demand.since, now))
                else:
                    self._grant(key, demand, now)
            if not demands.get(key):
                demands.pop(key, None)

    def revoke_uncovered(self, keys: Iterable[FundsKey], now: UtcNs) -> None:
        """Revoke the part of each account's budgets that its funds and credit line do not cover, as after a bust.

        A matcher that is then short of budget sends a new request.
        """
        state = self._ledger.state
        for account, asset in keys:
            if (deficit := state.find_uncovered(account, asset)) > 0:
                builder = TransactionBuilder(self._ledger, now)
                for budget in state.list_budgets(account, asset):
                    if (revoked := min(deficit, int(budget.amount))) > 0:
                        revoke_budget(builder, budget, revoked)
                        deficit -= revoked
                self._emit(builder, AdjustBudgets(account, asset))

    def _raise_demands(self, key: FundsKey, partition: str, returned: int) -> None:
        """Increase a partition's waiting request by the amount that this partition has just returned in a recall.

        A matcher requests only the difference between what it needs and its budget. Returning funds has lowered the
        budget, so the difference has grown. A grant of the original amount would be too small, and the matcher would
        ask again. Two partitions could then keep recalling the same funds from each other until their orders time out.
        """
        for demand in self._ledger.demands.get(key, ()):
            if demand.source == partition and demand.wanted is not None:
                demand.amount = pack_amount(demand.wanted + returned)

    def _is_ready(self, key: FundsKey, demand: Demand, now: UtcNs) -> bool:
        """Return whether the first demand of a queue can be served now. If not, start its recall if necessary."""
        builder = TransactionBuilder(self._ledger, now)
        budget = find_budget(builder, demand.source, *key)
        if is_overdue(demand.since, now):
            return True
        if budget:
            _, is_short = choose_grant(builder, budget, demand.wanted)
            if not is_short:
                return True
        self._recall(key, demand, now)
        return not demand.awaited

    def _recall(self, key: FundsKey, demand: Demand, now: UtcNs) -> None:
        """Start the recall for a demand, unless it has been started already."""
        if demand.recall:
            return
        builder = TransactionBuilder(self._ledger, now)
        # Send the recall even to the account's partitions that have no budget in this asset. The account may have
        # earned the asset there, in trades that are not booked yet. Those trades reach the ledger before the
        # partition's response, so waiting for the response ensures that they are counted.
        demand.awaited = [name for name in builder.state.budgets.get(key[0], ()) if name != demand.source]
        demand.recall = builder.state.last_id + 1
        builder.effects += (RecallBudget(*key, partition, demand.recall) for partition in demand.awaited)
        if builder.state.rules.recall_waits_while_answered:
            for partition in demand.awaited:
                progress = self._ledger.recalls.setdefault(partition, RecallProgress())
                if progress.answered >= progress.sent:
                    progress.silent_since = now
                progress.sent = demand.recall
        if demand.awaited:
            self._emit(builder, AdjustBudgets(*key))

    def _grant(self, key: FundsKey, demand: Demand, now: UtcNs) -> None:
        builder = TransactionBuilder(self._ledger, now)
        budget = find_budget(builder, demand.source, *key)
        assert budget is not None  # the budget still exists, because closing it would have removed this demand
        grant_budget(builder, budget, demand.request, *choose_grant(builder, budget, demand.wanted))
        self._emit(builder, AdjustBudgets(*key))


def is_overdue(since: UtcNs, now: UtcNs) -> bool:
    """Return whether the wait for a recall, which began at `since`, has timed out.

    It has also timed out if venue time has been set back to before `since`.
    """
    return not 0 <= now - since < MAX_RECALL_NS
