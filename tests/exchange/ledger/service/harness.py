"""A sequencer, a transactor and ledger services in one event loop, with the permissions of config/ledger.toml."""

import asyncio
import os
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

from exchange.decoding.checkpoints.stored_snapshot import EncodedPart, Reusable, encode_part
from exchange.decoding.decoder import Part
from exchange.decoding.driver import DecoderDriver
from exchange.decoding.runner import CheckpointLimits
from exchange.ledger.service.limits import LedgerServiceLimits
from exchange.ledger.service.service import LedgerService
from exchange.ledger.transactor.transactor import Transactor
from exchange.records.codec import Payload, encode
from exchange.records.ledger.operations import (
    DefineAsset,
    Deposit,
    OpenAccount,
    Operation,
    Submission,
    Transfer,
)
from exchange.records.ledger.transactions import Transaction
from exchange.records.trading.reference_data import LimitSet
from exchange.records.trading.rules import LATEST_RULES, RULES
from exchange.streams.access import Access
from exchange.streams.api import SEQUENCED, StreamClient
from exchange.streams.limits import StreamLimits
from exchange.streams.local.storage.disk import DISK
from exchange.streams.local.storage.retainer import retain
from exchange.streams.local.storage.segment import list_segments
from exchange.streams.retention import Retention
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import access_table
from tests.kit.clearing_partition import START_TIME
from tests.kit.configs import LEDGER
from tests.kit.disks import HeldDisk
from tests.kit.local_streams import append, client, sequencer, written_size
from tests.kit.waiting import until

PARTITIONS = ("clearing", "command", "state")
ACCESS = (*access_table(load_venue(LEDGER)), Access("other", "clearing", ("*",), ("*",)))


def transfers(*amounts: int) -> list[Submission]:
    """Return transfers from alice to bob, each with its amount as the reference."""
    return [Submission(Transfer("alice", "bob", "USD", amount), str(amount)) for amount in amounts]


def _encode_now(parts: Iterable[Part], reusable: Reusable) -> asyncio.Future[list[EncodedPart]]:
    encoded = asyncio.get_running_loop().create_future()
    encoded.set_result([encode_part(part, reusable) for part in parts])
    return encoded


class LedgerVenue:
    """Starts and stops each component separately."""

    def __init__(self, directory: Path, limits: StreamLimits) -> None:
        self.directory = directory
        self.wall_time = START_TIME
        self._limits = limits
        self._disk = HeldDisk()
        self._stacks = {name: AsyncExitStack() for name in ("ledger", "clearing-a", "other", "sequencer")}

    async def _connect(self, process: str) -> dict[str, StreamClient]:
        await self._stacks[process].aclose()
        connection = await self._stacks[process].enter_async_context(client(self.directory, process))
        return dict.fromkeys(PARTITIONS, connection)

    async def start_sequencer(self) -> None:
        running = sequencer(
            self.directory,
            self._limits,
            self._disk,
            partitions=PARTITIONS,
            access=ACCESS,
            wall_clock=lambda: self.wall_time,
        )
        await self._stacks["sequencer"].enter_async_context(running)

    async def stop_sequencer(self) -> None:
        """Stop the sequencer. If syncs are suspended, the records since then are lost."""
        loses_tail = self._disk.is_held()
        self.resume_syncs()
        await self._stacks["sequencer"].aclose()
        if loses_tail:
            os.truncate(self._segment, self._durable_size)

    def suspend_syncs(self) -> None:
        self._disk.hold()
        self._segment = max(self.directory.glob("log/segment-*.log"))
        self._durable_size = written_size(self._segment)

    def resume_syncs(self) -> None:
        self._disk.release()

    async def start_transactor(self) -> None:
        clients, make = await self._connect("clearing-a"), partial(Transactor, "clearing")
        limits = CheckpointLimits(checkpoint_s=2**40)
        self._driver = DecoderDriver(make, "clearing", "a", SEQUENCED, clients, limits, _encode_now)
        await self._driver.start()

    async def stop_transactor(self) -> None:
        await self._stacks["clearing-a"].aclose()

    async def checkpoint(self) -> None:
        await self._driver.finish()
        await self.start_transactor()

    async def create_service(self, **limits: int) -> LedgerService:
        """Replace the service with one that is not started."""
        chosen = LedgerServiceLimits(**{"ledger_read_percent": 100} | limits)
        self.service = LedgerService(await self._connect("ledger"), "ledger", chosen)
        return self.service

    async def start_service(self, **limits: int) -> LedgerService:
        await (await self.create_service(**limits)).start()
        await until(lambda: not self.service.not_ready_reason)
        return self.service

    async def submit(self, *operations: Operation) -> list[Transaction]:
        return (await self.service.submit([Submission(operation) for operation in operations])).transactions

    async def publish(self, stream: str, *records: Payload) -> None:
        """Write to a stream of another process, and wait until the records are durable."""
        await append(
            (await self._connect("other"))["clearing"], "clearing", stream, [encode(record) for record in records]
        )

    async def adopt_latest_rules(self) -> None:
        """Publish the record that selects them, which takes a transaction id."""
        await self.publish("refdata", LimitSet(RULES, LATEST_RULES))
        await until(lambda: self.service._view.state.rules == LATEST_RULES)

    def retain(self, policy: str) -> None:
        """Archive or remove all sealed segments."""
        for segment in list_segments(DISK, self.directory / "log")[:-1]:
            retain(DISK, segment, Retention(policy), {})

    async def close(self) -> None:
        self.resume_syncs()
        for stack in self._stacks.values():
            await stack.aclose()


@asynccontextmanager
async def funded_venue(directory: Path, start_time: int = START_TIME, **limits: int) -> AsyncIterator[LedgerVenue]:
    """Run a venue after four transactions, in which alice has 100.00 USD and bob has nothing."""
    venue = LedgerVenue(directory, StreamLimits(**{"inline_sync_bytes": 1, "level_interval_ms": 1} | limits))
    venue.wall_time = start_time
    try:
        await venue.start_sequencer()
        await venue.start_transactor()
        await venue.start_service()
        accounts = OpenAccount("alice"), OpenAccount("bob")
        await venue.submit(DefineAsset("USD", 2), *accounts, Deposit("alice", "USD", 10_000))
        yield venue
    finally:
        await venue.close()
