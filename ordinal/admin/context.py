"""What the handlers of the operator API share: their context, parameters and waits."""

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from pathlib import Path

from exchange.hosting.polling import StatusPoller, poll_statuses
from exchange.records.partitions import COMMAND
from exchange.records.trading.entities import Instrument, Participant, Session, Token, TokenRole
from exchange.reference.venue_state import VenueState
from exchange.runtime.fair_queue import FairQueue
from exchange.runtime.remedies import format_command
from exchange.telemetry.status import GatewayStatus, HttpServerStatus, select_parts
from ordinal.admin.controls.emergency import PartitionNames
from ordinal.admin.news import NewsPublisher
from ordinal.admin.operator_peer import TIMEOUT_S, OperatorPeer, operator_peer, repeat_until_timeout
from ordinal.admin.plans.writer import VenueWriter
from ordinal.admin.queries.log_queries import LogQueries
from ordinal.admin.queries.stream_source import StreamSource
from ordinal.api.errors import ApiError
from ordinal.api.schemas import Request
from ordinal.config.deployment import Deployment
from ordinal.config.entity_checks import list_names
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, UnknownNameError, UsageError


class BySymbol(Request, frozen=True):
    """Names an instrument."""

    symbol: str


class ByName(Request, frozen=True):
    """Names a participant, an account or a token."""

    name: str


class ByCompId(Request, frozen=True):
    """Names a FIX session."""

    comp_id: str


@dataclass(frozen=True, slots=True)
class Context:
    """The context of one request. `who` is its author: `user:NAME` or `token:NAME`.

    The writer and the queues belong to the service, and are shared by all requests.
    """

    who: str
    deployment: Deployment
    writer: VenueWriter
    queries: LogQueries
    """Runs queries of the log for `who`. A query can be slow, so no kill switch, halt or cancel may use this."""
    hashing: FairQueue
    """The lock for hashing passwords. Authors take turns, so that no author can occupy all the process's threads."""
    changing: FairQueue
    """The lock that is held during a change of entities."""
    amending: FairQueue
    """The lock that is held from the overdraft check of a bust, correction or settlement until it is published.

    Without it, two commands could each pass the check, and together overdraw a member.
    """
    share_reader: Callable[[str], AbstractAsyncContextManager[OperatorPeer]]
    """Lends a connection to one partition, only for reading. Other requests may use it at the same time."""
    news: NewsPublisher
    streams: StreamSource
    authorize: Callable[[], Token | None] = lambda: None
    """Returns the request's token, if any. Raises ApiError if the token has been revoked or has lost its role."""
    role: TokenRole | None = None
    """The role that the request's token had when the request began."""
    is_served_in_safe_mode: bool = False
    """Whether a token may make the request in safe mode."""
    creates_only: bool = False
    """Whether the request has the header `If-None-Match: *`."""
    idempotency_key: str = ""
    """The request's idempotency key. Only the handler for news reads it; the service deduplicates other requests."""
    names: dict[str, PartitionNames] = field(default_factory=dict)
    """A cache of the names in each partition's reference data, which kill switches and halts look up."""

    @property
    def venue(self) -> Venue:
        """The venue's deployment. It has no entities."""
        return self.deployment.venue

    @property
    def data_dir(self) -> Path:
        """The data directory."""
        return self.deployment.data_dir

    @property
    def is_onboarding(self) -> bool:
        """Whether the handler must enforce the limits of the role onboarding."""
        return self.role == "onboarding"

    def require_administrator(self, privilege: str | None) -> None:
        """Raise ApiError if `privilege` is given, and the request's token is not an administrator's.

        `privilege` describes what needs that role. A request without a token is always allowed.
        """
        if privilege and self.role not in (None, "administrator"):
            raise ApiError("forbidden", f"{privilege}: this needs the role administrator, not {self.role}")

    async def read_state(self) -> VenueState:
        """Return the venue's entities as the plan log has them now. Raises CommandError."""
        async with self.share_reader(COMMAND) as peer:
            return await self.writer.log.update(peer)

    async def run_hash[Result](self, function: Callable[..., Result], *arguments: object) -> Result:
        """Call a function that hashes passwords in a thread, once it is the author's turn."""
        async with self.hashing.take_turn(self.who):
            return await asyncio.to_thread(function, *arguments)

    def connect(self, *partitions: str) -> AbstractAsyncContextManager[OperatorPeer]:
        """Connect for one command. Closing the peer frees its streams and ends its subscriptions."""
        return operator_peer(self.venue, self.data_dir, *partitions, authorize=self.authorize)


