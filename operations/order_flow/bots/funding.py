"""Funds the bots' ledger accounts, so that their trades raise no overdraft alerts."""

import math
from collections import Counter
from collections.abc import Iterable
from decimal import Decimal
from pathlib import Path

from operations.ledger.api.operations import Deposit
from operations.ledger.client import connect
from operations.order_flow.bots.plan import BotPlan, Listing

_POSITION_LIMITS = 10
"""The funds of an account, as a multiple of what its largest net positions need."""


async def fund_accounts(plan: BotPlan) -> None:
    """Top up every balance that is below half of its target. Raises ApiError.

    The balance, unlike a reference, is never forgotten, so a repeated call deposits nothing more.
    """
    targets = _compute_targets(plan.listings)
    async with connect(Path(plan.ledger_socket), timeout_s=5) as ledger:
        deposits = []
        for account in plan.participants:
            balances = (await ledger.get_balances(account)).balances
            for asset, target in targets.items():
                total = int(Decimal(balances[asset].total)) if asset in balances else 0
                if total < target / 2:
                    deposits.append(Deposit(account, str(target - total), asset))
        for deposit in deposits:
            await ledger.submit(deposit)


def _compute_targets(listings: Iterable[Listing]) -> Counter[str]:
    targets: Counter[str] = Counter()
    for listing in listings:
        quantity = Decimal(listing.format_quantity(_POSITION_LIMITS * listing.position_limit))
        targets[listing.base] += math.ceil(quantity)
        targets[listing.quote] += math.ceil(quantity * Decimal(listing.format_price(listing.price)))
    return targets
