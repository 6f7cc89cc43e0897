"""The inputs and outputs of `GuardPolicy`: the observations that it takes, and the actions that it returns.

Each node runs a *guard*, which checks once per second whether the node's own NATS server is stalled or slow. One such
check is a *round*. To measure its server from outside, a node connects to the servers of two other nodes, its
*neighbours*. A field named `link` is the URL of a neighbour, and a field named `neighbour` is its server name.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

import msgspec

from exchange.runtime.times import MonotonicSeconds
from exchange.streams.jetstream.log_info import LogInfo
from exchange.telemetry.status import SlowServer


class Bulletin(msgspec.Struct):
    """A health report on a node's own NATS server, which the node sends to the other nodes once per second.

    A bulletin is small, so it gets through even on a congested link on which status polls time out.
    """

    server: str
    sent_at: MonotonicSeconds
    """The time of sending, on the sender's monotonic clock.

    Each bulletin is sent over two paths, so bulletins can arrive out of order. The receiver keeps only the newest.
    """
    sync_s: float
    is_stalled: bool
    hands_over: bool
    lags_behind: set[str]
    """The names of the leaders whose logs the sender's NATS server has been slow to replicate for several seconds."""
    slowness: SlowServer | None


# --- observations


@dataclass(frozen=True, slots=True)
class Started:
    """The node has started to watch its own NATS server."""


@dataclass(frozen=True, slots=True)
class Stopped:
    """The node is about to stop watching its own NATS server."""


@dataclass(frozen=True, slots=True)
class GroupFound:
    """Another node's NATS server has reported which servers store a partition's log."""

    partition: str
    servers: set[str]


@dataclass(frozen=True, slots=True)
class RoundEnded:
    """The measurements that a node collects once per second, to judge the health of its own NATS server."""

    sync_s: float | None
    """The seconds that the latest test fsync on the server's disk took, or None if that fsync has not returned yet."""
    logs: Mapping[str, LogInfo]
    """The latest status that each partition's leader has reported. A partition is left out if its leader is silent."""
    heard_at: MonotonicSeconds
    """The time at which this node's server last answered a request sent through another server, however late."""
    reaches_only_further_servers: bool
    """Whether the node is connected to some NATS server, but to neither of the two through which it measures."""


@dataclass(frozen=True, slots=True)
class HomeChecked:
    """A result of `Measure`: whether this node's NATS server promptly answered a direct request from this node."""

    is_prompt: bool


@dataclass(frozen=True, slots=True)
class RoundTripsMeasured:
    """A result of `Measure`: the round-trip times from the NATS server at the URL `link` to each server.

    The keys of `seconds` are server names. The time is infinite for a server that did not answer in time.
    """

    link: str
    seconds: Mapping[str, float]


@dataclass(frozen=True, slots=True)
class SoundnessAnswered:
    """The result of `AskSoundness`: the NATS servers that are healthy, according to their own nodes."""

    sound: set[str]


@dataclass(frozen=True, slots=True)
class SuspensionTried:
    """The result of `Suspend`: whether the process of this node's NATS server could be suspended."""

    has_succeeded: bool


@dataclass(frozen=True, slots=True)
class Resumed:
    """The result of `Resume`: this node's NATS server is running.

    `Resume` has no result if it does not find the server's process.
    """


@dataclass(frozen=True, slots=True)
class LinkTestDue:
    """A timer tick, at which the policy may test the bandwidth of the network link to the server at the URL `link`."""

    link: str


@dataclass(frozen=True, slots=True)
class LinkTested:
    """The result of `ProbeLink`, which tests the bandwidth of a network link.

    `has_passed` says whether this node's link passed. `have_others_passed` says whether a link between two other nodes
    passed at the same time.
    """

    link: str
    has_passed: bool
    have_others_passed: bool


@dataclass(frozen=True, slots=True)
class HandOverDue:
    """A timer tick. If this node's NATS server is slow, the policy may now make it step down as leader."""


@dataclass(frozen=True, slots=True)
class LeadershipsListed:
    """The result of `ListLeaderships`: the partitions that this node's NATS server leads."""

    partitions: Collection[str]


Observation = (
    Started
    | Stopped
    | GroupFound
    | Bulletin
    | RoundEnded
    | HomeChecked
    | RoundTripsMeasured
    | SoundnessAnswered
    | SuspensionTried
    | Resumed
    | LinkTestDue
    | LinkTested
    | HandOverDue
    | LeadershipsListed
)

# --- actions


@dataclass(frozen=True, slots=True)
class Measure:
    """Start to measure the round-trip times to `servers`, and check that this node's own server answers promptly.

    The results arrive later, as `RoundTripsMeasured` and `HomeChecked`.
    """

    servers: list[str]


@dataclass(frozen=True, slots=True)
class AskSoundness:
    """Ask the node of each of `servers` whether its disk and NATS server are healthy enough to count in a quorum."""

    servers: list[str]


@dataclass(frozen=True, slots=True)
class Suspend:
    """Suspend the process of this node's NATS server, so that the other servers carry on without it."""


@dataclass(frozen=True, slots=True)
class Resume:
    """Resume the process of this node's NATS server, if it is suspended."""


@dataclass(frozen=True, slots=True)
class SendBulletin:
    """Send `bulletin`, which reports the health of this node's NATS server, to the nodes that run `servers`."""

    bulletin: Bulletin
    servers: list[str]


@dataclass(frozen=True, slots=True)
class ProbeLink:
    """Test the bandwidth from this node to the NATS server at the URL `link`, by transferring some data.

    If `neighbour` names a server, that server's node tests its own link to a third node at the same time. The
    comparison shows whether only this node's link is slow.
    """

    link: str
    neighbour: str | None


@dataclass(frozen=True, slots=True)
class ListLeaderships:
    """Ask this node's NATS server which partitions it leads."""


@dataclass(frozen=True, slots=True)
class HandOver:
    """Move the leadership of each partition to one of the servers that `successors` lists for it."""

    successors: Mapping[str, list[str]]


@dataclass(frozen=True, slots=True)
class Pause:
    """Wait for `seconds` before the next link test, or before the next leadership handover.

    A pause that follows a link test delays only the next test of that link. A pause that follows a handover delays only
    the next handover.
    """

    seconds: float


Action = Measure | AskSoundness | Suspend | Resume | SendBulletin | ProbeLink | ListLeaderships | HandOver | Pause
