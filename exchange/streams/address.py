"""The network address of a sequencer."""

from dataclasses import dataclass

from exchange.streams.tls import TlsEntry


@dataclass(frozen=True, slots=True)
class SequencerAddress:
    """A Unix socket, or a TCP host and port with a shared secret. TLS is disabled if `tls` is None."""

    unix_path: str | None = None
    tcp_host: str | None = None
    tcp_port: int | None = None
    secret: str | None = None
    tls: TlsEntry | None = None
