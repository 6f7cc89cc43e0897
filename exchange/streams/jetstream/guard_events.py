"""The observations that `GuardPolicy` takes, and the actions that it returns.

Each node connects to two other nodes' servers, its neighbours. A field named `link` is the URL of such a server, and a
field named `neighbour` is its name. "The server" is the node's own NATS server.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

import msgspec

from exchange.runtime.times import MonotonicSeconds
from exchange.streams.jetstream.log_info import LogInfo
from exchange.telemetry.status import SlowServer


class Bulletin(msgspec.Struct):
    """The state of a node's own server, which the node sends to the other nodes in each round.

    A bulletin is small, so it gets through even on a congested link on which status polls time out.
    """

    server: str
    sent_at: MonotonicSeconds
    """The sender's monotonic time. Copies arrive by two paths, so the receiver uses it to ignore outdated bulletins."""
    sync_s: float
    is_stalled: bool
    hands_over: bool
    lags_behind: set[str]
    """The names of the leaders that the server has been lagging behind for several rounds."""
    slowness: SlowServer | None


# --- observations


@dataclass(frozen=True, slots=True)
class Started:
    """The guard has started."""


@dataclass(frozen=True, slots=True)
class Stopped:
    """The guard is ending."""


@dataclass(frozen=True, slots=True)
class GroupFound:
    """A neighbour has reported which servers store a partition's log."""

    partition: str
    servers: set[str]


@dataclass(frozen=True, slots=True)
class RoundEnded:
    """The node's state at the end of a round."""

    sync_s: float | None
    """The seconds that the latest test sync of the disk took, or None if that sync has not returned yet."""
    logs: Mapping[str, LogInfo]
    """The latest info of each log whose leader answers, by partition."""
    heard_at: MonotonicSeconds
    """When the server last answered a request sent through a neighbour, even if that answer was overdue."""
    reaches_only_further_servers: bool
    """Whether the node is connected to the cluster, but to neither neighbour."""


@dataclass(frozen=True, slots=True)
class HomeChecked:
    """A result of `Measure`: whether the server answered its own node promptly."""

    is_prompt: bool


@dataclass(frozen=True, slots=True)
class RoundTripsMeasured:
    """A result of `Measure`: the round-trip time from one neighbour to each server, or infinity if it is overdue."""

    link: str
    seconds: Mapping[str, float]


@dataclass(frozen=True, slots=True)
class SoundnessAnswered:
    """The result of `AskSoundness`: the servers whose nodes have reported them healthy."""

    sound: set[str]


@dataclass(frozen=True, slots=True)
class SuspensionTried:
    """The result of `Suspend`."""

    has_succeeded: bool


@dataclass(frozen=True, slots=True)
class Resumed:
    """The result of a successful `Resume`. If the server's process is not found, no observation follows."""


@dataclass(frozen=True, slots=True)
class LinkTestDue:
    """A link may be tested now."""

    link: str


@dataclass(frozen=True, slots=True)
class LinkTested:
    """The result of `ProbeLink`.

    `has_passed` is for this node's own transfer, and `have_others_passed` for the transfer between two other nodes.
    """

    link: str
    has_passed: bool
    have_others_passed: bool


@dataclass(frozen=True, slots=True)
class HandOverDue:
    """The server's leaderships may be handed over now."""


@dataclass(frozen=True, slots=True)
class LeadershipsListed:
    """The result of `ListLeaderships`."""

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
    """Start to measure the round trips to `servers`. Do not wait for the results, which can outlast a round."""

    servers: list[str]


@dataclass(frozen=True, slots=True)
class AskSoundness:
    """Ask the nodes of `servers` whether their disks and servers are healthy, so that they count towards a quorum."""

    servers: list[str]


@dataclass(frozen=True, slots=True)
class Suspend:
    """Suspend the server's process."""


@dataclass(frozen=True, slots=True)
class Resume:
    """Let the server's process continue."""


@dataclass(frozen=True, slots=True)
class SendBulletin:
    """Send a bulletin to the nodes of `servers`."""

    bulletin: Bulletin
    servers: list[str]


@dataclass(frozen=True, slots=True)
class ProbeLink:
    """Run a test transfer over `link`.

    If `neighbour` is given, its node runs a test transfer to a third node at the same time, for comparison.
    """

    link: str
    neighbour: str | None


@dataclass(frozen=True, slots=True)
class ListLeaderships:
    """Ask the server which partitions it leads."""


@dataclass(frozen=True, slots=True)
class HandOver:
    """Move the leadership of each partition to one of the servers that `successors` lists for it."""

    successors: Mapping[str, list[str]]


@dataclass(frozen=True, slots=True)
class Pause:
    """Wait for `seconds` before repeating the link test or the handover that returned this action."""

    seconds: float


Action = Measure | AskSoundness | Suspend | Resume | SendBulletin | ProbeLink | ListLeaderships | HandOver | Pause
