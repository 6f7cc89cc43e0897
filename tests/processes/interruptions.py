"""Interrupts real FIX engines at chosen moments, and checks that their applications still get every report.

The venue runs in the test's process, so that a gateway restarts in milliseconds. ACME-1 has one large order, which
BOLT-1 fills a lot at a time. ACME-1 and its drop copy reach their gateway through proxies. A proxy holds a recovery at
a chosen step, so no moment depends on the speed of the machine. A third engine reads ALL-DC from a gateway that is
never disturbed, and shows which reports exist.
"""

import asyncio
import os
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from enum import Enum, auto
from pathlib import Path
from unittest.mock import patch

from exchange.records.codec import encode
from exchange.records.trading.operator_commands import SessionReset
from exchange.records.trading.reference_data import SessionDisabled
from gateway.fix.dictionary.tags import Version
from gateway.limits import DEFAULT_GATEWAY_LIMITS
from gateway.messages.dictionary.message_table import Port
from gateway.messages.dictionary.wire_format import Dialect
from gateway.run_gateway import Gateway
from gateway.sessions.context import SessionContext
from tests.kit.dictionaries import SPECS, own_dictionaries
from tests.kit.fix_client import FixClient
from tests.kit.in_process_venue import COPIES, OTHER_GATEWAYS, Venue, venue
from tests.kit.narrow_link import NarrowLink, narrow_link
from tests.kit.stock_quickfix import settings
from tests.kit.waiting import DEADLINE_S, POLL_S, until
from tests.kit.wire import split_tags
from tests.processes.cut_line import Proxy
from tests.processes.quickfix_member import CHUNK_MESSAGES, Command
from tests.processes.stock_jspurefix import NODE_ENVIRONMENT, read_settings, require_jspurefix

_ROOT = Path(__file__).parents[2]
_RESEND_REQUEST = b"\x0135=2\x01"
_NUDGE_S = 0.2
_BUSY_LOGOUT_S = 8
"""The time for an orderly Logout, in place of two seconds, which a busy machine may exceed."""


class Moment(Enum):
    """When an interruption strikes. For all but the first, the engine has crashed with reports unread."""

    TRADING = auto()
    RESTART = auto()
    REQUEST_IN_TRANSIT = auto()
    """The gateway has answered the Logon, but has yet to read the ResendRequest."""
    RESEND = auto()
    """A slow handler is working through the resend."""
    BETWEEN_CHUNKS = auto()


class Engine:
    """Controls the program in quickfix_member.py, and collects what its application has received."""

    def __init__(self, name: str, process: asyncio.subprocess.Process, proxy: Proxy) -> None:
        self.name = name
        self.purpose = "drop_copy" if name in COPIES else "order_entry"
        self.proxy = proxy
        self.link: NarrowLink | None = None
        """If there is one, it is between the proxy and the gateway."""
        self.is_running = self.is_logged_on = False
        self.reports: dict[str, dict[str, str]] = {}
        """The first copy of each report, by ExecID."""
        self.cum_qty = 0
        """The highest CumQty(14) received, which numbers the fills."""
        self.flagged = 0
        """The number of reports with PossDupFlag(43) or PossResend(97)."""
        self.repeats = 0
        self.unflagged_repeats: list[str] = []
        self.session_messages: list[str] = []
        """The direction and MsgType of each, such as `sent 5`."""
        self._process = process
        self._reading = asyncio.create_task(self._read())

    async def _read(self) -> None:
        assert self._process.stdout is not None
        async for line in self._process.stdout:
            event, _, message = line.decode().strip().partition(" ")
            tags = split_tags(message)
            if not message:
                self.is_running, self.is_logged_on = event != "ended", event == "logon"
            elif tags["35"] == "8":
                is_flagged = "Y" in (tags.get("43"), tags.get("97"))
                self.flagged += is_flagged
                self.cum_qty = max(self.cum_qty, int(tags["14"]))
                self.repeats += tags["17"] in self.reports
                if self.reports.setdefault(tags["17"], tags) is not tags and not is_flagged:
                    self.unflagged_repeats.append(message)
            else:
                print(self.name, event, message)  # pytest shows these after a failure
                self.session_messages.append(f"{event} {tags['35']}")

    def route_to(self, port: int) -> None:
        if self.link is not None:
            self.link.target_port, port = port, self.link.port
        self.proxy.move_to(port)

    def send(self, command: Command) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write(command.value)

    def start(self, asks_in_chunks: bool = False) -> None:
        self.is_running = True
        self.send(Command.START_WITH_CHUNKS if asks_in_chunks else Command.START)

    async def kill(self) -> None:
        self.send(Command.KILL)
        await until(lambda: not self.is_running, POLL_S)

    async def stop(self) -> None:
        """Stop the engine in order. Its Logout reaches the gateway together with any requests that were held."""
        self.send(Command.STOP)
        await until(lambda: b"\x0135=5\x01" in self.proxy.held_requests or not self.is_running, POLL_S)
        self.proxy.release_requests()
        await until(lambda: not self.is_running, POLL_S)

    async def close(self) -> None:
        assert self._process.stdin is not None
        self._process.stdin.close()
        await self._reading
        await self._process.wait()
        self.proxy.cut()
        await self.proxy.close()


