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
"""The oldest supported NATS server release.

In release 2.9, a follower's log could diverge permanently from its leader's after the leader had been paused.
"""


@dataclass(frozen=True, slots=True)
class JetStreamAddress:
    """How one process connects to the NATS servers of a venue. The NATS user name is the process's name.

    - `servers`: `nats://HOST:PORT` URLs, in order of preference.
    - `authorities`: the path of the PEM file with the CAs of the servers' certificates. If set, TLS is required.
    - `replicas`: the number of servers that store each partition.
    - `partitions`: the partitions that the process may use. The process treats a server as working if it can reach
      the leaders of all these partitions through that server.
    - `generation`: the cluster generation. It is 0 unless the venue has been restored or has moved.
    - `venue_id`: the venue's ID, or "" if its config has none.
    - `is_moving`: whether the process may read a retired log or an incomplete copy. Only `ordinal move` sets it.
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
