"""An in-process venue: sequencer, matcher, partitioner and gateway on real sockets, in one event loop.

Each symbol partition has one matcher and one partitioner. There are no clock ticks, so positions are deterministic.
Components can be stopped and started individually, and disk syncs can be blocked.
"""

import asyncio
import os
import shutil
import socket
import tempfile
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import trustme
from msgspec import structs

from exchange.decoding.decoder import Decoder
from exchange.decoding.driver import DecoderDriver
from exchange.decoding.runner import CheckpointLimits
from exchange.hosting.process_config import GatewayEntry, LimitTable, PartitionHome, ProcessConfig
from exchange.market_data.decoder import MarketDataDecoder
from exchange.matching.matcher import Matcher
from exchange.partitioners.user_partitioner import UserPartitioner
from exchange.records.codec import Payload, encode
from exchange.records.partitions import SESSION, VENUE_PARTITIONS
from exchange.records.positions import Record
from exchange.records.trading import reference_data
from exchange.records.trading.clock import TICK_PAYLOAD
from exchange.records.trading.entities import Calendar
from exchange.records.trading.phases import UTC
from exchange.records.trading.reference_data import CalendarSet
from exchange.runtime.operating_system import listen_unix
from exchange.streams.access import Access, AccessTable
from exchange.streams.address import SequencerAddress
from exchange.streams.api import COMMITTED_1, SEQUENCED, StreamClient
from exchange.streams.limits import StreamLimits
from exchange.streams.local.client import LocalClient
from exchange.streams.local.replication.repair import open_own_log
from exchange.streams.local.sequencer import Sequencer
from exchange.streams.local.sequencer_peer import Peer
from exchange.streams.local.storage.log_reader import log_directory
from exchange.streams.local.storage.segment import SEGMENT_HEADER_SIZE, list_segments
from exchange.streams.tls import TlsEntry
from gateway.fix.session.session import Session
from gateway.order_entry.order_streams import OrderStreams
from gateway.run_gateway import Gateway
from gateway.sessions.context import SessionContext
from gateway.sessions.credentials import CREDENTIAL_CHECKS
from gateway.sessions.ports.port import FixPort
from gateway.transport.fix_connection import FixConnection
from ordinal.config.limits import DEFAULTS
from tests.kit.configs import PASSWORD_HASH
from tests.kit.disks import HeldDisk
from tests.kit.fix_client import LOGON, FixClient
from tests.kit.local_streams import append
from tests.kit.records import instrument_set, participant_set, rules_set, session_set
from tests.kit.waiting import until

SYMBOL_PARTITIONS = ("sym-1", "sym-2")
PARTITIONS = (*SYMBOL_PARTITIONS, "user-1", "user-2", "user-3", *VENUE_PARTITIONS)
"""user-3 has no participants when the gateway starts."""
SYMBOLS = {"sym-1": "ALFA", "sym-2": "GAMA"}
USER_PARTITIONS = {"ACME": "user-1", "BOLT": "user-2", "CRUX": "user-1"}
COPIES = {"ACME-DC": ("ACME",), "ALL-DC": ("ACME", "BOLT")}
"""The drop copy sessions, all owned by ACME, and the participants in their scopes."""
OTHER_GATEWAYS = ("gateway-2", "gateway-3")
NEVER_STALE_MS = 2**52
"""This venue has no clock ticks, so its market data would always be stale."""


