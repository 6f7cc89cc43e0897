"""Computes the balances and positions in a sandbox's member API from each participant's deposits and fills."""

from collections import Counter
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path

import msgspec

from exchange.records.amounts import EXACT, EXACT_DECIMALS, Amount
from exchange.runtime.files import path_exists, write_private_file
from ordinal.api.errors import ApiError
from ordinal.api.ledger.responses import Balance, Balances, Booked, Holding
from ordinal.monitor.monitor import Monitor
from ordinal.sandbox.proxy.proxy import Proxy
from ordinal.web.public_api.source import MarketDataSource
from ordinal.web.valuation import Valuer

MAX_DEPOSITS = 10_000
"""The most (participant, asset) pairs that can have deposits."""

_Deposits = dict[str, dict[str, Decimal]]


class SandboxValuer(Valuer):
    """Values members without a ledger. `file` keeps the deposits across restarts."""

    proxy: Proxy

    def __init__(self, monitor: Monitor, source: MarketDataSource, file: Path) -> None:
        super().__init__(monitor, source)
        self._file = file
        self._deposits = msgspec.json.decode(file.read_bytes(), type=_Deposits) if path_exists(file) else {}

    def deposit(self, participant: str, asset: str, amount: Decimal) -> None:
        """Add to a balance. The participant need not exist yet. Raises ApiError."""
        own = self._deposits.get(participant, {})
        if asset not in own and sum(map(len, self._deposits.values())) >= MAX_DEPOSITS:
            raise ApiError("too_large", f"the sandbox has deposits for {MAX_DEPOSITS} balances; reset it")
        self._deposits[participant] = own | {asset: EXACT.add(own.get(asset, 0), amount)}
        write_private_file(self._file, msgspec.json.encode(self._deposits).decode())

    async def read_balances(self, participant: str, is_current: Callable[[Booked], bool] | None = None) -> Booked:
        """See Valuer. Nothing is reserved, because no order is checked against a balance."""
        positions = self.proxy.driver.orders.holdings.sum_positions(participant, self._monitor.entities.last_settings)
        traded, holdings = Counter[str](), {}
        for base, (cost, flows) in positions.items():
            traded.update(flows)
            price = None if cost.price is None else _format_exact(cost.price)
            amounts = {asset: _format_exact(amount) for asset, amount in flows.items()}
            holdings[base] = Holding(_format_exact(cost.quantity), price, cost.quote, amounts)
        deposits, balances = self._deposits.get(participant, {}), {}
        for asset in sorted({*traded, *deposits}):
            deposited = deposits.get(asset, Decimal(0))
            total = _format(EXACT.add(deposited, EXACT.scaleb(traded[asset], -EXACT_DECIMALS)))
            balances[asset] = Balance(
                total=total, held="0", reserved="0", available=total, credit_line="0", net_deposits=_format(deposited)
            )
        return Booked(Balances(participant, balances), {}, {}, None, holdings)


def _format_exact(amount: Amount) -> str:
    return _format(EXACT.scaleb(int(amount), -EXACT_DECIMALS))


def _format(amount: Decimal) -> str:
    return f"{EXACT.normalize(amount):f}"
