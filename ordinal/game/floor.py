"""What a game does to its venue, through the operator API and the ledger API.

A crash can interrupt any of these methods, so each can be repeated, and does only what is still missing. They raise
ApiError.
"""

import asyncio
from collections.abc import Awaitable, Collection, Mapping
from datetime import UTC, datetime
from decimal import Decimal

from exchange.records.trading.entities import Instrument
from ordinal.api.admin_messages import Apply, Keys
from ordinal.api.errors import ApiError
from ordinal.api.ledger.operations import Deposit, Operation, Submission, Withdrawal
from ordinal.client.admin import AdminClient
from ordinal.client.ledger import LedgerClient
from ordinal.client.ledger_operator import LedgerConnections
from ordinal.game.case import CURRENCY, Contract
from ordinal.web.valuation import read_member_balances

MAX_PLAYERS = 200

_LONG_AGO = datetime(2000, 1, 1, tzinfo=UTC)
_REMOVED = "removed by the teacher"
_LEDGER_POLL_S = 0.05
_LEDGER_POLLS = 100


class TradingFloor:
    """The venue, in a game's terms."""

    def __init__(self, admin: AdminClient, ledger: LedgerConnections) -> None:
        self._admin = admin
        self._ledger = ledger

    # --- contracts

    async def list_contract(self, symbol: str, contract: Contract, why: str) -> None:
        """List a contract as halted. It is first listed as closed, or a fast bot could trade before the halt."""
        instrument = Instrument(
            symbol=symbol,
            name=contract.name,
            description=contract.description or None,
            tick=f"{contract.tick:f}",
            lot="1",
            largest_order=str(2 * contract.max_position),
            cash_settled=True,
            max_price=f"{contract.max_price:f}",
            max_position=str(contract.max_position),
            closes_at=_LONG_AGO.isoformat(),
        )
        await self._admin.set_instrument(instrument, why)
        await self.stop_trading([symbol], why)

    async def start_trading(self, symbols: Collection[str], until: datetime) -> None:
        """Let the contracts trade. The matcher itself ends that at `until`, whatever becomes of the game."""
        for symbol in await self._select_listed(symbols):
            await self._admin.change_instrument(symbol, {"closes_at": until.isoformat()}, "The clock runs")
            await _allow_no_change(self._admin.resume(symbol, "The clock runs"))

    async def accept_clock(self) -> None:
        """Set venue time to the system clock if they differ, without waiting for the monitor to do so."""
        await self._admin.accept_clock("the system clock has moved during a round")

    async def stop_trading(self, symbols: Collection[str], why: str) -> None:
        """Halt the contracts, and remove their closing time. Players see `why`, and can still cancel orders."""
        listed = await self._select_listed(symbols)
        for symbol in listed:
            await _allow_no_change(self._admin.halt(symbol, why))
        for symbol in listed:
            await self._admin.change_instrument(symbol, {"closes_at": None}, why)

    async def settle(self, results: Mapping[str, Decimal]) -> None:
        """End trading in all of the contracts, and only then pay any result."""
        listed = await self._select_listed(results)
        for symbol in listed:
            await _allow_no_change(self._admin.halt(symbol, "The round is over"))
        for symbol in listed:
            await self._admin.settle(symbol, f"{results[symbol]:f}", "The round is over", confirm=True)

    async def _select_listed(self, symbols: Collection[str]) -> list[str]:
        return [it.symbol for it in (await self._admin.list_instruments()).instruments if it.symbol in symbols]

    # --- participants

    async def open_joining(self, code: str, cash: int) -> None:
        """Admit players."""
        keys = {"opening_balances": {CURRENCY: cash}, "leaderboard": True}
        await self._admin.open_joining(keys, code, MAX_PLAYERS)

    async def close_joining(self) -> None:
        """Admit no more players."""
        await self._admin.close_joining()

    async def add_house(self, participants: Collection[str]) -> None:
        """Add participants that are no players, unless they exist."""
        await self._admin.apply(Apply(participant=[{"name": it} for it in participants], merge=True, why="house bots"))

    async def replace_token(self, participant: str) -> str:
        """Revoke a participant's tokens, and return a new one."""
        await self.revoke_tokens([participant])
        return (await self._admin.add_member_tokens([participant], "new token")).secrets[participant]

    async def rename_player(self, participant: str, name: str) -> None:
        """Change the name that the screens and the results show."""
        await self._admin.change_participant(participant, {"display_name": name}, "renamed by the teacher")

    async def stop_players(self, participants: Collection[str]) -> None:
        """Cancel the players' orders. Their trades stand, since other players rely on them."""
        for participant in participants:
            await _allow_no_change(self._admin.set_kill_switch("participant", participant, why=_REMOVED))

    async def free_places(self, participants: Collection[str]) -> None:
        """Take players off the screens and out of the results."""
        tables: list[Keys] = [{"name": it, "leaderboard": False, "display_name": None} for it in participants]
        await self._admin.apply(Apply(participant=tables, merge=True, why=_REMOVED))

    async def revoke_tokens(self, participants: Collection[str]) -> None:
        """End the participants' access."""
        for token in (await self._admin.list_tokens()).tokens:
            if token.participant in participants:
                await self._admin.revoke_token(token.name)

    # --- cash and news

    async def reset_cash(self, amounts: Mapping[str, int]) -> None:
        """Give each participant exactly this much cash, once the ledger has paid out its positions."""
        problem = ""
        for _ in range(_LEDGER_POLLS):
            if not (problem := await self._ledger.call(lambda ledger: _move_cash(ledger, amounts))):
                return
            await asyncio.sleep(_LEDGER_POLL_S)
        raise ApiError("not_ready", problem)

    async def send_news(self, key: str, headline: str, text: str, participant: str | None = None) -> None:
        """Send an item to one participant or to all, unless that was done with this `key` already."""
        await self._admin.with_key(key).publish_news(headline, text, None if participant is None else [participant])


async def _move_cash(ledger: LedgerClient, amounts: Mapping[str, int]) -> str:
    """Deposit or withdraw what each participant lacks or has too much. Return what is still to do, or "" if nothing.

    Only a call that moves nothing returns "". An operation from before a crash may be booked after the balances were
    read, and the next call then finds that.
    """
    operations: dict[str, Operation] = {}
    for participant, amount in amounts.items():
        balances = (await read_member_balances(ledger, participant)).balances
        totals = {asset: Decimal(balance.total) for asset, balance in balances.items()}
        excess = totals.pop(CURRENCY, Decimal(0)) - amount
        if assets := [asset for asset, total in totals.items() if total]:
            return f"the ledger has not yet paid out the last round: {participant} still has {assets[0]}"
        if excess > 0:
            operations[participant] = Withdrawal(participant, f"{excess:f}", CURRENCY)
        elif excess < 0:
            operations[participant] = Deposit(participant, f"{-excess:f}", CURRENCY)
    if not operations:
        return ""
    outcomes = await ledger.submit_batch(Submission(it, memo="cash for a new round") for it in operations.values())
    for participant, outcome in zip(operations, outcomes, strict=True):
        if outcome.status != "ok":
            return f"the ledger cannot reset the cash of {participant}: {outcome.status}"
    return "the players' cash keeps changing"


async def _allow_no_change(command: Awaitable[object]) -> None:
    try:
        await command
    except ApiError as error:
        if error.code != "rejected":  # the matcher rejects a command whose effect the instrument has already
            raise
