"""The venue of `ordinal init` with more members, and a record of its processes while it works."""

import asyncio
import bisect
import math
import re
import subprocess
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from datetime import timedelta, timezone
from pathlib import Path

from argon2 import PasswordHasher

from bench.machine import read_resident_mib
from bench.venues import ordinal_command
from exchange.records.partitions import CLEARING
from exchange.records.trading.entities import DEFAULT_SYMBOL_PARTITION
from exchange.telemetry.status import (
    DEGRADED,
    FAILED,
    OK,
    DecoderHostStatus,
    LedgerStatus,
    MonitorStatus,
    NodeStatus,
    SequencerStatus,
    StatusDocument,
    select_parts,
)
from exchange.telemetry.status_socket import fetch_status
from gateway.sessions.credentials import hashed_password
from tests.kit.load.fix_text import PASSWORD
from tests.kit.running_venue import RunningVenue

BYSTANDER, DROP_COPY = "QUIET-1", "QUIET-DC"
LATECOMERS = [f"QUIET-{number}" for number in range(2, 22)]
"""Sessions that each log on once, because only the first Logon of a session has its password hashed."""
NEWCOMERS = [f"NEW{number}" for number in range(1, 51)]
"""Members that each send one order, because only the first has to wait for a credit budget."""
SAVERS = [f"SAVER{number}" for number in range(1, 51)]
"""Members that each withdraw once, because only the first withdrawal has to wait for the recall of a budget."""
POLL_S = 0.25
_POLL_TIMEOUT_S = 10.0
_AUDIT_TIMEOUT_S = 1_800
_FUNDS = "opening_balances = { USD = 10_000_000, BTC = 100 }"


def choose_zone() -> timezone:
    """Return a time zone in which it is about noon, so that no day ends by itself."""
    hours = 12 - time.gmtime().tm_hour
    return timezone(timedelta(hours=hours), f"Etc/GMT{-hours:+d}")


def create_venue(directory: Path, tree: Path, members: Sequence[str], zone: timezone) -> RunningVenue:
    """Run a tree's `ordinal init`, add the members, each with a session of its own name, and start the venue."""
    subprocess.run([*ordinal_command(tree), "init", str(directory)], check=True, stdout=subprocess.DEVNULL)
    occasional = [*NEWCOMERS, *SAVERS]
    tables = [f'[[participant]]\nname = "{name}"\n{_FUNDS}' for name in (*members, *occasional, "QUIET")]
    tables += [_format_session(name, name) for name in occasional]
    tables += [_format_session(name, name, "cancel_on_disconnect = true") for name in members]
    tables += [_format_session(name, "QUIET") for name in (BYSTANDER, *LATECOMERS)]
    tables.append(_format_session(DROP_COPY, "QUIET", f'purpose = "drop_copy"\nscope_participants = {list(members)}'))
    config, credentials = directory / "venue.toml", directory / "venue.credentials.toml"
    # The members buy and sell at one price, and every order is to trade. The baseline's template lacks these keys.
    text = re.sub(r"(?m)^(self_trade_prevention|price_band|volatility_auction_s) .*", "", config.read_text())
    text = text.replace("[venue]\n", f'[venue]\ntime_zone = "{zone}"\n')
    config.write_text("\n\n".join([text, *tables]) + "\n")
    cheap = PasswordHasher(time_cost=2, memory_cost=8, parallelism=1).hash(PASSWORD)
    hashes = dict.fromkeys((*members, *occasional, BYSTANDER, DROP_COPY), cheap)
    hashes |= dict.fromkeys(LATECOMERS, hashed_password(PASSWORD))
    lines = "".join(f'{name} = "{hashed}"\n' for name, hashed in hashes.items())
    credentials.write_text(credentials.read_text().replace("[passwords]\n", f"[passwords]\n{lines}"))
    data, log = directory / "data" / "venue", directory / "venue.log"
    return RunningVenue(data, config, program=ordinal_command(tree), detached=True, log=log)


def _format_session(comp_id: str, participant: str, keys: str = "") -> str:
    return f'[[session]]\ncomp_id = "{comp_id}"\nparticipant = "{participant}"\n{keys}'


