"""Funds the bots' ledger accounts, so that their trades raise no overdraft alerts."""

import math
from collections import Counter
from collections.abc import Iterable
from decimal import Decimal
from functools import partial

from ordinal.client.ledger import LedgerClient
from ordinal.client.ledger_operator import call_ledger
from ordinal.fix_tools.bots.plan import BotInstrument, BotPlan
from ordinal.gateway.ledger_api.operations import Deposit

_FUNDING_FACTOR = 10
"""The funds of an account, as a multiple of what its largest net positions need."""


async def fund_accounts(plan: BotPlan) -> None:
    """Top up every balance that is below half of its target. Raises ApiError.

    A repeated call deposits nothing more. A fixed reference would ensure that only within the deduplication window.
    """
    await call_ledger(plan.operator, plan.ledgers, partial(_top_up, plan), timeout_s=5)


async def _top_up(plan: BotPlan, ledger: LedgerClient) -> None:
    targets = _compute_targets(plan.instruments)
    deposits = []
    for account in plan.participants:
        balances = (await ledger.get_balances(account)).balances
        for asset, target in targets.items():
            total = int(Decimal(balances[asset].total)) if asset in balances else 0
            if total < target / 2:
                deposits.append(Deposit(account, str(target - total), asset))
    for deposit in deposits:
        await ledger.submit(deposit)


def _compute_targets(instruments: Iterable[BotInstrument]) -> Counter[str]:
    targets: Counter[str] = Counter()
    for instrument in instruments:
        quantity = Decimal(instrument.format_quantity(_FUNDING_FACTOR * instrument.position_limit))
        targets[instrument.base] += math.ceil(quantity)
        targets[instrument.quote] += math.ceil(quantity * Decimal(instrument.format_price(instrument.price)))
    return targets
