"""`ordinal admin CONFIG reload`: applies the config's changes to a running venue.

All changes are validated first. They are then applied in dependency order, so that nothing is used before it is
available: sequencers create the new partitions, decoders attach to them, reference data is published, gateways accept
the new sessions, and instruments move. Each process is updated through its own config file (decision 21). On JetStream,
only reference data can change (decision 80).
"""

import asyncio
import json
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import fields
from itertools import chain
from pathlib import Path
from typing import TypeVar

from ordinal.admin.activation import activate_installed, check_input_retained
from ordinal.admin.client import encode_checked
from ordinal.admin.halts import explain_halt, format_resting, lock_books
from ordinal.admin.instrument_move import carry_cl_ord_ids
from ordinal.admin.kill_switch import copy_kill_switches
from ordinal.admin.ledger_reference_data import (
    find_missing_assets,
    missing_limits,
    publish_ledger_records,
    read_ledger_records,
)
from ordinal.admin.operator_peer import TIMEOUT_S, OperatorPeer, operator_peer
from ordinal.admin.plan import REMEMBERED_ORDERS, Plan, plan_reference_data
from ordinal.admin.published import PublishedData, lock_published
from ordinal.config.loader import load_venue
from ordinal.config.ports import FIX_PORTS
from ordinal.config.process_plan import plan_processes, run_dir
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, ConfigErrors, UnreachableError
from ordinal.exchange.hosting.process_config import ProcessConfig, load_process_config
from ordinal.exchange.hosting.status_client import NODE, StatusClient, name_supervisor
from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.ledger.operations import LedgerRefdata
from ordinal.exchange.records.partitions import CLEARING, PartitionKind
from ordinal.exchange.records.trading import reference_data
from ordinal.exchange.records.trading.reference_data import RefdataRecord
from ordinal.exchange.streams.tls import TlsEntry
from ordinal.exchange.telemetry.status import GatewayStatus, NodeStatus, ProcessState, ProcessStatus, SequencerStatus
from ordinal.history.venue_log import connect_status, observer_config
from ordinal.polling import poll_statuses
from ordinal.supervisor.node import check_ports_free, start_processes, write_process_config
from ordinal.supervisor.node_settings import check_node_settings, check_passwords

_REFDATA = reference_data.STREAM
_POLL_S = 0.05
_Status = TypeVar("_Status", bound=ProcessStatus)
_STARTUP_ONLY_FAMILIES = ("sequencer", "committer")
"""Process families that cannot be added to a running venue."""

FixedSettings = dict[str, dict[str, object]]
"""Config values by table and key."""


async def reload(
    file: Path, data_dir: Path, who: str, why: str, dry_run: bool = False, port_base: int | None = None
) -> str:
    """Apply the config's changes, and return them as text with the positions of the published records.

    With `dry_run`, only validate and describe them. Raises ConfigError, before applying anything, for a change that the
    venue cannot make. Raises UnreachableError if the venue is not running, and CheckFailedError if a process does not
    apply the reload in time.
    """
    venue = load_venue(file, port_base)
    current: dict[str, ProcessConfig] = {}
    configs: dict[str, ProcessConfig] = {}
    if venue.jetstream is None:
        current = await _load_running_configs(data_dir)
        servers = [entry for config in current.values() if (entry := config.gateway or config.ledger or config.monitor)]
        port_base = port_base or next(iter(current.values())).port_base
        venue = load_venue(file, port_base, servers[0].host if servers else None)
        if not venue.is_ledger_only and not any(config.gateway for config in current.values()):
            raise UnreachableError(f"{data_dir}: no gateway is running; nothing was published")
        configs = plan_processes(venue, data_dir)
        _reject_changes(venue, current, configs)
        check_ports_free(venue, own=_ports(current))
        await asyncio.to_thread(check_input_retained, venue, data_dir)
    else:
        await _check_cluster(venue, data_dir)
    async with operator_peer(venue, data_dir) as peer:
        return await _Reloader(venue, data_dir, peer, current, configs).run(who, why, dry_run)


async def _check_cluster(venue: Venue, data_dir: Path) -> None:
    """Raise ConfigError unless every running node has the config's processes, partitions and limits."""
    async with connect_status(observer_config(venue, data_dir)) as client:
        nodes = await poll_statuses(client, [*map(name_supervisor, venue.nodes)], NodeStatus)
    if not nodes:
        raise UnreachableError(f"{venue.file}: the venue is not running; nothing was published")
    check_node_settings(venue, nodes)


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
    # The standard layout drops a partition with its last instrument. The roles that go with it are not the mistake.
    for name in dict.fromkeys(home.name for config in current.values() for home in config.partitions):
        if name not in venue.partitions:
            errors.add(f"partition.{name}", f"missing, but the venue has it; add [partition.{name}] to the config")
    errors.raise_if_any()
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
        fixed["limits"] = {key: value for key, value in config.limits.values.items() if key != REMEMBERED_ORDERS}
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
            fixed["venue"]["message_log"] = config.gateway.message_log
            process |= {port.key: config.gateway.ports.get(port.name) for port in FIX_PORTS}
    return fixed


