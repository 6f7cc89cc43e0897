"""NATS servers on loopback for the tests of the JetStream engine."""

import asyncio
import json
import signal
import subprocess
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path

import trustme

from exchange.streams.address import JetStreamAddress
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.log_admin import build_log_config
from exchange.streams.jetstream.log_reader import NatsLogReader
from ordinal.supervisor.nats_server import find_server
from tests.kit.ports import free_ports
from tests.kit.servers import check_server_allowed

PASSWORD = "secret"
ADMIN = "admin"
TLS = '\n[jetstream]\nauthorities = "authority.pem"\ncertificate = "nats.pem"\nkey = "nats.pem"\n'


def write_certificates(directory: Path) -> None:
    """Write the files that a config with TLS names."""
    authority = trustme.CA()
    authority.cert_pem.write_to_path(directory / "authority.pem")
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(directory / "nats.pem")


def flip_bit(store: Path, marker: bytes) -> None:
    """Damage the first message that contains `marker` in each block file of the logs under a server's store."""
    found = False
    for block in store.glob("jetstream/*/streams/*/msgs/*.blk"):
        if (offset := block.read_bytes().find(marker)) >= 0:
            found = True
            with block.open("r+b") as file:
                file.seek(offset)
                file.write(bytes([marker[0] ^ 1]))
    assert found, marker


class NatsCluster:
    """`size` servers, named n0, n1 and so on, that accept `users` and ADMIN with any subject. None is started yet."""

    def __init__(self, directory: Path, size: int, users: Iterable[str] = ()) -> None:
        self._directory = directory
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self.names = [f"n{index}" for index in range(size)]
        ports = free_ports(2 * size)
        self.urls = {name: f"nats://127.0.0.1:{port}" for name, port in zip(self.names, ports, strict=False)}
        for index, name in enumerate(self.names):
            config: dict[str, object] = {
                "server_name": name,
                "listen": f"127.0.0.1:{ports[index]}",
                "jetstream": {"store_dir": str(directory / name), "sync_interval": "always"},
                "authorization": {"users": [{"user": user, "password": PASSWORD} for user in {*users, ADMIN}]},
            }
            if size > 1:
                routes = [f"nats://127.0.0.1:{port}" for port in ports[size:]]
                config["cluster"] = {"name": "test", "listen": f"127.0.0.1:{ports[size + index]}", "routes": routes}
            (directory / f"{name}.conf").write_text(json.dumps(config, indent=1))

    def address(self, venue: str = "test", first: str = "n0") -> JetStreamAddress:
        """Return the address of a venue for a client that prefers the server `first`."""
        servers = tuple(dict.fromkeys((self.urls[first], *self.urls.values())))
        return JetStreamAddress(venue, servers, PASSWORD, replicas=len(self.names), partitions=("sym-1",))

    def start(self, name: str) -> None:
        """Start a server. It keeps what it has stored before."""
        check_server_allowed("NATS")
        program = find_server().path
        command = [program, "-c", self._directory / f"{name}.conf", "-l", self._directory / f"{name}.log"]
        self._processes[name] = subprocess.Popen(command)

    def kill(self, name: str) -> None:
        """Kill a server with SIGKILL."""
        process = self._processes.pop(name)
        process.kill()
        process.wait()

    def stop(self, name: str) -> None:
        """Stop a server in order. It then no longer has a Raft log from which it could repair its store."""
        process = self._processes.pop(name)
        process.terminate()
        process.wait()

    def pause(self, name: str) -> None:
        """Stop a server with SIGSTOP."""
        self._processes[name].send_signal(signal.SIGSTOP)

    def resume(self, name: str) -> None:
        """Continue a paused server."""
        self._processes[name].send_signal(signal.SIGCONT)

    @contextmanager
    def running(self) -> Iterator[NatsCluster]:
        """Start all servers, and kill them on exit."""
        try:
            for name in self.names:
                self.start(name)
            yield self
        finally:
            for name in list(self._processes):
                self.kill(name)

    @asynccontextmanager
    async def connection(self, venue: str = "test") -> AsyncIterator[Connection]:
        """Connect as ADMIN."""
        connection = Connection(self.address(venue), ADMIN)
        connection.start()
        try:
            async with asyncio.timeout(60):
                while not connection.connected:  # noqa: ASYNC110 - a plain attribute
                    await asyncio.sleep(0.01)
            yield connection
        finally:
            await connection.close()

    async def create_log(self, partition: str, venue: str = "test") -> None:
        """Create a partition's log if it does not exist, and wait until it has a leader."""
        async with self.connection(venue) as connection, asyncio.timeout(60):
            config = json.dumps(build_log_config(connection.address, partition)).encode()
            log = NatsLogReader(connection, partition)
            while True:
                with suppress(ConnectionError):
                    await connection.request(f"$JS.API.STREAM.CREATE.{log.name}", config, 0.5)
                    await log.fetch_info()
                    return
                await asyncio.sleep(0.05)

    async def find_leader(self, partition: str, venue: str = "test") -> str:
        """Wait until a partition has a leader, and return its name."""
        async with self.connection(venue) as connection, asyncio.timeout(60):
            while True:
                with suppress(ConnectionError):
                    cluster = (await NatsLogReader(connection, partition).fetch_info()).cluster
                    return (cluster and cluster.leader) or self.names[0]
                await asyncio.sleep(0.05)


@contextmanager
def running_server(config: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Run one NATS server on a config file, with its log beside it."""
    check_server_allowed("NATS")
    with subprocess.Popen([find_server().path, "-c", config, "-l", config.with_suffix(".log")]) as server:
        try:
            yield server
        finally:
            server.kill()