def audit(venue: RunningVenue, tree: Path) -> str:
    """Return `clean`, or the exit code of the tree's own audit, whose output is then printed."""
    command = [*ordinal_command(tree), "audit", str(venue.config), "--data", str(venue.data)]
    try:
        code = (done := subprocess.run(command, check=False, capture_output=True, timeout=_AUDIT_TIMEOUT_S)).returncode
    except subprocess.TimeoutExpired:
        return "did not end"
    if code:
        print((done.stdout + done.stderr).decode(), flush=True)
    return f"exit code {code}" if code else "clean"


class Progress:
    """The highest position that any replica has reported, at each poll."""

    def __init__(self) -> None:
        self.times: list[float] = []
        self.positions: list[int] = []

    def add(self, position: int) -> None:
        """Record a position now."""
        self.times.append(time.monotonic())
        self.positions.append(max([position, *self.positions[-1:]]))

    def find_time(self, position: float) -> float:
        """Return when the position was first seen to be reached, or infinity."""
        index = bisect.bisect_left(self.positions, position)
        return self.times[index] if index < len(self.times) else math.inf

    def find_position(self, at: float) -> float:
        """Return the position at the first poll from that time, or infinity."""
        index = bisect.bisect_left(self.times, at)
        return self.positions[index] if index < len(self.times) else math.inf


class Observer:
    """Polls the status sockets. Each process has a loop of its own, so that a busy one hides no other."""

    def __init__(self, venue: RunningVenue) -> None:
        self._venue = venue
        self._progress: defaultdict[str, Progress] = defaultdict(Progress)
        self.health: list[tuple[float, str]] = []
        self.deaths: dict[str, int] = {}
        self.trades = 0
        self.peak_mib = 0.0

    async def run(self) -> None:
        """Poll until canceled. The gateway is left alone, because its document lists every session."""
        names = [name for name in await self._venue.processes() if not name.startswith("gateway")]
        await asyncio.gather(*map(self._poll, names))

    async def _poll(self, process: str) -> None:
        while True:
            with suppress(OSError, ValueError):
                self._observe(await fetch_status(self._venue.data / "run" / f"{process}.sock", _POLL_TIMEOUT_S))
            await asyncio.sleep(POLL_S)

    def _observe(self, status: StatusDocument) -> None:
        if isinstance(status, NodeStatus):
            self.deaths = {child.name: child.deaths for child in status.processes if child.deaths}
            pids = [status.pid, *(child.pid for child in status.processes if child.pid)]
            self.peak_mib = max(self.peak_mib, read_resident_mib(pids))
        for sequencer in select_parts(status, SequencerStatus):
            for partition in sequencer.partitions:
                self._progress[partition.name].add(partition.levels["sequenced"])
        for decoder in (it for host in select_parts(status, DecoderHostStatus) for it in host.decoders):
            self._progress[decoder.kind].add(decoder.position)
            if decoder.trading:
                self.trades = max(self.trades, sum(decoder.trading.trades.values()))
        for ledger in select_parts(status, LedgerStatus):
            self._progress["ledger"].add(ledger.position)
        for monitor in select_parts(status, MonitorStatus):
            self.health.append((time.monotonic(), monitor.health.status))

    def find_lags_s(self, start: float, end: float) -> tuple[float, float]:
        """Return the longest lags of the ledger and of market data, for what was sequenced in a period.

        A lag is infinite if the reader has not caught up. Each stage can add POLL_S to it.
        """
        progress, ledger_s, market_data_s = self._progress, 0.0, 0.0
        source = progress[DEFAULT_SYMBOL_PARTITION]
        for at, position in zip(source.times, source.positions, strict=True):
            if start <= at <= end:
                forwarded = progress[CLEARING].find_position(progress["clearer"].find_time(position))
                ledger_s = max(ledger_s, progress["ledger"].find_time(forwarded) - at)
                market_data_s = max(market_data_s, progress["marketdata"].find_time(position) - at)
        return ledger_s, market_data_s

    def find_recovery(self) -> float:
        """Return the time since which health has been `ok`, or infinity."""
        since = math.inf
        for at, status in reversed(self.health):
            if status != OK:
                break
            since = at
        return since

    def find_worst_health(self, start: float) -> str:
        """Return the worst status since a time."""
        seen = {status for at, status in self.health if at >= start}
        return next((status for status in (FAILED, DEGRADED, OK) if status in seen), "no answer")
