"""TLS as the venue's ports and their clients speak it, and how its processes know each other on a sequencer's port."""

import ssl
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from exchange.telemetry.reasons import reason_of


@dataclass(frozen=True, slots=True)
class TlsEntry:
    """Paths of PEM files: the venue's certificate, its key, and whose certificates clients must show, if any.

    `operator_authorities` are those of whoever looks at a monitor; None: the same.
    """

    certificate: str
    key: str
    client_authorities: str | None = None
    operator_authorities: str | None = None


def server_context(entry: TlsEntry) -> ssl.SSLContext:
    """What a port asks and shows: with `client_authorities` only who shows a certificate of theirs is let in.

    TLS 1.2 or later. OSError when a file cannot be read or is none of its kind (ssl.SSLError is one).
    """
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=entry.client_authorities)
    context.minimum_version = ssl.TLSVersion.TLSv1_2  # else the system's own settings decide
    context.load_cert_chain(entry.certificate, entry.key)
    if entry.client_authorities is not None:
        context.verify_mode = ssl.CERT_REQUIRED
    return context


def watch_handshakes(context: ssl.SSLContext, failed: Callable[[str], object]) -> None:
    """Call `failed` with the reason for each failed handshake, which the event loop does not report."""

    class WatchedHandshake(ssl.SSLObject):
        def do_handshake(self) -> None:
            try:
                super().do_handshake()
            except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
                raise
            except ssl.SSLError as error:
                failed(error.reason or reason_of(error))
                raise

    context.sslobject_class = WatchedHandshake


def client_context(authorities: Path, certificate: Path | None) -> ssl.SSLContext:
    """Trusts `authorities`, and shows `certificate`, a file with its key, where there is one. OSError as above."""
    context = ssl.create_default_context(cafile=authorities)
    if certificate is not None:
        context.load_cert_chain(certificate)
    return context


def streams_context(entry: TlsEntry, server_side: bool) -> ssl.SSLContext:
    """Of a sequencer's port, or of a process that reaches it: both show the venue's own certificate. OSError as above.

    Nobody else has its key, so the name by which a sequencer is reached need not stand in it. What authorities have
    signed counts nothing here: they sign for members too.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server_side else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.load_cert_chain(entry.certificate, entry.key)
    before, end, _ = Path(entry.certificate).read_text("latin-1").partition("-----END CERTIFICATE-----")
    _, begin, own = before.rpartition("-----BEGIN CERTIFICATE-----")
    context.load_verify_locations(cadata=begin + own + end)  # the first of the file: those behind it are authorities'
    return context


def check_streams_certificate(entry: TlsEntry) -> None:
    """Let two processes of the venue meet in memory.

    ssl.SSLCertVerificationError when they would not take the certificate from each other.
    """
    client, server = (streams_context(entry, server_side) for server_side in (False, True))
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = [client.wrap_bio(to_client, to_server), server.wrap_bio(to_server, to_client, server_side=True)]
    while ends:
        for end in tuple(ends):
            try:
                end.do_handshake()
            except ssl.SSLWantReadError:
                continue
            ends.remove(end)
