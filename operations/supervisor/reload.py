"""`ordinal admin CONFIG reload`: a running venue gains what its config has by now, and what it has goes on.

Everything is compared before anything happens. Then the venue grows against the stream, so that nobody is told of what
nobody serves yet: sequencers begin the new partitions, decoders learn of them, reference data names who trades what,
and gateways let members in. Every process is told by its own file (decision 21).
"""

import asyncio
import json
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import fields
from pathlib import Path
from typing import Any

from exchange.hosting.process_config import ProcessConfig, SessionEntry, load_process_config
from exchange.records.codec import encode
from exchange.records.trading import reference_data
from exchange.records.trading.reference_data import CONFIG, SessionRemoved
from exchange.streams.tls import TlsEntry
from exchange.telemetry.status import ProcessStatus
from operations.admin.activation import activate_installed
from operations.admin.operator_peer import PATIENCE_S, OperatorPeer, operator_peer
from operations.admin.reference_data import News, key_of, missing_records
from operations.config.loader import load_venue
from operations.config.process_plan import plan_processes, process_of, run_dir
from operations.config.venue import Venue, symbol_partitions_of
from operations.errors import CheckFailedError, ConfigFaults, UnreachableError
from operations.monitoring.status_poller import StatusPoller
from operations.supervisor.node import NODE, check_ports_free, start_processes, write_process_config

_REFDATA = reference_data.STREAM
_POLL_S = 0.05
_ONLY_AT_A_START = ("sequencer", "committer")
"""Families of processes that no running venue can gain."""

Fixed = dict[str, dict[str, Any]]
"""Table to key to value, as a config has them."""


async def reload(file: Path, data_dir: Path, who: str, why: str) -> str:
    """Let the venue grow; what was added, and where the records stand.

    Raises ConfigError for what a running venue cannot change, before anything has happened; UnreachableError when it
    does not run; CheckFailedError when something did not follow in time.
    """
    told = await _told(data_dir)
    places = [(config.port_base, config.gateway.host) for config in told.values() if config.gateway is not None]
    if not places:
        raise UnreachableError(f"{data_dir}: no gateway runs; nothing was published")
    venue = load_venue(file, *places[0])
    plan = plan_processes(venue, data_dir)
    _reject_changes(venue, told, plan)
    check_ports_free(venue, own=_ports(told))
    async with operator_peer(venue, data_dir) as peer:
        return await _Growth(venue, data_dir, peer, told, plan).run(f"reload by {who}" + (f": {why}" if why else ""))


async def _told(data_dir: Path) -> dict[str, ProcessConfig]:
    """What each process of the running venue was told last."""
    files = {path.stem: path for path in run_dir(data_dir).glob("*.json")}
    answers = await _status(data_dir, (*files, NODE))
    if not answers:
        raise UnreachableError(f"{data_dir}: the venue does not run; nothing was published")
    # One that dies just now is started again by the supervisor; where there is none, it is not there.
    running = [entry["name"] for entry in answers[NODE]["processes"]] if NODE in answers else answers
    return {name: load_process_config(files[name]) for name in running}


async def _status(data_dir: Path, names: Iterable[str]) -> dict[str, ProcessStatus]:
    """The facts of those that answer."""
    poller = StatusPoller(run_dir(data_dir), names)
    await poller.poll_once()
    return {name: polled.status for name, polled in poller.latest.items() if polled.status is not None}


def _ports(told: Mapping[str, ProcessConfig]) -> set[int]:
    ports = {address.tcp_port for config in told.values() for address in config.sequencers.values()}
    for config in told.values():
        if config.gateway is not None:
            ports |= {config.gateway.port, config.gateway.drop_copy_port}
        if config.monitor is not None:
            ports.add(config.monitor.port)
    return {port for port in ports if port is not None}


# --- what a running venue cannot change


