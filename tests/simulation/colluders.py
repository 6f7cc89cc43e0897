"""Two credit-checked participants that work together to take out more money than they have.

They trade with each other at absurd prices, in tiny fills or with all their funds, and with every order type of an
ordinary member. Meanwhile their cashier tries to remove the same funds in every way that the ledger offers.
"""

import asyncio
import random
from collections.abc import Callable, Sequence
from dataclasses import replace

from msgspec import structs

from exchange.ledger.service.pipeline import WaitLevel
from exchange.records.ledger import operations as op
from exchange.records.trading.entities import Instrument
from ordinal.config.venue import Venue
from tests.simulation.hosting import CREDIT_CHECKED, FRACTIONAL, QUOTE
from tests.simulation.ledger_clients import LedgerUser, Reading
from tests.simulation.members import Member
from tests.simulation.world import MILLISECOND, SimulatedProcess

COLLUDERS = ("BOLT", CREDIT_CHECKED)
_OUTSIDER = "ACME"
_PRICES = (1, 7, 49, 1_000, 3_333, 12_000)
"""In cents. Other members trade at 10.00, where the stop prices are too."""
_PRICE_LASTS_NS = 300 * MILLISECOND
_STAKE = 20_000
"""The cents that a deposit brings, and that a large order needs."""


def check_colluders(venue: Venue) -> Venue:
    """Return the venue with both colluders credit-checked."""
    participants = (structs.replace(it, credit_check=True) if it.name in COLLUDERS else it for it in venue.participants)
    return replace(venue, participants=tuple(participants))


class Plot:
    """What the colluders have agreed: an instrument in each partition, and the price at each moment."""

    def __init__(self, rng: random.Random, busiest: str, partitions: dict[str, str]) -> None:
        other = rng.choice([symbol for symbol in partitions if partitions[symbol] != partitions[busiest]])
        self.symbols = [busiest, busiest, other]
        self._prices = [rng.choice(_PRICES) for _ in range(8)]

    def find_price(self, now: int) -> int:
        """Return the agreed price in cents. Its jumps trigger stops, which then find prices far away."""
        return self._prices[now // _PRICE_LASTS_NS % len(self._prices)]


class Colluder(Member):
    """A member whose orders follow the plot."""

    def __init__(self, name: str, venue: str, process: SimulatedProcess, port: tuple[str, int], plot: Plot) -> None:
        super().__init__(name, venue, process, port, plot.symbols)
        self._plot = plot
        self._account_rate = 0.0
        self._mass_request_rate = 1
        self._pause_ms = min(self._pause_ms, 100)

    def _order(self, cl_ord_id: bytes) -> bytes:
        """Mostly send a limit order that the accomplice's orders cross. The two swap sides with each new price."""
        if self._rng.random() < 0.4:
            return super()._order(cl_ord_id)
        symbol = self._rng.choice(self._symbols)
        side = 1 + (self.process.world.now // _PRICE_LASTS_NS + self.name.startswith(CREDIT_CHECKED)) % 2
        self._live.append((cl_ord_id, symbol, side))
        fields = cl_ord_id, symbol.encode(), side, self._time(), self._quantity_and_price(symbol, side)
        return b"11=%b\x0155=%b\x0154=%d\x0160=%b\x01%b" % fields

    def _quantity_and_price(self, symbol: str, side: int) -> bytes:
        price = self._plot.find_price(self.process.world.now)
        tiny = b"0.1" if symbol == FRACTIONAL else b"1"
        quantity = self._rng.choice((tiny, tiny, b"4", b"%d" % min(40, _STAKE // price)))
        return b"38=%b\x0140=2\x0144=%d.%02d\x01" % (quantity, price // 100, price % 100)


class Cashier(LedgerUser):
    """Submits the colluders' operations. It reads a balance, and then tries to take all of it, often twice."""

    def __init__(
        self,
        process: SimulatedProcess,
        find_server: Callable[[], SimulatedProcess],
        instruments: Sequence[Instrument],
        deposits: list[int],
        plot: Plot,
    ) -> None:
        super().__init__(process, find_server, instruments, deposits, intervenes=False)
        self._assets = [QUOTE, *(symbol for symbol in dict.fromkeys(plot.symbols) if symbol in self._scales)]

    async def run(self) -> None:
        """Send requests until `quiet` is set, and then withdraw whatever is left."""
        rng = self._rng
        setup = [*self._list_definitions(), *(self._fund(name, it) for name in COLLUDERS for it in self._assets)]
        await self._submit([*map(self._add_reference, setup)], WaitLevel.COMMITTED)
        pause_s = rng.choice((0.1, 0.3))
        while not self.quiet:
            await asyncio.sleep(rng.random() * pause_s)
            await self._read(rng.choice(COLLUDERS))
            batch = [*map(self._add_reference, self._draw_trick(self.readings[-1]))]
            if rng.random() < 0.3:
                batch.append(rng.choice((batch[0], rng.choice(self._sent))))
            await self._submit(batch, rng.choice(list(WaitLevel)))
        for name in COLLUDERS:
            await self._read(name)
            balances = self.readings[-1].balances.items()
            last = [op.Withdrawal(name, asset, total - held) for asset, (total, held) in balances if total > held]
            if last:
                await self._submit([*map(self._add_reference, last)], WaitLevel.COMMITTED)
        self.is_idle = True

    def _fund(self, account: str, asset: str) -> op.Deposit:
        return op.Deposit(account, asset, _STAKE if asset == QUOTE else 400 if asset == FRACTIONAL else 40)

    def _draw_trick(self, reading: Reading) -> list[op.Operation]:
        """Draw operations on one of the balances. The amount ignores what orders have reserved or spent since."""
        rng, account = self._rng, reading.account
        (accomplice,) = (name for name in COLLUDERS if name != account)
        asset = rng.choice((QUOTE, *self._assets))
        total, held = reading.balances.get(asset, (0, 0))
        deposit = self._fund(account, asset)
        if total <= held and rng.random() < 0.7:
            return [deposit]
        amount = max(1, rng.choice((total, total - held, (total - held) // 2, total + 1)))
        self._holds += 1
        hold = f"{self.name}.{self._holds}"
        place = op.PlaceHold(hold, account, rng.choice((accomplice, _OUTSIDER)), asset, amount, rng.choice((0, 1)))
        withdraw, withdraw_there = op.Withdrawal(account, asset, amount), op.Withdrawal(accomplice, asset, amount)
        transfer = op.Transfer(account, accomplice, asset, amount)
        tricks: tuple[list[op.Operation], ...] = (
            [withdraw],
            [withdraw, withdraw, deposit],
            [op.Transfer(account, _OUTSIDER, asset, amount), deposit],
            [transfer],
            [transfer, withdraw_there, withdraw],
            [op.Chain((transfer, withdraw_there)), deposit],
            [op.Chain((deposit, withdraw, op.Withdrawal(account, asset, deposit.amount)))],
            [place, withdraw],
            [op.PostHold(f"{self.name}.{self._holds - rng.choice((1, 2))}"), deposit],
            [op.Chain((place, op.ReleaseHold(hold), withdraw))],
            [op.Chain((place, op.PostHold(hold))), withdraw_there],
            [withdraw, op.Reversal(rng.choice(self._ids[-8:]))],
        )
        return rng.choice(tricks)
