"""Derives the config of a NATS server from a JetStream venue's config (docs/venue/cluster.md)."""

import json
from collections.abc import Mapping
from pathlib import Path

from exchange.hosting.process_config import AUDITOR, INDEXER
from exchange.streams.jetstream.subjects import (
    SubjectPermissions,
    Subjects,
    restore_permissions,
    subject_permissions,
)
from ordinal.config.process_plan import (
    OBSERVER,
    OPERATOR,
    RESTORER,
    access_table,
    add_generation,
    join_address,
    nats_password,
)
from ordinal.config.venue import Venue

_ROUTE_USER = "ROUTE"
"""The user as which servers connect to each other. No process can have this name, or derive its password."""
_SYSTEM_ACCOUNT = "$SYS"
_MAX_FILE_STORE = 2**60
"""The bytes that a NATS server may store: in effect, no limit.

The server's default is three quarters of the disk space that is free at start-up, and does not rise if more is freed.
"""
_STATUS_READERS = ("monitor", AUDITOR, OPERATOR, OBSERVER)
_LEDGER_METHODS = {"monitor": ("GET",), OPERATOR: ("GET", "POST")}


def user_permissions(venue: Venue) -> dict[str, SubjectPermissions]:
    """Return the permissions of every NATS user, by name: one user per process, OPERATOR and OBSERVER.

    A cluster with a nonzero `generation` also has RESTORER, because such a cluster begins with a restore or a move.
    """
    access = access_table(venue)
    duties = {name: process.services for name, process in venue.processes.items()}
    users = {
        name: subject_permissions(
            venue.name,
            name,
            access,
            indexes=INDEXER in services,
            reads_status=any(service in _STATUS_READERS for service in services),
            serves_status=OPERATOR in services,
            ledger_methods=tuple(method for service in services for method in _LEDGER_METHODS.get(service, ())),
            serves_ledger="ledger" in services,
        )
        for name, services in (duties | {OPERATOR: (OPERATOR,), OBSERVER: (OBSERVER,)}).items()
    }
    if venue.jetstream is not None and venue.jetstream.generation:
        users[RESTORER] = restore_permissions(venue.name, RESTORER, venue.partitions)
    return users


def format_account(venue: Venue) -> str:
    """Return the venue's account, as an entry for the `accounts` block of an external cluster."""
    return _format_entries(_build_account(venue))


def format_server_config(venue: Venue, node: str, store_dir: Path) -> str:
    """Return the complete config of a node's server, which stores its streams under `store_dir`."""
    assert venue.jetstream is not None
    own, settings = venue.nodes[node], venue.jetstream
    host = venue.host or own.host
    config: dict[str, object] = {
        "server_name": node,
        "listen": join_address(host, own.nats_port),
        # Without this sync setting, a server acknowledges records that a power failure can still destroy.
        "jetstream": {"store_dir": str(store_dir), "sync_interval": "always", "max_file_store": _MAX_FILE_STORE},
    }
    password = nats_password(venue, _ROUTE_USER)
    others = [join_address(it.host, it.route_port) for name, it in venue.server_nodes.items() if name != node]
    cluster: dict[str, object] = {
        "name": add_generation(venue, f"ordinal-{venue.name}"),
        "listen": join_address(host, own.route_port),
        "no_advertise": True,
        # By default, a server keeps routing reads to a host that has failed silently for over a minute.
        "ping_interval": "1s",
        "ping_max": 3,
        "authorization": {"user": _ROUTE_USER, "password": password},
        "routes": [f"nats-route://{_ROUTE_USER}:{password}@{address}" for address in others],
    }
    if settings.authorities is not None:
        tls = config["tls"] = {"cert_file": settings.certificate, "key_file": settings.key}
        cluster["tls"] = tls | {"ca_file": settings.authorities}
    if others:
        config["cluster"] = cluster
    subjects = Subjects(venue.name)
    services = {"$SYS.REQ.SERVER.PING.JSZ": subjects.stores, "$SYS.REQ.SERVER.*.RELOAD": subjects.reload("*")}
    imports = [{"service": {"account": _SYSTEM_ACCOUNT, "subject": name}, "to": to} for name, to in services.items()]
    system = {"exports": [{"service": name} for name in services]}
    config["accounts"] = {_SYSTEM_ACCOUNT: system} | _build_account(venue, imports=imports)
    config["system_account"] = _SYSTEM_ACCOUNT
    return _format_entries(config)


def _build_account(venue: Venue, **settings: object) -> dict[str, object]:
    users = [
        {
            "user": name,
            "password": nats_password(venue, name),
            "permissions": {
                "publish": list(allowed.publish),
                "subscribe": list(allowed.subscribe),
                "allow_responses": True,
            },
        }
        for name, allowed in user_permissions(venue).items()
    ]
    return {add_generation(venue, f"ordinal-{venue.name}"): {"jetstream": "enabled", "users": users, **settings}}


def _format_entries(entries: Mapping[str, object]) -> str:
    """Format each entry as `"key": JSON`, which the server's config syntax accepts."""
    return "".join(f'"{key}": {json.dumps(value, indent=2, ensure_ascii=False)}\n' for key, value in entries.items())