def _describe_process_changes(
    venue: Venue, current: Mapping[str, ProcessConfig], configs: Mapping[str, ProcessConfig]
) -> list[str]:
    """Describe the changes that reach the processes through their config files."""
    before, now = _fixed_settings(current), _fixed_settings(configs)
    added = [table for table in now if table not in before]
    added += [f"{table}.runs" for table in before if now[table].get("runs") != before[table].get("runs")]
    lines = [f"{', '.join(added)} added"] if added else []
    sessions = (session for config in current.values() if config.gateway for session in config.gateway.sessions)
    hashes = {session.comp_id: session.password_hash for session in sessions}
    lines += [
        f"session[{name}]: password changed"
        for name, password_hash in hashes.items()
        if venue.password_hashes.get(name, password_hash) != password_hash
    ]
    servers = [entry for config in current.values() if (entry := config.ledger or config.monitor)]
    if any(entry.tokens != venue.tokens for entry in servers):
        lines.append(f"tokens are now: {', '.join(token.name for token in venue.tokens) or 'none'}")
    if any(config.monitor and config.monitor.http_hosts != venue.http_hosts for config in current.values()):
        lines.append(f"venue.http_hosts is now: {', '.join(venue.http_hosts) or 'empty'}")
    return lines


def _describe_plan(plan: Plan, resting: Mapping[str, int], gateways: Iterable[GatewayStatus]) -> list[str]:
    """Describe the reference data changes. `resting` has the orders of each interrupted instrument."""
    connected = {session.name for gateway in gateways for session in gateway.sessions if session.connected}
    return [
        *map(str, plan.market_changes),
        *(f"instrument[{symbol}]: cancels {format_resting(count)}" for symbol, count in resting.items()),
        *map(str, plan.other_changes),
        *(
            f"session[{name}] removed" + (": logs out its client" if name in connected else "")
            for name in plan.removed_sessions
        ),
    ]