async def wait_for_gateways(peer: OperatorPeer, location: str, has_applied: Callable[[GatewayStatus], bool]) -> None:
    """Wait until the running gateways have applied the records at `location`. Stopped ones do so when they start."""
    gateways = [gateway.name for gateway in peer.venue.processes_running("gateway")]
    async for _ in repeat_until_timeout():
        statuses = await poll_statuses(peer.statuses, gateways, GatewayStatus)
        if statuses and all(map(has_applied, statuses.values())):
            return
    problem = f"{', '.join(gateways)} did not apply it within {TIMEOUT_S:g} s"
    raise CheckFailedError(f"published, but {problem}. Do not repeat the command; it stays pending at {location}")


async def wait_for_tokens(peer: OperatorPeer, end: int, *, is_revocation: bool = False) -> str:
    """Wait until the HTTP servers have read the plan log up to `end`, so that they all accept the same tokens.

    If some have not, return a warning for the reply. Raising an error instead would lose the secret of a new token.

    A server that does not respond is not waited for, because the caller holds the claim of the plan log, and blocks all
    other changes. With `is_revocation`, the warning names such servers too: they may still accept the token.
    """
    servers = (*peer.venue.processes_running("ledger"), *peer.venue.processes_running("monitor"))
    behind = [process.name for process in servers]
    silent: list[str] = []
    async for _ in repeat_until_timeout():
        poller = StatusPoller(peer.statuses, behind)
        await poller.poll_once()
        polled = poller.latest.items()
        if is_revocation:
            silent += (name for name, it in polled if it.status is None and not it.is_stopped)
        ends = [(name, it.plan_log) for name, host in polled for it in select_parts(host.status, HttpServerStatus)]
        behind = list(dict.fromkeys(name for name, plan_log in ends if plan_log < end))
        if not behind:
            return f", but {', '.join(silent)} did not answer, and may still accept it" if silent else ""
    return f", but {', '.join(behind + silent)} did not apply it within {TIMEOUT_S:g} s; see {format_command('status')}"


def find_partition(state: VenueState, symbol: str) -> str:
    """Return the partition that lists an instrument. Raise UsageError if none does."""
    if symbol in state.instruments:
        return state.instruments[symbol].instrument.partition
    if symbol in state.delisted:
        raise UsageError(f"instrument[{symbol}]: is delisted; `instrument add` lists it again")
    raise UnknownNameError(f"no instrument {symbol}; allowed: {list_names(state.instruments)}")


def find_participant(state: VenueState, name: str) -> Participant:
    """Return a participant. Raise UnknownNameError if there is none."""
    if name not in state.participants:
        raise UnknownNameError(f"no participant {name}; allowed: {list_names(state.participants)}")
    return state.participants[name].participant


def find_instrument(state: VenueState, symbol: str) -> Instrument:
    """Return a listed instrument. Raise UnknownNameError if there is none."""
    if symbol in state.delisted:
        raise UnknownNameError(f"instrument[{symbol}]: is delisted; a PUT or `instrument add` lists it again")
    find_partition(state, symbol)
    return state.instruments[symbol].instrument


def find_session(state: VenueState, comp_id: str) -> Session:
    """Return a session. Raise UnknownNameError if there is none."""
    if comp_id not in state.sessions:
        raise UnknownNameError(f"no session {comp_id}; allowed: {list_names(state.sessions)}")
    return state.sessions[comp_id].session
