"""The settings that a cluster node reads only when it starts, and the check that a reload leaves them unchanged."""

import hashlib
import json
import tomllib
from collections.abc import Iterable, Mapping

from ordinal.admin.plan import REMEMBERED_ORDERS, Plan
from ordinal.config.venue import Venue
from ordinal.errors import ConfigErrors
from ordinal.exchange.hosting.process_config import SessionEntry
from ordinal.exchange.telemetry.status import GatewayStatus, NodeStatus
from ordinal.gateway.sessions.credentials import first_password

_REFERENCE_DATA = (
    "instrument", "participant", "account", "asset", "session",
    "venue.day_end", "venue.time_zone", "venue.session_reset", f"limits.{REMEMBERED_ORDERS}",
)  # fmt: skip
_RESTART = "apply it with a rolling restart (docs/operators/cluster.md)"


def digest_node_settings(venue: Venue) -> dict[str, str]:
    """Return a digest of each setting that is not reference data, by config key.

    It is computed from the values in the file, because resolved paths and addresses differ between hosts.
    """
    settings: dict[str, object] = {"tokens": repr(venue.tokens)}
    for name, table in tomllib.loads(venue.file.read_text()).items():
        is_table = isinstance(table, dict)
        settings |= {f"{name}.{key}": value for key, value in table.items()} if is_table else {name: table}
    return {
        key: hashlib.sha256(json.dumps(value, sort_keys=True, default=str).encode()).hexdigest()[:12]
        for key, value in settings.items()
        if key not in _REFERENCE_DATA and not key.startswith("schedule.")
    }


def check_node_settings(venue: Venue, nodes: Mapping[str, NodeStatus]) -> None:
    """Raise ConfigError for each setting that differs from the one with which a node started."""
    wanted = digest_node_settings(venue)
    differing: dict[str, list[str]] = {}
    for node, status in nodes.items():
        for key in wanted | status.settings:
            if wanted.get(key) != status.settings.get(key):
                differing.setdefault(key, []).append(node)
    errors = ConfigErrors(venue.file)
    for key, names in differing.items():
        errors.add(key, f"changed since the start of {', '.join(names)}; {_RESTART}")
    errors.raise_if_any()


def check_passwords(venue: Venue, plan: Plan, gateways: Iterable[GatewayStatus]) -> None:
    """Raise ConfigError for each configured session whose password the running gateways do not have."""
    running = {(session.name, session.first_password) for gateway in gateways for session in gateway.sessions}
    errors = ConfigErrors(venue.file)
    for table in venue.sessions:
        name, key = table.comp_id, f"session[{table.comp_id}]"
        entry = SessionEntry(name, table.participant, table.purpose, table.home_partition, venue.password_hashes[name])
        if key in plan.added:
            errors.add(key, f"added to the config; use `session add` instead, or {_RESTART}")
        elif any(name == other and fingerprint != first_password(entry) for other, fingerprint in running):
            errors.add(key, f"its password hash changed; use `session password` instead, or {_RESTART}")
    errors.raise_if_any()