def access(market_data: bool = False) -> list[Access]:
    """Return the access table. The gateway's entries match those of the demo venue."""
    rows = []
    for name in SYMBOL_PARTITIONS:
        rows += [
            Access("operator", name, (), ("refdata", "operator", "emergency/*", "clock", "_time")),
            Access("matcher", name, ("*",), ("heartbeat", "tape")),
            Access("partitioner", name, ("*",), ()),
            Access("marketdata", name, ("*",), ("market-data",)),
            Access("gateway-1", name, ("_time", "operator", "orders/*", "refdata"), ("gateways/*", "orders/*")),
        ]
    for name in ("user-1", "user-2", "user-3"):
        rows += [Access("partitioner", name, (), ("sym-1/*", "sym-2/*")), Access("gateway-1", name, ("*",), ())]
        rows.append(Access("projector", name, ("*",), ("sym-1/*", "sym-2/*")))
    if market_data:
        rows = [replace(row, reads=(*row.reads, "market-data")) if row.process == "gateway-1" else row for row in rows]
        rows += [Access("gateway-1", name, ("*",), ()) for name in VENUE_PARTITIONS if name != SESSION]
    rows.append(Access("gateway-1", SESSION, ("*",), ("*",)))
    rows += [replace(row, process=name) for row in rows if row.process == "gateway-1" for name in OTHER_GATEWAYS]
    for name in ("matcher", "partitioner", "projector", "marketdata"):
        rows += [Access(name, partition, ("*",), ("*",)) for partition in VENUE_PARTITIONS]
    return rows


class RecordedAccess(AccessTable):
    """An access table that records every check."""

    def __init__(self, entries: Iterable[Access]) -> None:
        super().__init__(entries)
        self.asked: list[tuple[str, str, str, Any]] = []

    def may_write(self, process: str, partition: str, stream: str) -> bool:
        self.asked.append((process, "write", partition, stream))
        return super().may_write(process, partition, stream)

    def may_read(self, process: str, partition: str, streams: Iterable[str] | None) -> bool:
        self.asked.append((process, "read", partition, None if streams is None else tuple(streams)))
        return super().may_read(process, partition, streams)


