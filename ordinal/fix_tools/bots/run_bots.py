"""The bots' process: `python -m ordinal.fix_tools.bots.run_bots PLAN`."""

import asyncio
import signal
import sys
import time
from contextlib import suppress
from itertools import cycle
from pathlib import Path
from random import Random

import msgspec
import uvloop

from exchange.hosting.termination import exit_with_supervisor
from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import start_awaited, watch_process
from exchange.runtime.times import MILLISECOND_NS
from exchange.telemetry.log import logger, set_up_server_logging
from exchange.telemetry.status import ProcessStatus
from exchange.telemetry.status_socket import serve_status
from gateway.fix.codec.fields import Fields
from ordinal.config.checks import check_bot_names
from ordinal.config.entity_checks import Entities
from ordinal.config.venue import BOTS
from ordinal.errors import CommandError
from ordinal.fix_tools.bots.market_model import BotInstrument, MarketModel
from ordinal.fix_tools.bots.plan import BotPlan
from ordinal.fix_tools.bots.strategies import Strategy, make_market, take_liquidity
from ordinal.fix_tools.bots.trader import Trader
from ordinal.fix_tools.session import ClientSession, LogonSettings
from ordinal.history.venue_log import read_entities

_STEP_S = 0.25
"""All bots act at the same moments, because the venue spends more CPU on a wake-up than on an order."""
_STEPS_PER_SAVE = 8
_RECONNECT_S = 1.0
_ENTITIES_RETRY_S = 5.0

log = logger()


class _Bot:
    """Runs a strategy over one FIX session."""

    def __init__(self, plan: BotPlan, name: str, strategy: Strategy) -> None:
        self.trader = Trader(f"{time.time_ns() // MILLISECOND_NS:x}")
        self._name = name
        self._logons = [
            LogonSettings(host, port, name, plan.target, plan.bots.password) for host, port in plan.addresses
        ]
        self._strategy = strategy
        self._random = Random(f"{plan.bots.seed}/{name}")
        self._session: ClientSession | None = None
        self._logged_problems: set[str] = set()

    async def stay_connected(self) -> None:
        """Log on, and do so again whenever the session ends. When canceled, cancel all orders and log out."""
        for logon in cycle(self._logons):
            session = ClientSession(logon, self._on_message)
            try:
                async with session.open(cancel_on_disconnect=True):
                    self._logged_problems.clear()
                    await self._trade(session)
            except CommandError as error:
                self._warn_once("bot disconnected", error.lines[0])
            await asyncio.sleep(_RECONNECT_S)

    async def _trade(self, session: ClientSession) -> None:
        self.trader.cancel_all()
        self._session = session
        try:
            await session.wait_until(lambda: False)
        finally:
            self._session = None
            self.trader.cancel_all()
            session.send_requests(self.trader.take_requests())

    def step(self, markets: list[MarketModel]) -> None:
        """Act on every instrument, if logged on."""
        if self._session is not None:
            for market in markets:
                if not market.is_paused:
                    self._strategy(self.trader, market, self._random, _STEP_S)
            self._session.send_requests(self.trader.take_requests())

    async def _on_message(self, fields: Fields) -> None:
        if code := self.trader.on_message(fields):
            self._warn_once("bot order rejected", code)

    def _warn_once(self, event: str, reason: str) -> None:
        if reason not in self._logged_problems:
            self._logged_problems.add(reason)
            log.warning(event, session=self._name, reason=reason)


async def run_bots(plan: BotPlan) -> None:
    """Trade until canceled."""
    entities = await _wait_for_entities(plan)
    for problem in check_bot_names(plan.bots, plan.instruments, entities):
        log.warning("bots name an unknown entity", key=problem.key, reason=problem.message)
    state_file = Path(plan.state_file)
    fair_values = _load_fair_values(state_file)
    markets = [
        MarketModel(it, plan.bots.seed, fair_values.get(_format_key(it), it.price))
        for it in plan.build_instruments(entities)
    ]
    strategies = dict.fromkeys(plan.bots.makers, make_market) | dict.fromkeys(plan.bots.takers, take_liquidity)
    bots = {name: _Bot(plan, name, strategy) for name, strategy in strategies.items()}
    async with asyncio.TaskGroup() as tasks:
        for bot in bots.values():
            tasks.create_task(bot.stay_connected())
        while True:
            for _ in range(_STEPS_PER_SAVE):
                for market in markets:
                    market.advance(_STEP_S)
                for bot in bots.values():
                    bot.step(markets)
                await asyncio.sleep(_STEP_S)
            _save_fair_values(state_file, markets)


async def _wait_for_entities(plan: BotPlan) -> Entities:
    """Read the venue's entities. In a container, the bots may start before the venue has published them."""
    logged_reason = None
    while True:
        try:
            entities = await asyncio.to_thread(read_entities, plan.operator)
            if plan.find_participants(entities) and plan.build_instruments(entities):
                return entities
            reason = "the venue has none of the bots' sessions, or none of their instruments"
        except CommandError as error:
            reason = error.lines[0]
        if reason != logged_reason:
            log.warning("bots wait for the venue", reason=reason)
            logged_reason = reason
        await asyncio.sleep(_ENTITIES_RETRY_S)


def _format_key(instrument: BotInstrument) -> str:
    """Return the key of a saved fair value. The value is in ticks, so it must not outlive its tick size."""
    return f"{instrument.symbol} {instrument.format_price(1)}"


def _load_fair_values(file: Path) -> dict[str, float]:
    try:
        return msgspec.json.decode(file.read_bytes(), type=dict[str, float])
    except FileNotFoundError:
        return {}
    except (OSError, msgspec.DecodeError) as error:
        log.warning("bots start from the configured prices", file=str(file), reason=reason_of(error))
        return {}


def _save_fair_values(file: Path, markets: list[MarketModel]) -> None:
    with suppress(OSError):  # the venue reports a full disk, and older values are good enough
        temporary = file.with_suffix(".new")
        temporary.write_bytes(msgspec.json.encode({_format_key(it.instrument): it.fair_value for it in markets}))
        temporary.replace(file)


async def _run_until_signal(plan: BotPlan) -> int:
    server = await serve_status(plan.status_path, BOTS, lambda: ProcessStatus(ready=True))
    running = start_awaited(run_bots(plan))
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, running.cancel)
    failure = watch_process()
    failure.add_done_callback(lambda _: running.cancel())
    with suppress(asyncio.CancelledError):
        await running
    server.close()
    return 1 if failure.done() else 0


if __name__ == "__main__":
    exit_with_supervisor()
    set_up_server_logging(BOTS)
    sys.exit(uvloop.run(_run_until_signal(msgspec.json.decode(Path(sys.argv[1]).read_bytes(), type=BotPlan))))
