"""Finds out which NATS servers hold a venue's logs, from a server's store or from the running servers.

A server's identity is its name. Raft groups list each server by an ID that is derived from that name.

This module loads the NATS client, so import it only for a cluster.
"""

import asyncio
import hashlib
import secrets
import string
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import msgspec
from nats.aio.client import Client
from nats.errors import Error as NatsError

from exchange.runtime.files import find_paths
from exchange.streams.address import JetStreamAddress
from exchange.streams.api import StreamClientError
from exchange.streams.jetstream.log_reader import RESTORING
from exchange.streams.jetstream.servers import ServerChooser
from exchange.streams.jetstream.subjects import Subjects

_ID_DIGITS, _ID_LENGTH = string.digits + string.ascii_uppercase + string.ascii_lowercase, 8
_META_GROUP = "_meta_"
"""The Raft group that all servers of a cluster belong to. This group assigns the logs to servers."""
_VENUE = "ordinal.venue"
_TIMEOUT_S = 2


@dataclass(frozen=True, slots=True)
class Membership:
    """The NATS servers that hold a venue's logs. `servers` and `log_servers` have IDs from `derive_server_id`."""

    replicas: int
    """The lowest replication factor among the venue's logs."""
    servers: frozenset[str]
    """Every server that has ever joined the cluster. It is empty for a server that runs alone."""
    log_servers: frozenset[str]
    """The servers that are known to have been assigned a copy of a log."""
    is_complete: bool
    """False while a restore or a move is filling the logs, or after one was interrupted."""


class _LogConfig(msgspec.Struct):
    num_replicas: int
    metadata: dict[str, str] = {}


def derive_server_id(name: str) -> str:
    """Return the ID that NATS gives the server with this name."""
    digest = hashlib.sha256(name.encode()).digest()
    return "".join(_ID_DIGITS[byte % len(_ID_DIGITS)] for byte in digest[:_ID_LENGTH])


def _build_membership(logs: list[_LogConfig], servers: Iterable[str], log_servers: Iterable[str]) -> Membership:
    is_complete = not any(RESTORING in log.metadata for log in logs)
    return Membership(min(log.num_replicas for log in logs), frozenset(servers), frozenset(log_servers), is_complete)


# --- a server's store


def read_memberships(store: Path) -> dict[str, Membership]:
    """Return the membership of each venue that has a log in a server's store, by the venue's name.

    The server may be running. A file that cannot be read is skipped. Reporting a damaged store is left to the server.
    """
    logs: dict[str, list[_LogConfig]] = {}
    for path in find_paths(store, "jetstream/*/streams/*/meta.inf"):
        with suppress(OSError, KeyError, msgspec.DecodeError):
            log = msgspec.json.decode(path.read_bytes(), type=_LogConfig)
            logs.setdefault(log.metadata[_VENUE], []).append(log)
    groups = {path.parent.name: _read_peers(path) for path in find_paths(store, "jetstream/$SYS/_js_/*/peers.idx")}
    servers = groups.pop(_META_GROUP, [])
    log_servers = [peer for peers in groups.values() for peer in peers]
    return {venue: _build_membership(found, servers, log_servers) for venue, found in logs.items()}


def _read_peers(path: Path) -> list[str]:
    """Return the server IDs in a Raft group's `peers.idx`.

    The file starts with two 32-bit numbers. The second is the number of IDs that follow.
    """
    try:
        content = path.read_bytes()
    except OSError:
        return []
    ids = content[8 : 8 + _ID_LENGTH * int.from_bytes(content[4:8], "little")].decode(errors="replace")
    return [ids[start : start + _ID_LENGTH] for start in range(0, len(ids), _ID_LENGTH)]


# --- running servers


class _Peer(msgspec.Struct):
    peer: str


class _Group(msgspec.Struct):
    replicas: list[_Peer] = []
    """The group's servers, except the one that answers. A follower may omit them."""


class _Log(msgspec.Struct):
    config: _LogConfig
    cluster: _Group = msgspec.field(default_factory=_Group)


class _Account(msgspec.Struct):
    stream_detail: list[_Log] = []


class _Store(msgspec.Struct):
    meta_cluster: _Group | None = None
    account_details: list[_Account] = []


class _Report(msgspec.Struct):
    """The fields of a server's JSZ response that show the membership."""

    data: _Store = msgspec.field(default_factory=_Store)


async def fetch_membership(logins: Mapping[str, tuple[JetStreamAddress, str]]) -> Membership | None:
    """Ask each server once which servers hold the venue's logs. Return None if no responding server has a log.

    `logins` maps each server's name to its address and the NATS user of an indexer. The servers answer even without a
    quorum.
    """
    stores = await asyncio.gather(*(_fetch_store(server, *login) for server, login in logins.items()))
    logs: list[_Log] = []
    servers: set[str] = set()
    for server, store in zip(logins, stores, strict=True):
        logs += (log for account in store.account_details for log in account.stream_detail)
        if store.meta_cluster is not None:
            servers |= {derive_server_id(server), *(it.peer for it in store.meta_cluster.replicas)}
    log_servers = {it.peer for log in logs for it in log.cluster.replicas}
    return _build_membership([log.config for log in logs], servers | log_servers, log_servers) if logs else None


async def _fetch_store(server: str, address: JetStreamAddress, user: str) -> _Store:
    """Return a server's report on its store. The report is empty if the server is silent or rejects the user."""
    subjects = Subjects(address.venue)
    request = {"server_name": server, "exact_match": True, "accounts": True, "streams": True, "config": True}
    try:
        async with _log_in(address, user) as client:
            replies = await client.subscribe(f"{subjects.inbox(user)}.{secrets.token_hex(8)}")
            await client.publish(subjects.stores, msgspec.json.encode(request), replies.subject)
            return msgspec.json.decode((await replies.next_msg(_TIMEOUT_S)).data, type=_Report).data
    except OSError, NatsError, StreamClientError, msgspec.DecodeError:
        return _Store()


async def accepts_user(address: JetStreamAddress, user: str) -> bool:
    """Return whether a login as `user` succeeds on any of the servers."""
    try:
        async with _log_in(address, user):
            return True
    except OSError, StreamClientError:
        return False


@asynccontextmanager
async def _log_in(address: JetStreamAddress, user: str) -> AsyncIterator[Client]:
    """Log in to a server with a single attempt. Raises the errors of `ServerChooser.connect`.

    This does not use a `Connection`, which would keep retrying and log each failure.
    """
    inbox = Subjects(address.venue).inbox(user)
    link = await ServerChooser(address, user, inbox, _TIMEOUT_S, lambda: None, lambda _: None).connect(None)
    try:
        yield link.client
    finally:
        await link.close()
