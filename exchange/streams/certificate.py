"""The certificate of a service's TLS ports, which is loaded again when its files are renewed (decision 122).

Connections that are open keep the certificate of their handshake, so a renewal logs nobody out.
"""

import asyncio
import hashlib
import ssl
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import log_failure, spawn
from exchange.streams.tls import TlsEntry, read_validity, server_context
from exchange.telemetry.log import logger
from exchange.telemetry.problems import Code

log = logger()

_POLL_S = 1.0
BuildContext = Callable[[TlsEntry], ssl.SSLContext]


class _RenewableContext(ssl.SSLContext):
    """An SSL context that delegates each new connection to `latest`, which a renewal replaces.

    Loading the new certificate into the context in use would be unsafe. A key that does not match would break the
    context. And if the new key had another type, OpenSSL would keep the old certificate as well.
    """

    latest: ssl.SSLContext

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        return self.latest.wrap_bio(*arguments, **options)


class Certificate:
    """The TLS certificate that a service presents. If `entry` is None, TLS is off and no files are read.

    Raises OSError if the files cannot be read. `check_renewal` may refuse new files by raising OSError.
    """

    def __init__(self, entry: TlsEntry | None, check_renewal: Callable[[TlsEntry], None] = lambda _: None) -> None:
        self._entry = entry
        self._check_renewal = check_renewal
        self._loaded = self._seen = b"" if entry is None else _hash_files(entry)
        """Digests of the certificate's files: as they were loaded, and as the last poll saw them."""
        self._validity = read_validity(entry)
        self._contexts: list[tuple[_RenewableContext, BuildContext]] = []
        self._failure = ""

    def create_context(self, build: BuildContext = server_context) -> ssl.SSLContext | None:
        """Return an SSL context for a port, or None without TLS. Renewals update the context. Raises OSError."""
        if self._entry is None:
            return None
        context = _RenewableContext(ssl.PROTOCOL_TLS_SERVER)
        context.latest = build(self._entry)
        self._contexts.append((context, build))
        return context

    @contextmanager
    def following(self) -> Iterator[None]:
        """Look for a renewal every second, while the block runs."""
        task = None if self._entry is None else spawn(self._follow(), log_failure)
        try:
            yield
        finally:
            if task is not None:
                task.cancel()

    async def _follow(self) -> None:
        while True:
            await asyncio.sleep(_POLL_S)
            # Read the files on a thread, so that a slow disk does not delay orders.
            await asyncio.to_thread(self.renew, datetime.now(UTC))

    def renew(self, now: datetime) -> None:
        """Load a renewed certificate, if it is valid and its files have not changed since the previous call."""
        assert self._entry is not None
        try:
            earlier, self._seen = self._seen, _hash_files(self._entry)
            if self._seen == self._loaded:
                self._failure = ""
            # Load the files only once two polls in a row have found the same content. A renewal may still be writing
            # them, and a half-written certificate chain can look complete.
            elif self._seen == earlier:
                self._load(self._entry, now)
        except (OSError, ValueError) as error:
            if reason_of(error) != self._failure:
                log.warning("certificate not loaded", path=self._entry.certificate, reason=reason_of(error))
            self._failure = reason_of(error)

    def _load(self, entry: TlsEntry, now: datetime) -> None:
        validity = read_validity(entry)
        if not validity.includes(now):
            raise ValueError(f"it is valid only from {validity.start:%F %R} to {validity.end:%F %R} UTC")
        self._check_renewal(entry)
        renewed = [(context, build(entry)) for context, build in self._contexts]
        if _hash_files(entry) != self._seen:
            return
        for context, latest in renewed:
            context.latest = latest
        self._loaded, self._validity, self._failure = self._seen, validity, ""
        log.info("certificate renewed", path=entry.certificate, expires=f"{validity.end:%F %R} UTC")

    def list_problems(self, now: datetime) -> dict[str, str]:
        """Return what needs the operator's attention, by code."""
        problems: dict[str, str] = {}
        if text := self._validity.explain(now):
            problems[Code.CERTIFICATE_EXPIRING if self._validity.includes(now) else Code.CERTIFICATE_INVALID] = text
        if self._failure:
            problem = f"it keeps its TLS certificate, because the new one cannot be used: {self._failure}"
            problems[Code.CERTIFICATE_NOT_LOADED] = f"{problem}; correct tls.certificate and tls.key before any restart"
        return problems


def _hash_files(entry: TlsEntry) -> bytes:
    """Return a digest of the certificate, the key and the CA files.

    The CA files are included because one may have been loaded while it was half written. When the file is complete, the
    digest changes, which causes a reload.
    """
    paths = filter(None, (entry.certificate, entry.key, entry.client_authorities, entry.operator_authorities))
    return hashlib.sha256(b"".join(Path(path).read_bytes() for path in paths)).digest()
