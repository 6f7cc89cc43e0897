"""The responses of the JetStream API that describe a log, its leader and its followers."""

from typing import Any

import msgspec

from exchange.runtime.times import SECOND_NS

INFO_API = "$JS.API.STREAM.INFO"
LEASE_S = 3.0
"""The seconds for which a leader stays valid after it last heard from a quorum of servers.

No other leader can be elected in this time, because followers call an election only after 4 s or more.
"""
_STREAM_NOT_FOUND = 10059


class NatsApiError(msgspec.Struct):
    """The error in a response of the JetStream API. `code` is an HTTP status, and `err_code` identifies the error."""

    description: str = ""
    code: int = 0
    err_code: int = 0


class _Response(msgspec.Struct):
    error: NatsApiError | None = None


def decode_api_error(response: bytes) -> NatsApiError | None:
    """Return the error in a response of the JetStream API or in a publish acknowledgement, if there is one."""
    return msgspec.json.decode(response, type=_Response).error


class Acknowledgement(_Response):
    """JetStream's reply to a published message. Unless `error` is set, `seq` is the message's sequence number."""

    seq: int = 0


class _State(msgspec.Struct):
    first_seq: int = 0
    last_seq: int = 0
    messages: int = 0
    bytes: int = 0


class _Follower(msgspec.Struct):
    name: str
    current: bool
    active: int = 0
    """Nanoseconds since the leader last heard from this follower, or 0 if it never has."""


class _Cluster(msgspec.Struct):
    leader: str | None = None
    followers: list[_Follower] = msgspec.field(default=[], name="replicas")
    """The servers that store the log, except for the server that sent this response."""

    @property
    def is_from_leader(self) -> bool:
        return bool(self.leader) and all(follower.name != self.leader for follower in self.followers)


class LogInfo(msgspec.Struct):
    """A log's config, size and servers, as reported by JetStream's stream info API. Unused fields are left out."""

    config: dict[str, Any] = {}
    created: str = ""
    state: _State = msgspec.field(default_factory=_State)
    cluster: _Cluster | None = None
    error: NatsApiError | None = None

    @property
    def is_missing(self) -> bool:
        """Whether the cluster has no such log."""
        return self.error is not None and self.error.err_code == _STREAM_NOT_FOUND

    @property
    def is_from_leader(self) -> bool:
        """Whether the log's leader sent this response.

        A follower responds instead if it knows of no leader, or has only just learned of one.
        """
        return self.error is None and (self.cluster is None or self.cluster.is_from_leader)

    @property
    def shows_quorum(self) -> bool:
        """Whether this response proves that its sender is in touch with a quorum of the servers."""
        return self.is_missing or (self.is_from_leader and not self.is_leader_isolated(LEASE_S))

    @property
    def leader(self) -> str | None:
        """The name of the log's leader. It is None if there is no leader, or if NATS runs as a single server."""
        return None if self.cluster is None else self.cluster.leader

    def list_servers(self) -> set[str]:
        """Return the leader and its followers."""
        if self.cluster is None or self.leader is None:
            return set()
        return {self.leader, *(follower.name for follower in self.cluster.followers)}

    def list_lagging(self) -> set[str]:
        """Return the followers that have not caught up with the leader."""
        followers = [] if self.cluster is None else self.cluster.followers
        return {follower.name for follower in followers if not follower.current}

    def list_current(self) -> set[str]:
        """Return the leader and the followers that have caught up with it."""
        return self.list_servers() - self.list_lagging()

    def is_leader_isolated(self, silence_s: float) -> bool:
        """Return whether the leader has lost its quorum: too few followers have been heard in the last `silence_s`."""
        return self.cluster is not None and 2 * self.count_active_followers(silence_s) < len(self.cluster.followers)

    def count_active_followers(self, silence_s: float) -> int:
        """Return the number of followers that the leader has heard from in the last `silence_s`."""
        followers = [] if self.cluster is None else self.cluster.followers
        return sum(0 < follower.active < silence_s * SECOND_NS for follower in followers)