class Venue:
    """The running components. `port` is the order entry port."""

    def __init__(self, directory: Path, limits: dict[str, int], market_data: bool = False) -> None:
        self.directory = directory
        # Many tests reach another limit with a flood, or expect sequence numbers that a timer must not change.
        self.limits = {"messages_per_s": 10**9, "ack_delay_ms": 0} | limits
        self.access = RecordedAccess(access(market_data))
        self.disk = HeldDisk()
        self.port = 0
        self.ports: tuple[str, ...] = ("order_entry", "drop_copy") + ("market_data",) * market_data
        """The purposes that the gateway serves, applied at its next start."""
        self.tls: TlsEntry | None = None
        """TLS settings of the FIX ports, applied at the next gateway start."""
        self.demo_password: str | None = None
        """See GatewayEntry. It is applied at the next gateway start."""
        self.read_on_demand: tuple[str, ...] = ()
        """See GatewayEntry. It is applied at the next gateway start."""
        self.accepts_clock = False
        """See ProcessConfig. It is applied at the next gateway start."""
        self.sessions: dict[str, dict[str, Any]] = {}
        """The keys with which each session was last published."""
        self.passed_ns = 0
        """The offset of the sequencer's clock, used to reach the end of a day."""
        self._address = SequencerAddress(unix_path=str(directory / "s.sock"))
        self._clients: dict[str, StreamClient] = {}
        self._other_gateways: dict[str, Gateway] = {}
        self._members: list[FixClient] = []
        self._starting: list[asyncio.Future[None]] = []

    # --- the sequencer

    async def start_sequencer(self) -> None:
        path = self._address.unix_path
        assert path is not None
        threaded_sync = {"inline_sync_bytes": 0}  # a blocked sync must block a thread, not the test's event loop
        stream_limits = LimitTable(threaded_sync | self.limits).select(StreamLimits)
        log = open_own_log(self.directory, stream_limits, self.disk)
        self.sequencer = Sequencer(
            log, PARTITIONS, self.access, stream_limits, None, lambda: time.time_ns() + self.passed_ns
        )
        self._server = await listen_unix(lambda: Peer(self.sequencer), Path(path))

    async def stop_sequencer(self) -> None:
        self._server.close()
        self.sequencer.close()
        await self._until_lost()

    async def _until_lost(self) -> None:
        for client in (*self._clients.values(), *self.gateway_clients):
            await until(lambda client=client: not client.connected)

    def durable(self, partition: str) -> list[Record]:
        """Return the records of a partition that are on disk."""
        return list(self.sequencer.log.reader.records(partition))

    def hold_disk(self, partition: str) -> None:
        """Block disk syncs from the partition's next record on, so that nothing becomes durable."""
        appender = self.sequencer.appenders[partition]
        end = appender.end
        self.disk.hold(lambda: appender.end > end)

    async def crash(self) -> None:
        """Simulate a crash of the sequencer's machine. Only durable data and part of a torn block survive."""
        self._server.close()
        synced = self.sequencer.log.synced
        for peer in list(self.sequencer.peers):
            peer.close()
        await self._until_lost()
        self.disk.release()
        self.sequencer.log.close()
        (segment,) = list_segments(self.disk, log_directory(self.directory))
        kept = SEGMENT_HEADER_SIZE + synced + 20
        assert segment.path.stat().st_size > kept
        os.truncate(segment.path, kept)

    # --- decoders

    def start_client(self, process: str) -> StreamClient:
        client = self._clients[process] = LocalClient(self._address, process, StreamLimits())
        client.start()
        return client

    def start_matcher(self, symbol_partitions: Iterable[str] = SYMBOL_PARTITIONS) -> None:
        self._start_decoders("matcher", Matcher, symbol_partitions, SEQUENCED)

    def start_partitioner(self) -> None:
        self._start_decoders("partitioner", UserPartitioner, SYMBOL_PARTITIONS, COMMITTED_1)

    def start_market_data(self) -> None:
        self._start_decoders("marketdata", MarketDataDecoder, SYMBOL_PARTITIONS, COMMITTED_1)

    def _start_decoders(self, process: str, make: Callable[[str], Decoder], names: Iterable[str], level: int) -> None:
        clients = dict.fromkeys(PARTITIONS, self.start_client(process))
        for name in names:
            driver = DecoderDriver(partial(make, name), name, "a", level, clients, CheckpointLimits())
            self._starting.append(asyncio.ensure_future(driver.start()))

    async def stop_client(self, process: str) -> None:
        client = self._clients.pop(process)
        await client.close()
        if client.failed.done():
            client.failed.exception()

    async def publish_reference_data(self) -> None:
        self.start_client("operator")
        for name in SYMBOL_PARTITIONS:
            records = [encode(rules_set()), encode(instrument_set(SYMBOLS[name]))]
            records += [encode(participant_set(*entry)) for entry in USER_PARTITIONS.items()]
            await self.command(name, reference_data.STREAM, records)
        self.sessions = {f"{participant}-{number}": {} for participant in USER_PARTITIONS for number in (1, 2)}
        for name, scope in COPIES.items():
            self.sessions[name] = {"participant": "ACME", "purpose": "drop_copy", "scope_participants": scope}
        self.sessions |= {f"{name}-MD": {"purpose": "market_data"} for name in ("ACME", "BOLT")}
        records = [encode(session_set(name, PASSWORD_HASH, **keys)) for name, keys in self.sessions.items()]
        await self.command("sym-1", reference_data.STREAM, records)

    async def publish(self, *records: Payload) -> None:
        """Publish reference data to sym-1, and wait until the gateway has read it."""
        end = await self.command("sym-1", reference_data.STREAM, [*map(encode, records)])
        await until(lambda: self.gateway.status().refdata["sym-1"] == end)

    async def configure(self, *names: str, **keys: Any) -> None:
        """Change keys of sessions, as the operator does."""
        for name in names:
            self.sessions[name] = self.sessions[name] | keys
        await self.publish(
            *(session_set(name, **{"password_hash": PASSWORD_HASH} | self.sessions[name]) for name in names)
        )

    async def command(self, partition: str, stream: str, records: list[bytes]) -> int:
        """Publish records as the operator, wait until they are durable, and return the stream's end."""
        return (await append(self._clients["operator"], partition, stream, records)).next

    # --- the gateway

    def config(self, name: str = "gateway-1") -> ProcessConfig:
        return ProcessConfig(
            name=name,
            venue="ordinal",
            data_dir=str(self.directory),
            run_dir=str(self.directory),
            roles=("gateway",),
            partitions=tuple(PartitionHome(name, "sequencer") for name in PARTITIONS),
            sequencers={"sequencer": self._address},
            access=(),
            settle_level=1,
            history="keep",
            limits=LimitTable(DEFAULTS | self.limits),
            market_data_partitions=SYMBOL_PARTITIONS,
            accepts_clock=self.accepts_clock,
            gateway=GatewayEntry(
                comp_id="ORDINAL",
                host="127.0.0.1",
                ports=dict.fromkeys(self.ports, 0),
                symbol_partitions=SYMBOL_PARTITIONS,
                tls=self.tls,
                demo_password=self.demo_password,
                venue_ports={"order_entry": (9001, 9011), "drop_copy": (9002,), "market_data": (9003,)},
                read_on_demand=self.read_on_demand,
            ),
        )

    async def start_gateway(self, clients: dict[str, StreamClient] | None = None) -> None:
        config = self.config()
        assert config.gateway is not None
        self.gateway = Gateway(config, config.gateway, clients)
        self.gateway.start()
        async with asyncio.timeout(60):
            await self.gateway.open()
        self.port = self.fix_port().acceptor.port

    async def open_other_gateway(self, name: str) -> Gateway:
        """Start one of OTHER_GATEWAYS beside `gateway`, or in place of its own killed predecessor."""
        config = self.config(name)
        assert config.gateway is not None
        gateway = self._other_gateways[name] = Gateway(config, config.gateway)
        gateway.start()
        async with asyncio.timeout(60):
            await gateway.open()
        return gateway

    async def connect(self, comp_id: str = "ACME-1", number: int = 1, receive_buffer: int | None = None) -> FixClient:
        """Connect a client without logging on. `number` is its first MsgSeqNum."""
        port = self.fix_port(comp_id).acceptor.port if comp_id in COPIES or comp_id.endswith("-MD") else self.port
        member = await FixClient.connect(port, comp_id, number, receive_buffer)
        self._members.append(member)
        return member

    async def logging_on(self, comp_id: str = "ACME-1", number: int = 1, body: str = LOGON) -> FixClient:
        """Connect and send a Logon, leaving the reply unread."""
        member = await self.connect(comp_id, number)
        await member.log_on(body)
        return member

    async def logged_on(
        self, comp_id: str = "ACME-1", heart_bt_int: int = 30, receive_buffer: int | None = None
    ) -> FixClient:
        """Log on with 141=Y and consume the reply. `receive_buffer` limits the socket buffers at both ends."""
        member = await self.connect(comp_id, receive_buffer=receive_buffer)
        await member.log_on(f"98=0|108={heart_bt_int}|141=Y|554=demo|")
        answer = f"35=A|49=ORDINAL|56={comp_id}|34=1|52=T|98=0|108={heart_bt_int}|141=Y|"
        assert await member.frames(1) == [answer]
        if receive_buffer is not None:
            ours = self.connection(comp_id).transport.get_extra_info("socket")
            ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, receive_buffer)
        return member

    async def reconnect(self, before: FixClient, expected: int) -> FixClient:
        """Log on without a reset, once the previous connection is gone. `expected` is the reply's MsgSeqNum."""
        await self.released(before.comp_id)
        member = await self.logging_on(before.comp_id, before.number)
        answer = f"35=A|49=ORDINAL|56={before.comp_id}|34={expected}|52=T|98=0|108=30|"
        assert await member.frames(1) == [answer]
        return member

    @property
    def gateway_clients(self) -> list[StreamClient]:
        return list(self.gateway._distinct_clients)

    def session(self, name: str = "ACME-1") -> SessionContext:
        """Return the gateway's context for a session."""
        return self.fix_port(name).registry.sessions[name]

    def fix_port(self, name: str = "ACME-1") -> FixPort:
        """Return the port that a session uses."""
        if name.endswith("-MD"):
            return self.gateway.ports["market_data"]
        return self.gateway.ports["drop_copy" if name in COPIES else "order_entry"]

    def is_live(self, name: str = "ACME-1") -> bool:
        """Return whether a session is logged on and has no backlog."""
        owned = self.session(name).owned
        return owned is not None and owned.live

    def orders(self, name: str = "ACME-1") -> OrderStreams:
        """Return the order streams of a session that the gateway owns."""
        return self.gateway.order_entry.handlers[self.session(name)].orders

    def fix(self, name: str = "ACME-1") -> Session:
        """Return the gateway's FIX session for a connected client."""
        owned = self.session(name).owned
        assert owned is not None
        return owned.fix

    def next_out(self, name: str = "ACME-1") -> int:
        """Return the next outbound MsgSeqNum, as the gateway last knew it."""
        return self.session(name).numbers[1] or 0

    def connection(self, name: str = "ACME-1") -> FixConnection:
        """Return the gateway's end of a session's connection."""
        found = self.session(name).connection
        assert isinstance(found, FixConnection)
        return found

    async def released(self, name: str = "ACME-1") -> None:
        """Wait until the session has no connection."""
        await until(lambda: self.session(name).connection is None)

    async def stop_gateway(self, other: Gateway | None = None) -> None:
        gateway = other or self.gateway
        await gateway.close()
        for failure in gateway.failures:
            if failure.done():
                failure.exception()

    async def kill_gateway(self, other: Gateway | None = None) -> None:
        """Stop the gateway, or another, without letting it release its sessions."""
        for client in list((other or self.gateway)._distinct_clients):
            await client.close()
        await self.stop_gateway(other)

    async def restart_gateway(self) -> None:
        await self.stop_gateway()
        await self.start_gateway()

    async def fail_over(self) -> None:
        """Kill the gateway and start its successor."""
        await self.kill_gateway()
        await self.start_gateway()

    async def close(self) -> None:
        self.disk.release()
        for member in self._members:
            member.close()
        for gateway in self.gateway, *self._other_gateways.values():
            await self.stop_gateway(gateway)
        for process in list(self._clients):
            await self.stop_client(process)
        self._server.close()
        self.sequencer.close()


