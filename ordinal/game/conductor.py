"""Runs the rounds of a game: the teacher's commands, the clock, the news and the house bots.

The game's record says what should be, and the venue follows. Each change is first stored in the record, and then
`_align` does to the venue whatever the round's stage requires. It can be repeated. After a crash or an error, the
conductor therefore only aligns again, and needs no other recovery.

The record's clock advances only while this process runs, so a restart takes no time from the players.
"""

import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import UTC, datetime, timedelta
from decimal import Decimal

from exchange.runtime.reasons import reason_of
from exchange.runtime.times import MonotonicSeconds
from exchange.telemetry.log import logger
from ordinal.api.errors import ApiError
from ordinal.client.member import AsyncClient
from ordinal.game.case import MAX_BOTS, Case, Contract, parse_case
from ordinal.game.directory import GameDirectory
from ordinal.game.draws import Draws, estimate_result
from ordinal.game.floor import TradingFloor
from ordinal.game.house import HouseBot, Market, compute_neutral_position, is_house, name_bot
from ordinal.game.messages import Phase
from ordinal.game.observer import Observer
from ordinal.game.results import compute_results
from ordinal.game.sharing import ADDRESSES_PER_PLAYER, group_address
from ordinal.game.state import GameRecord, Round, Stage

log = logger()

_TICK_S = 0.2
_SAVE_INTERVAL_MS = 1_000
_MAX_DRIFT = timedelta(seconds=2)
"""How far the system clock may move against the round's clock, as when a laptop sleeps, before the close is moved."""
_SETTLEMENT_POLLS = 50
_NEWS_AT_ONCE = 16
"""Below the operator API's limit of unfinished requests."""
_HOUSE_CASH = 10**12


def create_record(case: Case, previous: GameRecord | None = None, first_trade: int = 0) -> GameRecord:
    """Return a game that is about to list its first round."""
    number, serial = (1, 1) if previous is None else (previous.number + 1, previous.rounds[-1].serial + 1)
    first_round = Round(number=1, serial=serial, listed_at=datetime.now(UTC))
    secret = secrets.token_hex(32)
    record = GameRecord(number=number, case=case.source, secret=secret, rounds=[first_round], first_trade=first_trade)
    if previous is not None:
        record.addresses, record.barred_addresses = previous.addresses, previous.barred_addresses
        record.earlier_games = previous.earlier_games + 1 if previous.has_started else previous.earlier_games
    return record


