"""Where the peers of a sequencer find it."""

from dataclasses import dataclass

from exchange.streams.tls import TlsEntry


@dataclass(frozen=True, slots=True)
class SequencerAddress:
    """Where a sequencer process listens: a Unix socket, or host and port with a shared secret.

    `tls` None: its port speaks plain TCP.
    """

    unix_path: str | None = None
    tcp_host: str | None = None
    tcp_port: int | None = None
    secret: str | None = None
    tls: TlsEntry | None = None