@asynccontextmanager
async def venue(market_data: bool = False, /, **limits: int) -> AsyncIterator[Venue]:
    """Run a venue with the given `[limits]`, and optionally with market data."""
    directory = Path(tempfile.mkdtemp(prefix="ordinal-"))
    running = Venue(directory, limits, market_data)
    try:
        await running.start_sequencer()
        await running.publish_reference_data()
        running.start_matcher()
        running.start_partitioner()
        if market_data:
            running.start_market_data()
        await running.start_gateway()
        yield running
        for failure in running.gateway.failures:
            assert not failure.done(), failure.exception()
    finally:
        await running.close()
        shutil.rmtree(directory, ignore_errors=True)


def session_with(running: Venue, **options: object) -> None:
    """Set the session options of ACME-1."""
    session = running.session()
    session.entry = structs.replace(session.entry, **options)


async def tick(running: Venue, count: int) -> None:
    for partition in SYMBOL_PARTITIONS:
        await running.command(partition, "clock", [TICK_PAYLOAD] * count)


def rejected_logons(running: Venue) -> list[tuple[object, object]]:
    """Return (session, reason) for each rejected logon in the gateway's status."""
    return [(entry.session, entry.reason) for entry in running.gateway.status().rejected_logons]


@asynccontextmanager
async def blocked_password_checks(running: Venue) -> AsyncIterator[threading.Event]:
    """Block all password threads until the event is set."""
    resume = threading.Event()
    try:
        for _ in range(CREDENTIAL_CHECKS):
            running.fix_port().authenticator.pool.executor.submit(resume.wait)
        yield resume
    finally:
        resume.set()


async def set_schedule(running: Venue, schedule: str = "daily 17:00 UTC") -> None:
    """Set the schedule of the sessions homed in sym-1, as `ordinal run` or `apply` does."""
    await running.publish(CalendarSet(Calendar(session_reset=schedule), UTC))


async def enable_mutual_tls(running: Venue) -> Path:
    """Restart the gateway with mutual TLS, and return the path of the CA certificate."""
    authority, path = trustme.CA(), running.directory / "authority.pem"
    authority.cert_pem.write_to_path(path)
    certificate = running.directory / "venue.pem"
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(certificate)
    running.tls = TlsEntry(str(certificate), str(certificate), str(path))
    await running.restart_gateway()
    return path
