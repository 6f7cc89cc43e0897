"""The network addresses of the stream engines."""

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


JETSTREAM = "jetstream"
"""The JetStream engine's name in the config. It also stands in for the sequencer's name in status documents."""
OLDEST_SERVER = (2, 12)
"""The oldest supported NATS server release. With 2.9, followers diverged permanently after their leader was paused."""


@dataclass(frozen=True, slots=True)
class JetStreamAddress:
    """The NATS servers of a venue, as `nats://HOST:PORT` URLs in order of preference, and one process's password.

    The user name is the process name. With `authorities`, the path of the PEM certificates that sign the servers'
    certificates, connections require TLS. `replicas` is the number of servers that store each partition.
    A server counts as working if the leaders of `partitions`, those that the process may use, answer through it.
    `generation` is 0 unless the venue has been restored or has moved. `venue_id` is "" if its config has none.
    Only `ordinal move` sets `is_moving`, with which it can read a retired log and an incomplete copy.
    """

    venue: str
    servers: tuple[str, ...]
    password: str | None = None
    authorities: str | None = None
    replicas: int = 3
    partitions: tuple[str, ...] = ()
    generation: int = 0
    venue_id: str = ""
    is_moving: bool = False