def _reject_changes(venue: Venue, told: Mapping[str, ProcessConfig], plan: Mapping[str, ProcessConfig]) -> None:
    faults = ConfigFaults(venue.file)
    for name, config in plan.items():
        if name not in told and process_of(config).family in _ONLY_AT_A_START:
            faults.add(f"process.{name}", "new; allowed: once the venue is stopped, for it joins at a start")
    wanted = _fixed(plan)
    for table, keys in _fixed(told).items():
        if table not in wanted:
            faults.add(table, "missing; allowed: to keep it for as long as the venue runs")
            continue
        for key, value in keys.items():
            now: Any = wanted[table].get(key)  # a process of another family has other keys
            if now != value and not (key == "runs" and set(value) <= set(now)):
                text = f"changed to {json.dumps(now)}; allowed until the venue is stopped: {json.dumps(value)}"
                faults.add(f"{table}.{key}", text)
    faults.raise_if_any()


def _fixed(plan: Mapping[str, ProcessConfig]) -> Fixed:
    """What holds for as long as a venue runs, in the config's own words. Reference data is compared with records."""
    fixed: Fixed = {}
    for name, config in plan.items():
        fixed["limits"] = dict(config.limits)
        fixed["durability"] = {"settle_level": config.settle_level, "history": config.history}
        fixed |= {f"partition.{home.name}": {"home": home.sequencer} for home in config.partitions}
        fixed |= {f"projection.{name}": entry._asdict() for name, entry in config.projections.items()}
        process = fixed[f"process.{name}"] = {"runs": config.roles}
        if name in config.sequencers:
            process["streams_port"] = config.sequencers[name].tcp_port
        else:
            overseas = any(address.unix_path is None for address in config.sequencers.values())
            process["reach_sequencer"] = "tcp" if overseas else "unix"
        if name in config.committers:
            process["directory"] = config.committers[name].directory
        if config.monitor is not None:
            process["http_port"] = config.monitor.port
        if config.gateway is not None:
            fixed["tls"] = {key.name: getattr(config.gateway.tls, key.name, None) for key in fields(TlsEntry)}
            fixed["venue"] = {"comp_id": config.gateway.comp_id, "name": config.venue}
            process |= {"order_entry_port": config.gateway.port, "drop_copy_port": config.gateway.drop_copy_port}
            fixed |= {f"session[{session.comp_id}]": _fixed_of_session(session) for session in config.gateway.sessions}
    return fixed


def _fixed_of_session(session: SessionEntry) -> dict[str, Any]:
    """All but its password."""
    named = {key: getattr(session, key) for key in ("participant", "purpose", "home_partition")}
    return named | session.options._asdict()


def _signed(entry: News, why: str) -> News:
    """What a command added elsewhere stays as it is."""
    return entry._replace(why=why) if entry.who == CONFIG else entry


def _is_added(entry: News) -> bool:
    return not isinstance(entry, SessionRemoved)


