"""The observations that `GuardPolicy` takes, and the actions that it returns.

A `link` is the URL of a neighbouring server, to which this node connects. A `neighbour` is the name of that server.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

import msgspec

from exchange.runtime.times import MonotonicSeconds
from exchange.streams.jetstream.log_info import LogInfo
from exchange.telemetry.status import SlowServer


class Bulletin(msgspec.Struct):
    """What a node sends to the others in each round. It gets through a link on which status polls time out."""

    server: str
    sent_at: MonotonicSeconds
    """Orders the copies that arrive on different paths."""
    sync_s: float
    is_stalled: bool
    hands_over: bool
    lags_behind: set[str]
    """The leaders with which the server is catching up."""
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
    """A neighbour has named the servers of a log."""

    partition: str
    servers: set[str]


@dataclass(frozen=True, slots=True)
class RoundEnded:
    """The node's state at the end of a round."""

    sync_s: float | None
    """The time of the latest sync, or None if it has not returned."""
    logs: Mapping[str, LogInfo]
    """The latest report of each log that has one, by partition."""
    heard_at: MonotonicSeconds
    """When the server has last answered a neighbour, however late."""
    reaches_only_further_servers: bool
    """Whether the node is connected to the cluster, but to neither neighbour."""


@dataclass(frozen=True, slots=True)
class HomeChecked:
    """The result of `Measure` through the node's own server."""

    is_prompt: bool


@dataclass(frozen=True, slots=True)
class RoundTripsMeasured:
    """The result of `Measure` from one neighbour: the seconds for each server, or infinity if it is overdue."""

    link: str
    seconds: Mapping[str, float]


@dataclass(frozen=True, slots=True)
class SoundnessAnswered:
    """The result of `AskSoundness`: the servers whose nodes vouch for them."""

    sound: set[str]


@dataclass(frozen=True, slots=True)
class SuspensionTried:
    """The result of `Suspend`."""

    has_succeeded: bool


@dataclass(frozen=True, slots=True)
class Resumed:
    """The result of a `Resume` that has found the server's process. Otherwise there is none."""


@dataclass(frozen=True, slots=True)
class LinkTestDue:
    """A link may be tested now."""

    link: str


@dataclass(frozen=True, slots=True)
class LinkTested:
    """The result of `ProbeLink`."""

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
    """Ask the nodes of `servers` whether this node may count on them."""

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
    """Try a transfer over a link. At the same time, have the node of `neighbour`, if any, try one to a third node."""

    link: str
    neighbour: str | None


@dataclass(frozen=True, slots=True)
class ListLeaderships:
    """Ask the server which partitions it leads."""


@dataclass(frozen=True, slots=True)
class HandOver:
    """Move the leadership of each partition to any one of its successors."""

    successors: Mapping[str, list[str]]


@dataclass(frozen=True, slots=True)
class Pause:
    """Wait before the check that has led to this action is due again."""

    seconds: float


Action = Measure | AskSoundness | Suspend | Resume | SendBulletin | ProbeLink | ListLeaderships | HandOver | Pause
