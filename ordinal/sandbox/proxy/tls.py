"""TLS on a sandbox's FIX ports, with a generated certificate.

TLS ends here and not in the gateway, because the proxy must read the messages. A TLS port never accepts plain text as
well, because a test would then pass with a client that does not encrypt.
"""

import asyncio
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from exchange.runtime.files import path_exists, write_private_file
from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import log_failure, spawn
from ordinal.errors import UsageError

AUTHORITY_NAME = "authority.pem"
_KEY_NAME = "authority.key"
_HOSTS = ("localhost", "127.0.0.1", "::1", "sandbox")
"""The host names in the certificate. `sandbox` is the name of the service in the Docker Compose file."""
_READ_BYTES = 65_536
_CLOSE_WAIT_S = 1.0


class TlsPorts:
    """Decrypts the clients' connections, so that the proxy needs to know nothing of TLS.

    The certificate authority is kept in `directory`, and issues a new certificate for `host` at each start.
    `on_failure` gets the reason if a client cannot connect. Raises UsageError.
    """

    def __init__(self, directory: Path, host: str, on_failure: Callable[[str], None]) -> None:
        import trustme  # here, because only this option needs it and it is slow to load

        self._file, key_file = directory / AUTHORITY_NAME, directory / _KEY_NAME
        if not (path_exists(self._file) and path_exists(key_file)):
            created = trustme.CA(organization_name="Ordinal sandbox")
            write_private_file(key_file, created.private_key_pem.bytes().decode())
            write_private_file(self._file, created.cert_pem.bytes().decode())
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._context.minimum_version = ssl.TLSVersion.TLSv1_2
        try:
            self.authority = self._file.read_text()
            """The certificate that a client must trust, in PEM."""
            issuer = trustme.CA.from_pem(self.authority.encode(), key_file.read_bytes())
        except (OSError, ValueError, TypeError) as error:
            raise UsageError(f"{self._file}: it or its key is unusable; delete it to get a new one") from error
        hosts = [*_HOSTS, host]
        with suppress(ValueError):  # a machine's name need not be a valid DNS name
            issuer.issue_cert(name := socket.gethostname())
            hosts.append(name)
        issuer.issue_cert(*dict.fromkeys(hosts), common_name="localhost").configure_cert(self._context)
        self._on_failure = on_failure
        self._tasks: set[asyncio.Task[None]] = set()

    def decrypt(self, client: socket.socket) -> socket.socket:
        """Return a socket with the plain text of a connection. Closing it closes the connection."""
        own, other = socket.socketpair()
        task = spawn(self._relay(client, own), log_failure)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return other

    async def close(self) -> None:
        """Give the connections a moment to send their last messages, and then close them."""
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.gather(*self._tasks), _CLOSE_WAIT_S)

    async def _relay(self, client: socket.socket, plain: socket.socket) -> None:
        with client, plain:
            connection = _Connection(self._context, client, plain)
            async with asyncio.TaskGroup() as tasks:
                reading = tasks.create_task(connection.decrypt(self._explain))
                await connection.encrypt()
                reading.cancel()

    def _explain(self, error: ssl.SSLError) -> None:
        remedy = f"the client must use TLS 1.2 or later, and trust {self._file}"
        self._on_failure(f"TLS failed with {error.reason or reason_of(error)}; {remedy}")


class _Connection:
    """Relays both directions between a client's TLS socket and a plain-text socket."""

    def __init__(self, context: ssl.SSLContext, client: socket.socket, plain: socket.socket) -> None:
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._client = client
        self._plain = plain
        self._sending = asyncio.Lock()
        self._loop = asyncio.get_running_loop()
        client.setblocking(False)  # noqa: FBT003
        plain.setblocking(False)  # noqa: FBT003

    async def decrypt(self, on_error: Callable[[ssl.SSLError], None]) -> None:
        """Forward the client's input until it ends. The first reads also carry out the handshake."""
        try:
            while data := await self._loop.sock_recv(self._client, _READ_BYTES):
                self._incoming.write(data)
                with suppress(ssl.SSLWantReadError):
                    while text := self._tls.read(_READ_BYTES):
                        await self._loop.sock_sendall(self._plain, text)
                    break  # the client has closed its side
                await self._flush()
                await asyncio.sleep(0)  # yield, or a socket that always has data would block the event loop
        except ssl.SSLError as error:
            on_error(error)
        except OSError:
            pass
        with suppress(OSError):
            self._plain.shutdown(socket.SHUT_WR)

    async def encrypt(self) -> None:
        """Forward the proxy's output until it ends."""
        with suppress(OSError):
            while text := await self._loop.sock_recv(self._plain, _READ_BYTES):
                self._tls.write(text)
                await self._flush()
        with suppress(OSError):
            self._tls.unwrap()  # sends close_notify, and raises because the client has not answered yet
        with suppress(OSError):
            await self._flush()

    async def _flush(self) -> None:
        if self._outgoing.pending:
            async with self._sending:
                await self._loop.sock_sendall(self._client, self._outgoing.read())
