"""`ordinal admin CONFIG reload`: applies config additions to a running venue without interrupting it.

All changes are validated first. They are then applied in dependency order, so that nothing is used before it is
available: sequencers create the new partitions, decoders attach to them, reference data is published, and gateways
accept the new sessions. Each process is updated through its own config file (decision 21).
"""

import asyncio
import json
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import fields
from pathlib import Path
from typing import TypeVar

import msgspec

from exchange.hosting.process_config import ProcessConfig, SessionEntry, load_process_config
from exchange.hosting.status_client import NODE, StatusClient
from exchange.records.clearing.operations import LedgerRefdata
from exchange.records.codec import encode
from exchange.records.partitions import CLEARING, PartitionKind
from exchange.records.trading import reference_data
from exchange.records.trading.reference_data import CONFIG, RefdataRecord, SessionRemoved, decode_reference_data
from exchange.streams.tls import TlsEntry
from exchange.telemetry.status import GatewayStatus, NodeStatus, ProcessState, ProcessStatus, SequencerStatus
from operations.admin.activation import activate_installed, check_input_retained
from operations.admin.ledger_reference_data import (
    find_missing_assets,
    missing_limits,
    publish_ledger_records,
    read_ledger_records,
)
from operations.admin.operator_peer import TIMEOUT_S, OperatorPeer, operator_peer
from operations.admin.reference_data import config_key, missing_records
from operations.config.loader import load_venue
from operations.config.ports import FIX_PORTS
from operations.config.process_plan import plan_processes, run_dir
from operations.config.venue import Venue
from operations.errors import CheckFailedError, ConfigErrors, UnreachableError, UsageError
from operations.monitoring.status_poller import poll_statuses
from operations.supervisor.node import check_ports_free, start_processes, write_process_config

_REFDATA = reference_data.STREAM
_POLL_S = 0.05
_Status = TypeVar("_Status", bound=ProcessStatus)
_STARTUP_ONLY_FAMILIES = ("sequencer", "committer")
"""Process families that cannot be added to a running venue."""

FixedSettings = dict[str, dict[str, object]]
"""Config values by table and key."""


async def reload(file: Path, data_dir: Path, who: str, why: str) -> str:
    """Apply the config's additions, and return a summary with the positions of the published records.

    Raises ConfigError, before applying anything, for a change that a running venue cannot make. Raises UnreachableError
    if the venue is not running, and CheckFailedError if a process does not apply the reload in time.
    """
    if load_venue(file).jetstream is not None:
        remedy = "update the config on every node, and restart the nodes one at a time (docs/operators/cluster.md)"
        raise UsageError(f"{file}: a JetStream venue cannot be reloaded; {remedy}")
    current = await _load_running_configs(data_dir)
    port_base = next(iter(current.values())).port_base
    listeners = [entry for config in current.values() if (entry := config.gateway or config.ledger or config.monitor)]
    venue = load_venue(file, port_base, listeners[0].host if listeners else None)
    if not venue.is_ledger_only and not any(config.gateway for config in current.values()):
        raise UnreachableError(f"{data_dir}: no gateway is running; nothing was published")
    plan = plan_processes(venue, data_dir)
    _reject_changes(venue, current, plan)
    check_ports_free(venue, own=_ports(current))
    await asyncio.to_thread(check_input_retained, venue, data_dir)
    async with operator_peer(venue, data_dir) as peer:
        return await _Reloader(venue, data_dir, peer, current, plan).run(
            f"reload by {who}" + (f": {why}" if why else "")
        )


async def _load_running_configs(data_dir: Path) -> dict[str, ProcessConfig]:
    """Load the current config file of each process of the running venue."""
    files = {path.stem: path for path in run_dir(data_dir).glob("*.json")}
    statuses = await poll_statuses(StatusClient(run_dir(data_dir)), (*files, NODE), ProcessStatus)
    if not statuses:
        raise UnreachableError(f"{data_dir}: the venue is not running; nothing was published")
    # The supervisor's list includes restarting processes. Without a supervisor, count only those that respond.
    node = statuses.get(NODE)
    running = [child.name for child in node.processes] if isinstance(node, NodeStatus) else list(statuses)
    return {name: load_process_config(files[name]) for name in running}


def _ports(current: Mapping[str, ProcessConfig]) -> set[int]:
    ports = {address.tcp_port for config in current.values() for address in config.sequencers.values()}
    for config in current.values():
        if config.gateway is not None:
            ports.update(config.gateway.ports.values())
        if config.ledger is not None:
            ports.add(config.ledger.port)
        if config.monitor is not None:
            ports.add(config.monitor.port)
    return {port for port in ports if port is not None}


# --- settings that a reload cannot change