class Trial:
    """A venue and its three engines. Call `reach`, then one of INTERRUPTIONS, and then `resume` or `check`."""

    def __init__(self, running: Venue, gateways: list[Gateway], buyer: FixClient, engines: list[Engine]) -> None:
        self.order_entry, self.drop_copy, self._witness = engines
        self._venue = running
        self._gateways = gateways
        """The members' gateway, and its standby."""
        self._gateway_names = list(OTHER_GATEWAYS)
        self._buyer = buyer
        self._fills = 0
        self._witness.proxy.move_to(running.fix_port("ALL-DC").acceptor.port)
        self._route_members()

    def _route_members(self) -> None:
        for engine in self.order_entry, self.drop_copy:
            engine.route_to(self._gateways[0].ports[engine.purpose].acceptor.port)

    def _session(self, engine: Engine) -> SessionContext:
        return self._gateways[0].ports[engine.purpose].registry.sessions[engine.name]

    async def trade(self, fills: int) -> None:
        """Fill ACME-1's order this many times."""
        numbers = range(self._fills, self._fills + fills)
        self._fills += fills
        for first in range(0, fills, CHUNK_MESSAGES):
            batch = numbers[first : first + CHUNK_MESSAGES]
            await self._buyer.send(b"".join(self._buyer.order_frame(f"B{it}", "buy 1 ALFA 9.90") for it in batch))
            await self._buyer.until(f"|11=B{batch[-1]}|")

    async def _trade_until(self, condition: Callable[[], object]) -> None:
        """Wait for a condition, or for the deadline. QuickFIX notices some gaps only at the next message."""
        deadline = time.monotonic() + DEADLINE_S
        while not condition() and time.monotonic() < deadline:
            await self.trade(1)
            await asyncio.sleep(_NUDGE_S)

    # --- moments

    async def reach(self, engine: Engine, moment: Moment, fills: int) -> None:
        """Bring an engine to a moment, with at least `fills` reports on their way."""
        self.order_entry.send(Command.ORDER)
        if moment is Moment.TRADING:
            await self.trade(fills)
            return
        asks_in_chunks = moment is Moment.BETWEEN_CHUNKS
        await self._crash_with_unread_reports(engine, fills + asks_in_chunks * 2 * CHUNK_MESSAGES)
        await self.trade(3)  # a backlog, which follows the Logon reply
        flagged = engine.flagged
        engine.start(asks_in_chunks)
        if moment is Moment.RESEND:
            engine.send(Command.SLOW_DOWN)
            await until(lambda: engine.flagged > flagged or engine.cum_qty == self._fills, POLL_S)
        elif moment is not Moment.RESTART:
            engine.proxy.hold_requests_from(_RESEND_REQUEST, after=int(asks_in_chunks))
            # If an earlier reset takes effect only now, the reports arrive without a request.
            await until(lambda: engine.proxy.held_requests or engine.cum_qty == self._fills, POLL_S)

    async def _crash_with_unread_reports(self, engine: Engine, count: int) -> None:
        await self._check_engine(engine)
        engine.proxy.drop_responses()
        session = self._session(engine)
        connection, end = session.connection, (session.numbers[1] or 0) + count
        await self.trade(count)
        await until(lambda: (session.numbers[1] or 0) >= end or session.connection is not connection, POLL_S)
        await engine.kill()
        engine.proxy.cut()
        await until(lambda: session.connection is None, POLL_S)

    # --- interruptions

    async def stop_client(self, engine: Engine) -> None:
        await engine.stop()

    async def kill_client(self, engine: Engine) -> None:
        await engine.kill()

    async def cut_connection(self, engine: Engine) -> None:
        engine.proxy.cut()

    async def slow_handler(self, engine: Engine) -> None:
        """Slow the handler down until the engine is next checked."""
        engine.send(Command.SLOW_DOWN)
        await self.trade(20)

    async def send_invalid_order(self, engine: Engine) -> None:
        """Provoke a Reject(3). The order reaches the gateway together with any requests that were held."""
        engine.send(Command.INVALID_ORDER)
        await until(lambda: not engine.proxy.held_requests or b"\x0138=one\x01" in engine.proxy.held_requests, POLL_S)

    async def disable_session(self, engine: Engine) -> None:
        await self._venue.publish(SessionDisabled(engine.name, True, "ana", ""))
        session = self._session(engine)
        await until(lambda: session.disabled, POLL_S)
        engine.proxy.release_requests()
        await until(lambda: session.connection is None, POLL_S)
        await self._venue.publish(SessionDisabled(engine.name, False, "ana", ""))

    async def reset_session(self, engine: Engine) -> None:
        await self._venue.command("sym-1", "operator", [encode(SessionReset(engine.name, "ana", ""))])

    async def stop_gateway(self, engine: Engine) -> None:
        await self._gateways[0].stop()
        await self.kill_gateway(engine)

    async def kill_gateway(self, engine: Engine) -> None:
        await self._restart_gateway(0)

    async def fail_over(self, engine: Engine) -> None:
        """Kill the gateway, and let the engines move to the standby."""
        self._gateways.reverse()
        self._gateway_names.reverse()
        self._route_members()
        await self._restart_gateway(1)

    async def _restart_gateway(self, index: int) -> None:
        await self._venue.kill_gateway(self._gateways[index])
        self._gateways[index] = await self._venue.open_other_gateway(self._gateway_names[index])
        self._route_members()

    # --- results

    def resume(self) -> None:
        """End an interruption, without waiting for the engines to recover."""
        for engine in self.order_entry, self.drop_copy:
            engine.proxy.release_requests()
            if not engine.is_running:
                engine.start()

    async def check(self) -> None:
        """Check that both applications get every report so far, and that only the undisturbed one sees no flags."""
        self.resume()
        await self._check_engine(self.order_entry)
        await self._check_engine(self.drop_copy)
        assert (self._witness.flagged, self._witness.unflagged_repeats) == (0, [])

    async def check_orderly_end(self, engine: Engine, end: Interruption, fills: int) -> None:
        """End a connection in order while reports and a Reject are on their way, and check that none comes twice."""
        await self.check()
        repeats, earlier = engine.repeats, len(engine.session_messages)
        with (
            patch("gateway.fix.session.handshake.LOGOUT_TIMEOUT_S", _BUSY_LOGOUT_S),
            patch("gateway.sessions.owned_session.LOGOUT_TIMEOUT_S", _BUSY_LOGOUT_S),
            patch("gateway.sessions.ports.port._LOGOUT_S", _BUSY_LOGOUT_S),
        ):
            session = self._session(engine)
            connection = session.connection
            await self.trade(fills)
            engine.send(Command.INVALID_ORDER)
            await end(self, engine)
            await until(lambda: session.connection is not connection or connection is None, POLL_S)
        await self.check()
        # An engine that has given up waiting for the Logout has not answered the request before it.
        if "received 5" in engine.session_messages[earlier:]:
            assert engine.repeats == repeats, f"{engine.name} has {engine.repeats - repeats} repeats"

    async def _check_engine(self, engine: Engine) -> None:
        """Wait until the engine has every report, including a new one, which shows that it is connected."""
        engine.send(Command.SPEED_UP)
        await self.trade(1)
        await until(lambda: self._witness.cum_qty == self._fills, POLL_S)
        expected = set(self._witness.reports)
        await self._trade_until(lambda: expected <= engine.reports.keys())
        missing = sorted(expected - engine.reports.keys())
        assert not missing, f"{engine.name} lacks {len(missing)} of {len(expected)} reports: {missing[:5]}"
        assert not engine.unflagged_repeats, engine.unflagged_repeats[0]
        assert not {"sent 3", "sent j"} & set(engine.session_messages), f"{engine.name} has rejected a message"


