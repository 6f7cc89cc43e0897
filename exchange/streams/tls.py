"""TLS contexts: for the venue's ports, for their clients, and for mutual authentication on a sequencer's port."""

import ssl
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from exchange.runtime.certificate_trust import create_verifying_context
from exchange.runtime.der import EXTENSIONS_TAG, VERSION_TAG, Field, read_extension, read_signed_fields, split_der
from exchange.runtime.reasons import reason_of

CERTIFICATE_WARNING_DAYS = 14
"""The number of days before a certificate's expiry at which health starts to warn.

If the last tenth of the certificate's validity period is shorter than that, health warns only during that tenth.
"""
_EARLIEST, _LATEST = datetime.min.replace(tzinfo=UTC), datetime.max.replace(tzinfo=UTC)
_UTC_TIME_TAG, _DNS_NAME_TAG = 0x17, 0x82
_SUBJECT_ALT_NAME = b"\x55\x1d\x11"
"""The object identifier 2.5.29.17."""


@dataclass(frozen=True, slots=True)
class TlsEntry:
    """Paths of PEM files: the venue's certificate, its key and, optionally, the CAs for client certificates.

    `operator_authorities` holds the CAs for the monitor's clients and defaults to `client_authorities`.
    """

    certificate: str
    key: str
    client_authorities: str | None = None
    operator_authorities: str | None = None


@dataclass(frozen=True, slots=True)
class Validity:
    """The period in which a certificate is valid."""

    start: datetime = _EARLIEST
    end: datetime = _LATEST

    def includes(self, now: datetime) -> bool:
        """Return whether `now` is within the validity period."""
        return self.start <= now <= self.end

    def explain(self, now: datetime) -> str:
        """Return a warning if the certificate is not yet valid, has expired or expires soon. Otherwise return ""."""
        if now < self.start:
            return f"its TLS certificate is not valid before {self.start:%Y-%m-%d %H:%M} UTC; check the system clock"
        if self.end - now > min(timedelta(days=CERTIFICATE_WARNING_DAYS), (self.end - self.start) / 10):
            return ""
        verb = "expired" if now > self.end else "expires"
        return f"its TLS certificate {verb} at {self.end:%Y-%m-%d %H:%M} UTC; renew it"


def server_context(entry: TlsEntry) -> ssl.SSLContext:
    """Build a server context for TLS 1.2 or later. With `client_authorities`, require a client certificate.

    Raises OSError, including ssl.SSLError, if a file is unreadable or invalid.
    """
    context = create_verifying_context(entry.client_authorities, ssl.Purpose.CLIENT_AUTH)
    context.minimum_version = ssl.TLSVersion.TLSv1_2  # overrides the system default
    _load_pair(context, entry)
    if entry.client_authorities is not None:
        context.verify_mode = ssl.CERT_REQUIRED
    return context


def _load_pair(context: ssl.SSLContext, entry: TlsEntry) -> None:
    # Pass an empty password, so that an encrypted key fails to load. Otherwise OpenSSL would prompt on the terminal.
    context.load_cert_chain(entry.certificate, entry.key, password="")


def watch_handshakes(context: ssl.SSLContext, failed: Callable[[str], object]) -> None:
    """Call `failed` with the reason whenever a handshake fails. The event loop does not report these failures."""

    class WatchedHandshake(ssl.SSLObject):
        def do_handshake(self) -> None:
            try:
                super().do_handshake()
            except ssl.SSLWantReadError, ssl.SSLWantWriteError:
                raise
            except ssl.SSLError as error:
                failed(error.reason or reason_of(error))
                raise

    context.sslobject_class = WatchedHandshake


def client_context(authorities: Path | None, certificate: Path | None) -> ssl.SSLContext:
    """Build a client context that trusts the CAs in the file `authorities`, or the system's CAs if that is None.

    If `certificate` is given, the client presents it. That file must include the key. Raises OSError if a file is
    unreadable or invalid.
    """
    context = create_verifying_context(authorities)
    if certificate is not None:
        context.load_cert_chain(certificate)
    return context


def streams_context(entry: TlsEntry, server_side: bool) -> ssl.SSLContext:
    """Build a context for either end of a sequencer connection. Both ends present and pin the venue's certificate.

    Only the venue has the certificate's key, so host names need not be checked. The issuing CA is not trusted, because
    it may also sign members' certificates. Raises OSError if a file is unreadable or invalid.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server_side else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    _load_pair(context, entry)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.load_verify_locations(cadata=_read_own_certificate(entry))
    return context


def _read_own_certificate(entry: TlsEntry) -> str:
    """Return the first certificate of the file. The rest are CAs."""
    before, end, _ = Path(entry.certificate).read_text("latin-1").partition("-----END CERTIFICATE-----")
    _, begin, own = before.rpartition("-----BEGIN CERTIFICATE-----")
    return begin + own + end


def list_certificate_names(entry: TlsEntry) -> list[str]:
    """Return the DNS names of the venue's certificate (RFC 5280, 4.2.1.6), or [] if it cannot be decoded.

    This parses the DER itself, because the ssl module decodes only a peer's certificate. Raises OSError.
    """
    with suppress(ValueError, IndexError):
        names = read_extension(dict(_read_fields(entry)).get(EXTENSIONS_TAG), _SUBJECT_ALT_NAME)
        return [name.decode() for tag, name in names if tag == _DNS_NAME_TAG]
    return []


def read_validity(entry: TlsEntry | None) -> Validity:
    """Return the validity period of the venue's certificate (RFC 5280, 4.1.2.5). Raises OSError.

    Returns an unlimited period if TLS is off or the certificate cannot be decoded.
    """
    if entry is not None:
        with suppress(ValueError, IndexError):
            _serial, _algorithm, _issuer, period, *_ = (it for tag, it in _read_fields(entry) if tag != VERSION_TAG)
            start, end = (_decode_time(tag, text.decode()) for tag, text in split_der(period))
            return Validity(start, end)
    return Validity()


def _decode_time(tag: int, text: str) -> datetime:
    if tag == _UTC_TIME_TAG:  # a UTCTime has a two-digit year
        text = ("19" if text >= "50" else "20") + text
    return datetime.strptime(text, "%Y%m%d%H%M%S%z")


def _read_fields(entry: TlsEntry) -> list[Field]:
    """Return the signed fields of the venue's certificate."""
    return read_signed_fields(ssl.PEM_cert_to_DER_cert(_read_own_certificate(entry)))


def check_streams_certificate(entry: TlsEntry) -> None:
    """Test the certificate with an in-memory handshake.

    Raises ssl.SSLCertVerificationError if the venue's processes would reject it.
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