def _reject_changes(venue: Venue, current: Mapping[str, ProcessConfig], plan: Mapping[str, ProcessConfig]) -> None:
    errors = ConfigErrors(venue.file)
    for name, config in plan.items():
        if name not in current and config.family in _STARTUP_ONLY_FAMILIES:
            errors.add(f"process.{name}", "cannot be added by a reload; restart the venue to add it")
    wanted = _fixed_settings(plan)
    for table, keys in _fixed_settings(current).items():
        if table not in wanted:
            errors.add(table, "missing; it cannot be removed while the venue is running")
            continue
        for key, value in keys.items():
            now = wanted[table].get(key)  # a process of another family has other keys
            only_adds = isinstance(value, tuple) and isinstance(now, tuple) and set(value) <= set(now)
            if now != value and not (key == "runs" and only_adds):
                text = f"changed to {json.dumps(now)}; while the venue is running it must stay {json.dumps(value)}"
                errors.add(f"{table}.{key}", text)
    errors.raise_if_any()


def _fixed_settings(plan: Mapping[str, ProcessConfig]) -> FixedSettings:
    """Return the settings that a reload cannot change, by config key. Reference data is checked against the log."""
    fixed: FixedSettings = {}
    for name, config in plan.items():
        fixed["limits"] = dict(config.limits.values)
        fixed["durability"] = {"settle_level": config.settle_level, "history": config.history}
        fixed |= {f"partition.{home.name}": {"home": home.sequencer} for home in config.partitions}
        fixed |= {f"projection.{name}": entry._asdict() for name, entry in config.projections.items()}
        process = fixed[f"process.{name}"] = {"runs": config.roles}
        if name in config.sequencers:
            process["streams_port"] = config.sequencers[name].tcp_port
        else:
            uses_tcp = any(address.unix_path is None for address in config.sequencers.values())
            process["sequencer_transport"] = "tcp" if uses_tcp else "unix"
        if name in config.committers:
            process["directory"] = config.committers[name].directory
        if config.ledger is not None:
            process["ledger_port"] = config.ledger.port
        if config.monitor is not None:
            process["http_port"] = config.monitor.port
        if config.gateway is not None:
            fixed["tls"] = {key.name: getattr(config.gateway.tls, key.name, None) for key in fields(TlsEntry)}
            fixed["venue"] = {"comp_id": config.gateway.comp_id, "name": config.venue}
            process |= {port.key: config.gateway.ports.get(port.name) for port in FIX_PORTS}
            fixed |= {
                f"session[{session.comp_id}]": _fixed_session_settings(session) for session in config.gateway.sessions
            }
    return fixed


def _fixed_session_settings(session: SessionEntry) -> dict[str, object]:
    """Return all of a session's settings except its password."""
    named = {key: getattr(session, key) for key in ("participant", "purpose", "home_partition")}
    return named | msgspec.structs.asdict(session.options)


def _with_reason(entry: RefdataRecord, why: str) -> RefdataRecord:
    """Set `why` on a config entry. An entry that a command added to another partition keeps its original reason."""
    return msgspec.structs.replace(entry, why=why) if entry.who == CONFIG else entry


def _is_added(entry: RefdataRecord) -> bool:
    return not isinstance(entry, SessionRemoved)


def _list_new_entries(published: Mapping[str, list[bytes]], missing: Mapping[str, list[RefdataRecord]]) -> list[str]:
    """Return the config keys that a reload adds, without the existing entries that it repeats in a new partition."""
    decoded = (decode_reference_data(payload) for payloads in published.values() for payload in payloads)
    existing = {config_key(entry) for entry in decoded if entry is not None}
    keys = (
        config_key(entry)
        for partition, entries in missing.items()
        for entry in filter(_is_added, entries)
        if published[partition] or config_key(entry) not in existing
    )
    return list(dict.fromkeys(keys))