Interruption = Callable[[Trial, Engine], Awaitable[None]]
ORDERLY_ENDS = Trial.stop_client, Trial.reset_session, Trial.disable_session, Trial.stop_gateway
INTERRUPTIONS = (
    Trial.stop_client, Trial.kill_client, Trial.cut_connection, Trial.slow_handler, Trial.send_invalid_order,
    Trial.disable_session, Trial.reset_session, Trial.stop_gateway, Trial.kill_gateway, Trial.fail_over,
)  # fmt: skip


def _write_quickfix_settings(scratch: Path, name: str, port: int, version: Version, extra_settings: str) -> Path:
    path, dictionaries = scratch / f"{name}.cfg", SPECS
    overrides = {"SocketConnectPort": port, "SenderCompID": name, "FileStorePath": scratch / name}
    if version is Version.FIX_5_0_SP2:  # QuickFIX takes seconds to load the standard one, at every start
        own_dictionaries(version, Dialect.STRICT, scratch)
        dictionaries = scratch / (Port.DROP_COPY if name in COPIES else Port.ORDER_ENTRY)
    path.write_text(settings(version, None, dictionaries, overrides) + extra_settings)
    return path


async def _open_engine(scratch: Path, name: str, version: Version, extra_settings: str, is_jspurefix: bool) -> Engine:
    proxy = Proxy("127.0.0.1", 0)
    port = await proxy.open()
    proxy.start_forwarding()
    if is_jspurefix:
        path = scratch / f"{name}.json"
        path.write_text(read_settings(port, name))
    else:
        path = _write_quickfix_settings(scratch, name, port, version, extra_settings)
    command, pipe = (sys.executable, "-m", "tests.processes.quickfix_member", path), asyncio.subprocess.PIPE
    environment = os.environ | NODE_ENVIRONMENT
    process = await asyncio.create_subprocess_exec(*command, stdin=pipe, stdout=pipe, cwd=_ROOT, env=environment)
    return Engine(name, process, proxy)


