"""Decides how one participant's funds in one asset are divided among budgets (docs/internals/credit.md, policy).

The policy cannot overcommit funds: the transactor limits each allocation, and the matcher each recall.
"""

import msgspec

from ordinal.exchange.records.ledger.amounts import MAX_AMOUNT, Amount, pack_amount
from ordinal.exchange.records.ledger.credit import AllocateBudget, RecallBudget

Requests = dict[str, AllocateBudget | RecallBudget]
"""The requests of one round, by the symbol partition whose budget they change."""


class Funds(msgspec.Struct, gc=False, forbid_unknown_fields=True):
    """An account's funds in one asset, as of the last transaction read. Amounts are in minor units."""

    account: str
    asset: str
    available: Amount = 0
    set_aside: Amount = 0
    budgets: dict[str, Amount] = {}
    """The amount held for each partition that trades the asset."""
    demands: dict[str, Amount] = {}
    """The budget that each partition's latest rejected order needs, until a round considers it."""
    recipient: str | None = None
    """The partition for which the last round recalled budgets."""
    deficit_recalled: bool = False
    """Whether a round has tried to cover the current deficit. Repeating it would poll the matchers."""

    def plan_round(self) -> Requests:
        """Return the next requests, or none if there is nothing more to do."""
        spare = int(self.available) - int(self.set_aside)
        recipient, self.recipient = self.recipient, None
        if recipient is not None and spare > 0:
            return self._allocate(spare, [recipient])
        for partition in list(self.demands):
            missing = int(self.demands.pop(partition)) - int(self.budgets[partition])
            others = [other for other in self.budgets if other != partition]
            if 0 < missing <= spare:
                return self._allocate(spare, [partition])
            if 0 < missing <= spare + sum(int(self.budgets[other]) for other in others):
                self.recipient = partition
                return self._recall(missing - spare, others, share=True)
        if spare > 0:
            return self._allocate(spare, list(self.budgets))
        if spare < 0 and not self.deficit_recalled:
            self.deficit_recalled = True
            return self._recall(-spare, list(self.budgets), share=False)
        return {}

    def _allocate(self, amount: int, partitions: list[str]) -> Requests:
        share, remainder = divmod(amount, len(partitions))
        requests: Requests = {}
        for index, partition in enumerate(sorted(partitions)):
            # A trade can leave more funds than budgets can hold. Asking for them would start rounds without end.
            if (part := min(share + (index < remainder), MAX_AMOUNT - int(self.budgets[partition]))) > 0:
                requests[partition] = AllocateBudget(self.account, self.asset, pack_amount(part), partition)
        return requests

    def _recall(self, amount: int, partitions: list[str], *, share: bool) -> Requests:
        # Only a matcher knows how much its open orders need, so each is asked for the whole amount.
        recall = RecallBudget(self.account, self.asset, pack_amount(min(amount, MAX_AMOUNT)), share)
        return {partition: recall for partition in partitions if self.budgets[partition]}