class _Reloader:
    """Validates and applies one reload. `current` and `configs` are the process configs before and after it.

    Both are empty on JetStream.
    """

    def __init__(
        self,
        venue: Venue,
        data_dir: Path,
        peer: OperatorPeer,
        current: Mapping[str, ProcessConfig],
        configs: Mapping[str, ProcessConfig],
    ) -> None:
        self._venue = venue
        self._data_dir = data_dir
        self._peer = peer
        self._current = current
        self._configs = configs
        self._processes = [name for name in configs if name not in current]
        self._gateways = [gateway.name for gateway in venue.processes_in_family("gateway")]
        self._locations: list[str] = []
        self._ends: dict[str, int] = {}
        """The end of each `refdata` stream to which this reload has published."""

    async def run(self, who: str, why: str, dry_run: bool) -> str:
        published, ledger = await self._read_reference_data()
        plan = plan_reference_data(self._venue, published, int(time.time()), who, why)
        moves = (record for move in plan.moves for record in (move.delisting, move.listing))
        for record in chain(*plan.records.values(), *plan.takeovers.values(), moves):
            encode_checked(record)
        assets = await find_missing_assets(self._venue, self._data_dir, ledger, plan.listings.values())
        gateways = (await poll_statuses(self._peer.statuses, self._gateways, GatewayStatus)).values()
        if self._venue.jetstream is not None:
            check_passwords(self._venue, plan, gateways)
        resting = await self._check_halts(plan)
        lines = _describe_process_changes(self._venue, self._current, self._configs)
        if added := [*(f"asset[{record.asset}]" for record in assets), *plan.added]:
            lines.append(f"{', '.join(added)} added")
        lines += _describe_plan(plan, resting, gateways)
        if not (lines or any(plan.records.values())):
            lines.append("nothing to change: the venue already matches the config")
        lines += (f"instrument[{symbol}] stays delisted; `instrument add` lists it again" for symbol in plan.delisted)
        if dry_run:
            return "\n".join([*lines, "dry run: nothing was changed"])
        supervised = await self._apply(plan, published, ledger, assets)
        if self._locations:
            lines.append(f"published: {', '.join(self._locations)}")
        if self._processes and not supervised:
            lines.append(f"to be started: {', '.join(self._processes)}")
        return "\n".join(lines)

    async def _read_reference_data(self) -> tuple[PublishedData, list[LedgerRefdata]]:
        """Return the `refdata` of each symbol partition and of the ledger. It stays locked until the reload ends."""
        hosted = list(self._venue.partitions)
        if self._venue.jetstream is None:
            names = [process.name for process in self._venue.processes_in_family("sequencer")]
            sequencers = await poll_statuses(self._peer.statuses, names, SequencerStatus)
            if silent := [name for name in names if name not in sequencers]:
                raise UnreachableError(f"{', '.join(silent)}: no response; nothing was published")
            running = {entry.name for status in sequencers.values() for entry in status.partitions}
            hosted = [name for name in hosted if name in running]
        published = await lock_published(self._venue, self._peer, PartitionKind.SYMBOL.select(hosted))
        return published, await read_ledger_records(self._venue, self._peer) if CLEARING in hosted else []

    async def _check_halts(self, plan: Plan) -> dict[str, int]:
        """Return the number of orders that the plan cancels, by symbol. Raise ConfigError if a halt is missing."""
        errors = ConfigErrors(self._venue.file)
        partitions = {interruption.partition for interruption in plan.interruptions}
        books = await lock_books(self._venue, self._data_dir, self._peer, partitions)
        for symbol, partition, changes in plan.interruptions:
            book = books[partition][symbol]
            for key, old, new in () if book.halted else changes:
                errors.add(key, f"changing {old} to {new} {explain_halt(self._venue, self._data_dir, symbol, book)}")
        errors.raise_if_any()
        return {symbol: books[partition][symbol].resting for symbol, partition, _ in plan.interruptions}

    async def _apply(
        self, plan: Plan, published: PublishedData, ledger: Sequence[LedgerRefdata], assets: Sequence[LedgerRefdata]
    ) -> bool:
        """Apply a validated plan. Return whether a supervisor has started the added processes."""
        await self._update_configs("sequencer")
        await copy_kill_switches(self._peer, published.records)
        await publish_ledger_records(self._peer, missing_limits(self._venue, ledger))
        positions = await publish_ledger_records(self._peer, assets)
        self._locations += [f"{CLEARING} position {position}" for position in positions]
        if self._venue.jetstream is None:
            await activate_installed(self._venue, self._data_dir, only_new=True)
        await self._update_configs("committer", "decoders", "ledger", "monitor", "auditor")
        await self._publish(plan.records)
        await self._update_configs("gateway")
        supervised = await self._start_processes()
        await self._publish(plan.takeovers)
        for move in plan.moves:
            if move.source is not None:
                await self._publish({move.source: [move.delisting]})
                await self._wait_for_gateways()
            await carry_cl_ord_ids(self._venue, self._data_dir, self._peer, move.listing.symbol, move.target)
            await self._publish({move.target: [move.listing]})
        await self._wait_for_gateways()
        return supervised

    async def _publish(self, records: Mapping[str, Sequence[RefdataRecord]]) -> None:
        """Publish records, and wait until they are settled."""
        for partition, entries in records.items():
            if entries:
                await self._peer.open(partition, _REFDATA)
                publication = await self._peer.publish(partition, _REFDATA, [*map(encode, entries)])
                self._locations += [f"{partition} position {position}" for position in publication.positions]
                self._ends[partition] = self._peer.end(partition, _REFDATA)

    async def _update_configs(self, *families: str) -> None:
        """Write the config files for these process families, and wait until the running processes have applied them."""
        configs = [self._configs[name] for name in self._current if self._configs[name].family in families]
        for config in configs:
            write_process_config(config)
        wanted = {config.name: config.digest for config in configs}

        def lagging(statuses: Mapping[str, ProcessStatus]) -> list[str]:
            return [name for name, status in statuses.items() if status.config != wanted[name]]

        await self._wait_for(wanted, ProcessStatus, lagging)

    async def _start_processes(self) -> bool:
        """Start the added processes and wait until they are ready. Return False if there are none, or no supervisor."""
        for name in self._processes:
            write_process_config(self._configs[name])
        if not self._processes or NODE not in await poll_statuses(self._peer.statuses, (NODE,), NodeStatus):
            return False
        start_processes(self._data_dir, self._processes)

        def lagging(statuses: Mapping[str, NodeStatus]) -> list[str]:
            states = {entry.name: entry.state for status in statuses.values() for entry in status.processes}
            return [name for name in self._processes if states.get(name) is not ProcessState.RUNNING]

        await self._wait_for((NODE,), NodeStatus, lagging)
        return True

    async def _wait_for_gateways(self) -> None:
        def lagging(statuses: Mapping[str, GatewayStatus]) -> list[str]:
            return [
                name
                for name, status in statuses.items()
                if any(status.refdata.get(partition, 0) < end for partition, end in self._ends.items())
            ]

        await self._wait_for(self._gateways, GatewayStatus, lagging)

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