@asynccontextmanager
async def open_trial(
    scratch: Path,
    version: Version = Version.FIX_4_4,
    extra_settings: str = "",
    uses_jspurefix: bool = False,
    bits_per_s: int | None = None,
) -> AsyncIterator[Trial]:
    """Run a venue whose engines are logged on with the guide's settings, followed by the lines `extra_settings`.

    The last two arguments apply to the two engines that are interrupted. `bits_per_s` puts them behind a narrow link.
    """
    if uses_jspurefix:
        require_jspurefix()
    async with venue(ack_delay_ms=DEFAULT_GATEWAY_LIMITS.ack_delay_ms) as running, AsyncExitStack() as stack:
        await running.configure("ALL-DC", scope_participants=("ACME",))
        engines = []
        for name in "ACME-1", "ACME-DC", "ALL-DC":
            is_member = name != "ALL-DC"
            engines.append(await _open_engine(scratch, name, version, extra_settings, uses_jspurefix and is_member))
            stack.push_async_callback(engines[-1].close)
            if bits_per_s and is_member:
                engines[-1].link = await stack.enter_async_context(narrow_link(0, bits_per_s))
        gateways = [await running.open_other_gateway(name) for name in OTHER_GATEWAYS]
        trial = Trial(running, gateways, await running.logged_on("BOLT-1", heart_bt_int=300), engines)
        for engine in engines:
            engine.start()
        await until(lambda: all(engine.is_logged_on for engine in engines), POLL_S)
        trial.order_entry.send(Command.LARGE_ORDER)
        await until(lambda: trial.order_entry.reports, POLL_S)
        yield trial