class Conductor:
    """Owns the game's `record`. Its commands run one at a time, and raise ApiError.

    `problem` says why the venue does not follow the record, or is empty.
    """

    def __init__(
        self,
        directory: GameDirectory,
        record: GameRecord,
        floor: TradingFloor,
        observer: Observer,
        create_client: Callable[[str], AsyncClient],
    ) -> None:
        self.record = record
        self.case = parse_case(record.case)
        self.problem = ""
        self.join_code = directory.read_access().join_code
        self._directory = directory
        self._floor = floor
        self._observer = observer
        self._create_client = create_client
        self._busy = asyncio.Lock()
        self._using_bots = asyncio.Lock()
        self._has_new_addresses = False
        self._has_continued = False
        self._is_aligned = False
        self._stored_version: int | None = None
        """The observer's version when the results were last stored."""
        self._running_since: MonotonicSeconds | None = None
        """When the round's `elapsed_ms` was current, while the clock runs."""
        self._closes_at = datetime.now(UTC)
        self._bots: list[HouseBot] = []
        self._bot_clients = AsyncExitStack()
        self._next_turns: dict[HouseBot, MonotonicSeconds] = {}

    # --- what the screens show

    @property
    def round(self) -> Round:
        """The current round."""
        return self.record.rounds[-1]

    @property
    def phase(self) -> Phase:
        """The phase of the game. A round counts as settled only once the venue has paid its results."""
        match self.round.stage:
            case "listing":
                return "waiting"
            case "closing":
                return "running" if self.round.starts else "waiting"
            case "settled" if self.record.is_stopped or self.round.number == self.case.settings.rounds:
                return "ended"
            case stage:
                return stage

    @property
    def remaining_ms(self) -> int:
        """The time on the round's clock."""
        if self.round.stage in ("closing", "settled"):
            return 0
        return 1000 * self.case.settings.round_s - self._read_clock()

    def _read_clock(self) -> int:
        unsaved_ms = 0 if self._running_since is None else int(1000 * (time.monotonic() - self._running_since))
        return min(self.round.elapsed_ms + unsaved_ms, 1000 * self.case.settings.round_s)

    # --- life cycle

    async def open(self, is_in_safe_mode: Callable[[], bool]) -> None:
        """Connect the bots, and continue the game. In safe mode, `run` continues it once that has been left."""
        async with self._busy:
            # All of them, so that no player can take the name of one that a later case needs.
            await self._floor.add_house([name_bot(index) for index in range(MAX_BOTS)])
            await self._add_bots()
            if not is_in_safe_mode():
                await self._continue_game()
            await self._observer.update_players()

    async def _continue_game(self) -> None:
        """Complete the interrupted step. A game that has not started takes the case of the latest `ordinal game`."""
        if self.round.serial == 1 and self.round.stage == "listing":
            await self._floor.open_joining(self.join_code, self.case.settings.cash)
        try:
            await self._align()
        except ApiError as error:
            if not self.record.has_started:
                raise
            self._report_problem(error)  # `run` retries, and the teacher may need the venue to remove the cause
        if not self.record.has_started and self._directory.read_next_case().source != self.record.case:
            await self._settle_round()
            await self._begin_game()
        self._has_continued = True

    async def run(self, is_in_safe_mode: Callable[[], bool]) -> None:
        """Keep the clock until cancelled. Do nothing in safe mode, which would not stop an operator's payments."""
        while True:
            await asyncio.sleep(_TICK_S)
            if is_in_safe_mode():
                continue
            try:
                async with self._busy:
                    await self._tick()
                async with self._using_bots:  # a flood of orders slows the bots down, and a pause must not wait
                    await self._run_bots()
            except (ApiError, OSError) as error:
                self._report_problem(error)
            else:
                self.problem = ""

    def _report_problem(self, error: Exception) -> None:
        if self.problem != reason_of(error):
            self.problem = reason_of(error)
            log.warning("game delayed", reason=self.problem)

    async def close(self) -> None:
        """Store the clock, and disconnect the bots."""
        await self._bot_clients.aclose()
        await self._save()

    # --- the teacher's commands. Each names the round that the teacher sees, so that a second click does no more.

    async def start(self, round_number: int) -> None:
        """Start the round's clock, or continue after a pause."""
        async with self._take_command("start", round_number, ("waiting", "paused", "running")):
            if self.round.stage == "waiting":
                # Otherwise a player could join again and again, for more signals and more cash to give itself.
                await self._floor.close_joining()
                await self._observer.update_players()
            if self.round.stage != "running":
                await self._enter("running")

    async def pause(self, round_number: int) -> None:
        """Stop the clock, and halt trading."""
        async with self._take_command("pause", round_number, ("running", "paused")):
            await self._enter("paused")

    async def end_round(self, round_number: int) -> None:
        """Settle the round before its time is up."""
        async with self._take_command("end-round", round_number, ("running", "paused", "settled", "ended")):
            await self._settle_round()

    async def next_round(self, round_number: int) -> None:
        """Settle the round if that is still due, and list the next one's contracts. After the last, the game ends."""
        async with self._take_command("next-round", round_number, ("running", "paused", "settled")):
            await self._settle_round()
            if self.phase != "ended":
                following = Round(number=round_number + 1, serial=self.round.serial + 1, listed_at=datetime.now(UTC))
                self.record.rounds.append(following)
                await self._enter("listing")

    async def end(self, round_number: int) -> None:
        """End the game. A round that has started is settled and counts."""
        async with self._take_command("end", round_number, ("waiting", "running", "paused", "settled", "ended")):
            self.record.is_stopped = True
            await self._settle_round()
            await self._save()

    async def play_again(self, round_number: int) -> None:
        """Begin a new game with the same players, and with new results unless the case fixes them."""
        async with self._take_command("again", round_number, ("ended",)):
            await self._begin_game()

    @asynccontextmanager
    async def _take_command(self, name: str, round_number: int, phases: tuple[Phase, ...]) -> AsyncIterator[None]:
        async with self._busy:
            if self.round.stage in ("listing", "closing"):  # an earlier command has not been carried out yet
                await self._align()
            if round_number != self.round.number:
                problem = f"round: {round_number} is not the current round, which is {self.round.number}"
                raise ApiError("conflict", f"{problem}; look at the screen again")
            if self.phase not in phases:
                raise ApiError("conflict", f"{name}: the game is {self.phase}; allowed while: {', '.join(phases)}")
            yield

    async def set_joining(self, is_open: bool) -> None:
        """Open or close joining. A late player gets the same cash, and the signals that each player has got."""
        async with self._busy:
            if is_open:
                self.record.barred_addresses.clear()
                await self._save()
                await self._floor.open_joining(self.join_code, self.case.settings.cash)
            else:
                await self._floor.close_joining()

    async def remove_players(self, participants: Collection[str]) -> None:
        """Remove players. Their names stay in the list of trades and in the flags of others."""
        async with self._busy:
            self.record.former_players |= {
                it: name for it, name in self._observer.players.items() if it in participants
            }
            await self._save()
        # Many players take a while, during which the clock and the other commands must go on.
        await self._floor.revoke_tokens(participants)
        if self.round.starts:  # otherwise they have no orders
            await self._floor.stop_players(participants)
        await self._floor.free_places(participants)
        if not self.record.has_started:  # they have had no signal, so nobody has gained by them
            self._keep_addresses(self.record.addresses.keys() - participants)

    async def remove_duplicates(self, address: str) -> None:
        """Remove all players but the first that have used an address, and let nobody else join from it."""
        await self._observer.update_players()
        players = [it for it, used in self.record.addresses.items() if address in used and it in self._observer.players]
        if len(players) < 2:
            raise ApiError(
                "not_found", f"address: {address!a} is not shared by several players; look at the screen again"
            )
        if address not in self.record.barred_addresses:
            self.record.barred_addresses.append(address)
        await self.remove_players(players[1:])

    # --- the players' addresses

    def note_address(self, participant: str, address: str) -> None:
        """Remember that a participant has joined from an address, or has used its token there."""
        if not is_house(participant):
            address, used = group_address(address), self.record.addresses.setdefault(participant, [])
            if address not in used and len(used) < ADDRESSES_PER_PLAYER:
                used.append(address)
                self._has_new_addresses = True

    def _keep_addresses(self, participants: Collection[str]) -> None:
        self.record.addresses = {it: used for it, used in self.record.addresses.items() if it in participants}
        self._has_new_addresses = True

    # --- stages

    async def _begin_game(self) -> None:
        await self._store_results()
        self.case = self._directory.read_next_case()
        self._keep_addresses(self.record.addresses.keys() - self.record.former_players.keys())
        self.record = create_record(self.case, self.record, self._observer.cursor)
        self._observer.forget_trades()
        await self._enter("listing")

    async def _settle_round(self) -> None:
        if self.round.stage != "settled":
            await self._enter("closing")

    async def _enter(self, stage: Stage) -> None:
        self.round.elapsed_ms, self._running_since = self._read_clock(), None
        self.round.stage, self._is_aligned = stage, False
        await self._align()

    async def _align(self) -> None:
        await self._save()
        symbols = [self.round.name_symbol(contract) for contract in self.case.contracts]
        match self.round.stage:
            case "listing":
                await self._list_round()
            case "running":
                await self._run_round(symbols)
            case "paused":
                await self._floor.stop_trading(symbols, "Paused by the teacher")
            case "closing":
                await self._close_round(symbols)
        self._is_aligned = True

    async def _list_round(self) -> None:
        cash = self.case.settings.cash
        await self._add_bots()
        if self._observer.is_joining_open:  # the case may be a new one
            await self._floor.open_joining(self.join_code, cash)
        await self._observer.update_players()
        house = {name_bot(index): _HOUSE_CASH for index in range(len(self.case.bots))}
        await self._floor.reset_cash(dict.fromkeys(self._observer.players, cash) | house)
        for contract in self.case.contracts:
            await self._floor.list_contract(self.round.name_symbol(contract), contract, "The round has not started")
        self.round.stage = "waiting"
        await self._save()

    async def _run_round(self, symbols: list[str]) -> None:
        await self._send_due_news()  # first, so that nobody can trade before everybody has a signal
        now, started = datetime.now(UTC), time.monotonic()
        self._closes_at = now + timedelta(milliseconds=self.remaining_ms)
        self.round.starts.append((now, self.round.elapsed_ms))
        await self._save()
        await self._floor.start_trading(symbols, self._closes_at)
        self._running_since = started  # only now, so that a failed attempt takes no time from the players

    async def _close_round(self, symbols: list[str]) -> None:
        """Pay the results. A round that has not run has no trades, and keeps its results secret."""
        results = dict.fromkeys(symbols, Decimal(0))
        if self.round.starts:
            results = {self.round.name_symbol(it): self._draws.draw_result(it) for it in self.case.contracts}
        await self._floor.settle(results)
        for _ in range(_SETTLEMENT_POLLS):
            await self._observer.update_trades()
            if all(symbol in self._observer.results for symbol in symbols):
                self.round.stage = "settled"
                await self._store_results()
                await self._save()
                return
            await asyncio.sleep(_TICK_S / 4)
        raise ApiError("not_ready", "the venue has not yet cleared the round's trades")

    async def _store_results(self) -> None:
        version = self._observer.version
        if self.record.has_started:
            results = compute_results(self._observer, self.case, self.record)
            await asyncio.to_thread(self._directory.write_results, results)
        self._stored_version = version

    async def _save(self) -> None:
        if self._running_since is not None:
            self.round.elapsed_ms, self._running_since = self._read_clock(), time.monotonic()
        self._has_new_addresses = False
        await asyncio.to_thread(self._directory.write_record, self.record)

    # --- a running round

    @property
    def _draws(self) -> Draws:
        return Draws(self.case, self.record.secret, self.record.earlier_games + 1, self.round.number)

    async def _tick(self) -> None:
        if not self._has_continued:
            await self._continue_game()
        if not self._is_aligned:
            await self._enter(self.round.stage)
        if self.round.stage in ("waiting", "settled") and self._stored_version != self._observer.version:
            await self._store_results()  # after a bust, a new name or a removal
        if self._has_new_addresses:
            await self._save()
        if self.round.stage != "running":
            return
        if self.remaining_ms == 0:
            await self._enter("closing")
            return
        if abs(datetime.now(UTC) + timedelta(milliseconds=self.remaining_ms) - self._closes_at) > _MAX_DRIFT:
            await self._floor.accept_clock()  # first, or the new closing time could be in the venue's past
            await self._enter("running")
        if self._read_clock() - self.round.elapsed_ms >= _SAVE_INTERVAL_MS:
            await self._save()
        await self._send_due_news()

    async def _send_due_news(self) -> None:
        for index, item in enumerate(self.case.news):
            if item.round not in (None, self.round.number) or 1000 * item.at_s > self._read_clock():
                continue
            is_sent = index in self.round.sent
            if item.to == "each" or (item.is_private and not is_sent):
                await self._send_private_news(index)
            elif not is_sent:
                await self._send_public_news(index)

    async def _send_public_news(self, index: int) -> None:
        item, neutral_positions = self.case.news[index], {}
        if item.has_signal and self.round.starts:
            for bot in self._bots:  # or the fastest program would take their outdated quotes
                await bot.cancel_orders()
            contract = self.case.find_subject(item)
            neutral_positions[self.round.name_symbol(contract)] = await self._find_neutral_positions(contract, index)
        await self._floor.send_news(f"game/{self.round.serial}/{index}", *self._draws.write_news(index))
        self.round.sent[index] = []
        self.round.neutral_positions |= neutral_positions  # stored with the item, so that it counts exactly once
        await self._save()

    async def _find_neutral_positions(self, contract: Contract, news_index: int) -> dict[int, int]:
        estimate = estimate_result(contract, self._draws.list_public_signals(contract, [*self.round.sent, news_index]))
        positions = {}
        for index, bot in enumerate(self._bots):
            if bot.settings.kind == "maker":
                market = self._describe_market(bot, contract)
                position = await bot.read_position(market)
                positions[index] = compute_neutral_position(bot.settings, market, position, estimate)
        return positions

    def _describe_market(self, bot: HouseBot, contract: Contract) -> Market:
        symbol = self.round.name_symbol(contract)
        estimate = estimate_result(contract, self._draws.list_public_signals(contract, self.round.sent))
        neutral_position = self.round.neutral_positions.get(symbol, {}).get(self._bots.index(bot), 0)
        return Market(symbol, contract, estimate, neutral_position)

    async def _send_private_news(self, index: int) -> None:
        draws, players = self._draws, self._observer.players
        if index in self.round.sent and players.keys() <= set(self.round.sent[index]):
            return
        served = self.round.sent.get(index, [])
        missing = [player for player in draws.draw_recipients(index, players) if player not in served]
        slots = asyncio.Semaphore(_NEWS_AT_ONCE)

        async def send(player: str) -> None:
            async with slots:
                key = f"game/{self.round.serial}/{index}/{player}"
                await self._floor.send_news(key, *draws.write_news(index, player), player)

        await asyncio.gather(*map(send, missing))
        self.round.sent[index] = served + missing
        await self._save()

    async def _add_bots(self) -> None:
        if [bot.settings for bot in self._bots] == list(self.case.bots):
            return
        async with self._using_bots:
            await self._bot_clients.aclose()
            self._bots, self._next_turns = [], {}
            for index, settings in enumerate(self.case.bots):
                client = self._create_client(await self._floor.replace_token(name_bot(index)))
                self._bots.append(HouseBot(settings, await self._bot_clients.enter_async_context(client)))

    async def _run_bots(self) -> None:
        # Takers go first. Just after a maker's turn, they would still see the quotes that it has canceled, and miss.
        takers = [bot for bot in self._bots if bot.settings.kind == "taker"]
        makers = [bot for bot in self._bots if bot.settings.kind == "maker"]
        for bot in (*takers, *makers):
            if time.monotonic() < self._next_turns.get(bot, 0):
                continue
            self._next_turns[bot] = time.monotonic() + bot.settings.interval_s
            for contract in self.case.contracts:
                if self.round.stage == "running" and bot.settings.contract in (None, contract.symbol):
                    await bot.act(self._describe_market(bot, contract))