class _Reloader:
    """Applies one validated reload."""

    def __init__(
        self,
        venue: Venue,
        data_dir: Path,
        peer: OperatorPeer,
        current: Mapping[str, ProcessConfig],
        plan: Mapping[str, ProcessConfig],
    ) -> None:
        self._venue = venue
        self._data_dir = data_dir
        self._peer = peer
        self._current = current
        self._plan = plan
        before, now = _fixed_settings(current), _fixed_settings(plan)
        self._added = [table for table in now if table not in before]
        self._added += [
            f"{table}.runs" for table in before if "runs" in now[table] and now[table]["runs"] != before[table]["runs"]
        ]
        self._processes = [name for name in plan if name not in current]

    async def run(self, why: str) -> str:
        published, ledger = await self._read_reference_data()
        missing = {
            partition: [_with_reason(entry, why) for entry in entries]
            for partition, entries in missing_records(self._venue, published).items()
        }
        market = (decode_reference_data(payload) for payloads in published.values() for payload in payloads)
        assets = await find_missing_assets(self._venue, self._data_dir, ledger, market)
        await self._update_configs("sequencer")
        await publish_ledger_records(self._peer, missing_limits(self._venue, ledger))
        locations = [f"{CLEARING} position {position}" for position in await publish_ledger_records(self._peer, assets)]
        await activate_installed(self._venue, self._data_dir, only_new=True)
        await self._update_configs("committer", "decoders", "ledger", "monitor", "auditor")
        names = [f"asset[{record.asset}]" for record in assets] + _list_new_entries(published, missing)
        locations += await self._publish(missing, _is_added)
        await self._update_configs("gateway")
        supervised = await self._start_processes()
        # Gateways now use the config's version of any session first added by command, so remove the old record.
        await self._publish(missing, lambda entry: not _is_added(entry))
        await self._wait_for_gateways(missing)
        lines = []
        if self._added:
            lines.append(f"{', '.join(self._added)} added")
        if names:
            lines.append(f"{', '.join(names)} added: {', '.join(locations)}")
        servers = [entry for config in self._current.values() if (entry := config.ledger or config.monitor)]
        if any(entry.tokens != self._venue.tokens for entry in servers):
            lines.append(f"tokens are now: {', '.join(token.name for token in self._venue.tokens) or 'none'}")
        monitors = [config.monitor for config in self._current.values() if config.monitor]
        if any(entry.http_hosts != self._venue.http_hosts for entry in monitors):
            lines.append(f"venue.http_hosts is now: {', '.join(self._venue.http_hosts) or 'empty'}")
        if self._processes and not supervised:
            lines.append(f"to be started: {', '.join(self._processes)}")
        return "\n".join(lines) or "nothing to add: the venue already matches the config"

    async def _read_reference_data(self) -> tuple[dict[str, list[bytes]], list[LedgerRefdata]]:
        """Return the `refdata` of each symbol partition and of the ledger. It stays locked until the reload ends."""
        sequencers = await poll_statuses(
            self._peer.statuses,
            (process.name for process in self._venue.processes_in_family("sequencer")),
            SequencerStatus,
        )
        hosted = [entry.name for status in sequencers.values() for entry in status.partitions]
        existing = PartitionKind.SYMBOL.select(hosted)
        for partition in existing:
            await self._peer.open(partition, _REFDATA)
        published: dict[str, list[bytes]] = {name: [] for name in self._venue.symbol_partitions}
        for partition in existing:
            published[partition] = await self._peer.read(partition, _REFDATA)
        return published, await read_ledger_records(self._venue, self._peer) if CLEARING in hosted else []

    async def _publish(
        self, missing: Mapping[str, list[RefdataRecord]], select: Callable[[RefdataRecord], bool]
    ) -> list[str]:
        """Publish the selected records, wait until they are settled, and return their positions as text."""
        locations = []
        for partition, entries in missing.items():
            payloads = [encode(entry) for entry in entries if select(entry)]
            if payloads:
                await self._peer.open(partition, _REFDATA)
                publication = await self._peer.publish(partition, _REFDATA, payloads)
                locations += [f"{partition} position {position}" for position in publication.positions]
        return locations

    async def _update_configs(self, *families: str) -> None:
        """Write the config files for these process families, and wait until the running processes have applied them."""
        configs = [self._plan[name] for name in self._current if self._plan[name].family in families]
        for config in configs:
            write_process_config(config)
        wanted = {config.name: config.digest for config in configs}

        def lagging(statuses: Mapping[str, ProcessStatus]) -> list[str]:
            return [name for name, status in statuses.items() if status.config != wanted[name]]

        await self._wait_for(wanted, ProcessStatus, lagging)

    async def _start_processes(self) -> bool:
        """Start the added processes and wait until they are ready. Return False if there are none, or no supervisor."""
        for name in self._processes:
            write_process_config(self._plan[name])
        if not self._processes or NODE not in await poll_statuses(self._peer.statuses, (NODE,), NodeStatus):
            return False
        start_processes(self._data_dir, self._processes)

        def lagging(statuses: Mapping[str, NodeStatus]) -> list[str]:
            states = {entry.name: entry.state for status in statuses.values() for entry in status.processes}
            return [name for name in self._processes if states.get(name) is not ProcessState.RUNNING]

        await self._wait_for((NODE,), NodeStatus, lagging)
        return True

    async def _wait_for_gateways(self, missing: Mapping[str, list[RefdataRecord]]) -> None:
        ends = {partition: self._peer.end(partition, _REFDATA) for partition, entries in missing.items() if entries}

        def lagging(statuses: Mapping[str, GatewayStatus]) -> list[str]:
            return [
                name
                for name, status in statuses.items()
                if any(status.refdata.get(partition, 0) < end for partition, end in ends.items())
            ]

        await self._wait_for(
            [gateway.name for gateway in self._venue.processes_in_family("gateway")], GatewayStatus, lagging
        )

    async def _wait_for(
        self, names: Iterable[str], kind: type[_Status], lagging: Callable[[Mapping[str, _Status]], list[str]]
    ) -> None:
        """Wait until no responding process is lagging. A process that starts later reads the changes at start-up."""
        deadline = time.monotonic() + TIMEOUT_S
        while pending := lagging(await poll_statuses(self._peer.statuses, names, kind)):
            if time.monotonic() > deadline:
                message = f"{', '.join(pending)} did not apply the reload within {TIMEOUT_S:g} s"
                raise CheckFailedError(f"{message}: check its log, then repeat the reload to complete it")
            await asyncio.sleep(_POLL_S)