class _Growth:
    """One reload, of a venue that can have it."""

    def __init__(
        self,
        venue: Venue,
        data_dir: Path,
        peer: OperatorPeer,
        told: Mapping[str, ProcessConfig],
        plan: Mapping[str, ProcessConfig],
    ) -> None:
        self._venue = venue
        self._data_dir = data_dir
        self._peer = peer
        self._told = told
        self._plan = plan
        before, now = _fixed(told), _fixed(plan)
        self._gained = [table for table in now if table not in before]
        self._gained += [
            f"{table}.runs" for table in before if "runs" in now[table] and now[table]["runs"] != before[table]["runs"]
        ]
        self._processes = [name for name in plan if name not in told]

    async def run(self, why: str) -> str:
        missing = await self._missing(why)
        await self._tell("sequencer")
        await activate_installed(self._venue, self._data_dir, only_new=True)
        await self._tell("committer", "decoders", "monitor", "auditor")
        names = dict.fromkeys(key_of(entry) for entries in missing.values() for entry in entries if _is_added(entry))
        places = await self._publish(missing, _is_added)
        await self._tell("gateway")
        supervised = await self._start_processes()
        # What a command added and the config has by now is the config's; gateways go by that already.
        await self._publish(missing, lambda entry: not _is_added(entry))
        await self._until_gateways_follow(missing)
        lines = []
        if self._gained:
            lines.append(f"{', '.join(self._gained)} added")
        if names:
            lines.append(f"{', '.join(names)} added: {', '.join(places)}")
        if self._processes and not supervised:
            lines.append(f"to be started: {', '.join(self._processes)}")
        return "\n".join(lines) or "nothing to add: the venue has all that the config has"

    async def _missing(self, why: str) -> dict[str, list[News]]:
        """What each symbol partition lacks. Nobody else can add to those that have begun until this has ended."""
        sequencers = await _status(self._data_dir, (process.name for process in self._venue.of_family("sequencer")))
        begun = symbol_partitions_of(entry["name"] for status in sequencers.values() for entry in status["partitions"])
        for partition in begun:
            await self._peer.open(partition, _REFDATA)
        told: dict[str, list[bytes]] = {name: [] for name in self._venue.symbol_partitions}
        for partition in begun:
            told[partition] = await self._peer.read(partition, _REFDATA)
        lacking = missing_records(self._venue, told)
        return {name: [_signed(entry, why) for entry in entries] for name, entries in lacking.items()}

    async def _publish(self, missing: Mapping[str, list[News]], is_turn: Callable[[News], bool]) -> list[str]:
        """Publish those whose turn it is, and wait until they are settled; where they stand."""
        places = []
        for partition, entries in missing.items():
            payloads = [encode(entry) for entry in entries if is_turn(entry)]
            if payloads:
                await self._peer.open(partition, _REFDATA)
                publication = await self._peer.publish(partition, _REFDATA, payloads)
                places += [f"{partition} position {position}" for position in publication.positions]
        return places

    async def _tell(self, *families: str) -> None:
        """Tell the processes of these families, and wait until those that run go by it."""
        configs = [self._plan[name] for name in self._told if process_of(self._plan[name]).family in families]
        for config in configs:
            write_process_config(config)
        wanted = {config.name: config.digest for config in configs}

        def late(answers: Mapping[str, ProcessStatus]) -> list[str]:
            return [name for name, status in answers.items() if status["config"] != wanted[name]]

        await self._until(wanted, late)

    async def _start_processes(self) -> bool:
        """Start what the venue has gained, and wait until it is ready; False where nobody supervises processes."""
        for name in self._processes:
            write_process_config(self._plan[name])
        if not self._processes or NODE not in await _status(self._data_dir, (NODE,)):
            return False
        start_processes(self._data_dir, self._processes)

        def late(answers: Mapping[str, ProcessStatus]) -> list[str]:
            states = {entry["name"]: entry["state"] for status in answers.values() for entry in status["processes"]}
            return [name for name in self._processes if states.get(name) != "running"]

        await self._until((NODE,), late)
        return True

    async def _until_gateways_follow(self, missing: Mapping[str, list[News]]) -> None:
        ends = {partition: self._peer.end(partition, _REFDATA) for partition, entries in missing.items() if entries}

        def late(answers: Mapping[str, ProcessStatus]) -> list[str]:
            return [
                name
                for name, status in answers.items()
                if any(status["refdata"].get(partition, 0) < end for partition, end in ends.items())
            ]

        await self._until([gateway.name for gateway in self._venue.of_family("gateway")], late)

    async def _until(self, names: Iterable[str], late: Callable[[Mapping[str, ProcessStatus]], list[str]]) -> None:
        """Wait for those that answer. Whoever starts later learns it then."""
        deadline = time.monotonic() + PATIENCE_S
        while behind := late(await _status(self._data_dir, names)):
            if time.monotonic() > deadline:
                what = f"{', '.join(behind)} did not follow in {PATIENCE_S:g} s"
                raise CheckFailedError(f"{what}: see its log, and repeat the reload, which adds what is missing")
            await asyncio.sleep(_POLL_S)
