"""Writes a log with a real sequencer and real matchers, at times that the test chooses."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, redirect_stderr, redirect_stdout
from datetime import datetime
from io import StringIO
from pathlib import Path
from typing import Any

from exchange.matching.matcher import Matcher
from exchange.records.codec import Payload, encode
from exchange.records.trading.order_entry import Side, TimeInForce, order_stream
from exchange.streams.access import Access
from exchange.streams.api import Publication, StreamClient
from exchange.streams.limits import StreamLimits
from exchange.streams.local.sequencer import Sequencer
from ordinal.cli.app import run_command
from tests.kit.configs import DEMO
from tests.kit.decoders import with_rules
from tests.kit.local_streams import client, sequencer
from tests.kit.records import day_end_at, instrument_set, new_order, participant_set

INSTRUMENTS = {
    "sym-1": instrument_set("ALFA"),
    "sym-2": instrument_set("GAMA", (5, 4, 1, 3), 1_000_000),
    "sym-3": instrument_set("ZETA"),
}
_PARTITIONS = {record.instrument.symbol: name for name, record in INSTRUMENTS.items()}
_ACCESS = tuple(Access("author", name, ("*",), ("*",)) for name in INSTRUMENTS)


class Market:
    """ACME and BOLT trade ALFA and GAMA. Days end at 22:00. The clock stands still until `set_time`."""

    def __init__(self, directory: Path) -> None:
        self.data = directory / "data"
        self.out = directory / "out"
        self.is_lagging = False
        """While set, the matchers' output is withheld until `catch_up`."""
        self._matchers = {name: with_rules(Matcher(name)) for name in INSTRUMENTS}
        self._withheld: list[tuple[str, str, list[bytes]]] = []
        self._count = 0
        self.set_time("2030-01-01T10:00:00")

    def set_time(self, text: str) -> None:
        self.now = int(datetime.fromisoformat(f"{text}Z").timestamp()) * 10**9

    @asynccontextmanager
    async def running(self, partitions: tuple[str, ...] = ("sym-1", "sym-2"), **limits: int) -> AsyncIterator[None]:
        self.data.mkdir(exist_ok=True)
        stream_limits = StreamLimits(level_interval_ms=1, **limits)
        async with (
            sequencer(
                self.data, stream_limits, partitions=partitions, access=_ACCESS, wall_clock=lambda: self.now
            ) as it,
            client(self.data, "author") as connection,
        ):
            self._sequencer: Sequencer = it
            self._client: StreamClient = connection
            self._writers: dict[tuple[str, str], Publication] = {}
            participants = participant_set("ACME"), participant_set("BOLT", "user-2")
            for name in partitions:
                if not it.appenders[name].end:
                    await self.send(name, "refdata", day_end_at(22 * 3600), INSTRUMENTS[name], *participants)
            yield

    async def open_writer(self, partition: str, stream: str) -> Publication:
        if (partition, stream) not in self._writers:
            self._writers[partition, stream] = self._client.publication(partition, stream, None, from_end=True)
        writer = self._writers[partition, stream]
        async with asyncio.timeout(60):
            await writer.wait_open()
        return writer

    async def publish(self, partition: str, stream: str, payloads: list[bytes]) -> None:
        writer = await self.open_writer(partition, stream)
        async with asyncio.timeout(60):
            writer.stage(payloads)
            await writer.wait_until_durable()

    async def send(self, partition: str, stream: str, *records: Payload | bytes) -> None:
        """Sequence input records, and then their tape records."""
        payloads = [record if isinstance(record, bytes) else encode(record) for record in records]
        await self.publish(partition, stream, payloads)
        appender = self._sequencer.appenders[partition]
        now, matcher = appender.sequencing_time, self._matchers[partition]
        tape = [
            output
            for position, payload in enumerate(payloads, appender.end - len(payloads))
            for (_, destination), output in matcher.apply(position, stream, 0, now, now, payload)
            if destination == "tape"
        ]
        if tape:
            self._withheld.append((partition, "tape", tape))
        if not self.is_lagging:
            await self.catch_up()

    async def catch_up(self) -> None:
        while self._withheld:
            await self.publish(*self._withheld.pop(0))

    async def tick(self, time: str, partitions: tuple[str, ...] = ("sym-1", "sym-2")) -> None:
        self.set_time(time)
        for name in partitions:
            await self.send(name, "clock", b"")

    async def request(self, session: str, symbol: str, *records: Payload) -> None:
        await self.send(_PARTITIONS[symbol], order_stream(session[:4], session), *records)

    async def order(
        self, session: str, cl_ord_id: str, terms: str, time_in_force: int = TimeInForce.DAY, account: str | None = None
    ) -> None:
        """Enter a limit order such as `BUY 10 ALFA 990`, in lots and ticks."""
        side, quantity, symbol, price = terms.split()
        self._count += 1
        order = new_order(
            cl_ord_id,
            Side[side],
            quantity=int(quantity),
            price=int(price),
            symbol=symbol,
            time_in_force=time_in_force,
            account=account,
            units=INSTRUMENTS[_PARTITIONS[symbol]].instrument.units,
            sequence_index=0,
            msg_seq_num=self._count,
        )
        await self.request(session, symbol, order)

    async def run(self, command: str, *options: str) -> tuple[int, str, str]:
        """Run a command, to which the venue appears stopped. Return the exit code, stdout and stderr."""
        arguments = [command, str(DEMO), "--data", str(self.data), *options]
        arguments += ["--out", str(self.out)] if command == "export" else []
        with redirect_stdout(StringIO()) as stdout, redirect_stderr(StringIO()) as stderr:
            code = await asyncio.to_thread(run_command, arguments)
        return code, stdout.getvalue(), stderr.getvalue()

    async def report(self, command: str, *options: str) -> dict[str, Any]:
        """Run a command that must succeed, and return its JSON output."""
        code, stdout, stderr = await self.run(command, "--json", *options)
        assert code == 0, stderr
        report = json.loads(stdout)
        assert stderr.splitlines() == report["notes"]
        return report
