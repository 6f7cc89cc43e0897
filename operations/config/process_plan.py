"""From a venue to what each of its processes is told: one ProcessConfig per process, in the order they start."""

from collections.abc import Iterable, Mapping
from pathlib import Path

from exchange.hosting.process_config import (
    CommitterEntry,
    GatewayEntry,
    MonitorEntry,
    PartitionHome,
    ProcessConfig,
    Role,
    SessionEntry,
)
from exchange.records.partitions import COMMAND, SESSION, STATE
from exchange.records.platform import damage, decoder_commands, passwords
from exchange.records.platform.checkpoints import checkpoint_stream, snapshot_stream
from exchange.records.platform.projection import projected_user_stream, projection_stream
from exchange.records.trading import clock, heartbeat, operator_commands, reference_data, trade_tape
from exchange.records.trading.user_feed import ALL_PARTICIPANTS, user_stream
from exchange.streams.access import Access
from exchange.streams.local.protocol.address import SequencerAddress
from exchange.symbol_partition.drop_copy_scope import Scope
from exchange.symbol_partition.projection import SCOPE, ProjectionEntry, kind_of_projection
from operations.config.venue import AUDITOR, Process, Venue, family_of

OPERATOR = "operator"
"""Writes reference data and commands; the name of the peer that `run`, `admin` and `process CONFIG operator` are."""
SEQUENCERS = "sequencers"
"""The directory in the data directory that has those of further sequencers, each by its name."""
OBSERVER = "observer"
"""Reads and never writes; the name of the peer that `tail` and `audit` are to the sequencer."""

START_ORDER = (
    "committer",
    "sequencer",
    "clock",
    "matcher",
    "partitioner",
    "projection",
    "gateway",
    "monitor",
    "auditor",
)
STOP_ORDER = (
    "auditor",
    "gateway",
    "projection",
    "partitioner",
    "matcher",
    "clock",
    "monitor",
    "sequencer",
    "committer",
)
"""What writes into the rest stops first; the sequencer and its committers, whom everybody needs to settle, last."""

_ENTRY_MODULES = {
    "sequencer": "exchange.hosting.run_sequencer",
    "committer": "exchange.hosting.run_committer",
    "decoders": "exchange.hosting.run_decoders",
    "gateway": "gateway.run_gateway",
    "monitor": "operations.monitoring.run_monitor",
    "auditor": "operations.audit.run_auditor",
}


def default_data_dir(config: Path) -> Path:
    """Where a venue's data lies unless `--data` says otherwise."""
    return Path("data") / config.stem


def run_dir(data_dir: Path) -> Path:
    """Where sockets and the processes' configs lie."""
    return data_dir / "run"


def sequencer_dir(venue: Venue, data_dir: Path, sequencer: str) -> Path:
    """Where a sequencer's log lies: that of the command partition in the data directory itself."""
    return data_dir if venue.partitions[COMMAND].home == sequencer else data_dir / SEQUENCERS / sequencer


def entry_module(process: Process) -> str:
    """The module that is the process's program."""
    return _ENTRY_MODULES[process.family]


def process_of(config: ProcessConfig) -> Process:
    """A process as its own config tells of it, for whoever starts and stops it."""
    roles = tuple(map(Role.parse, config.roles))
    return Process(config.name, family_of(roles[0].kind), roles, None, None, None, "unix")


def start_rank(process: Process) -> int:
    """Processes start in the order of this number, those of one rank together."""
    return min(START_ORDER.index(role.kind.partition(".")[0]) for role in process.roles)


def stop_rank(process: Process) -> int:
    """Processes stop in the order of this number; one with several roles waits for the turn of its last."""
    return max(STOP_ORDER.index(role.kind.partition(".")[0]) for role in process.roles)


def plan_processes(venue: Venue, data_dir: Path) -> dict[str, ProcessConfig]:
    """The config of every process, in starting order."""
    data_dir = data_dir.resolve()
    access = access_table(venue)
    ordered = sorted(venue.processes.values(), key=start_rank)
    return {process.name: _process_config(venue, process, data_dir, access) for process in ordered}


def peer_config(venue: Venue, data_dir: Path, peer: str) -> ProcessConfig:
    """The config of a peer that is no process of the venue: OPERATOR or OBSERVER."""
    data_dir = data_dir.resolve()
    process = Process(peer, peer, (), None, None, None, "unix")
    return _process_config(venue, process, data_dir, access_table(venue))


def access_table(venue: Venue) -> tuple[Access, ...]:
    """Who may read and write which streams of which partition: least that its roles need."""
    allowed: dict[tuple[str, str], tuple[set[str], set[str]]] = {}

    def allow(process: str, partition: str, reads: Iterable[str], writes: Iterable[str]) -> None:
        entry = allowed.setdefault((process, partition), (set(), set()))
        entry[0].update(reads)
        entry[1].update(writes)

    for process in venue.processes.values():
        for role in process.roles:
            for partition, reads, writes in _needs(venue, role):
                allow(process.name, partition, reads, writes)
    said: dict[str, tuple[str, ...]] = {
        COMMAND: (damage.STREAM, decoder_commands.STREAM),
        SESSION: (f"{passwords.STREAMS}*",),
    }
    said |= dict.fromkeys(venue.symbol_partitions, (operator_commands.STREAM, reference_data.STREAM))
    for partition in venue.partitions:
        allow(OPERATOR, partition, ("*",), said.get(partition, ()))
        allow(OBSERVER, partition, ("*",), ())
    return tuple(
        Access(process, partition, tuple(sorted(reads)), tuple(sorted(writes)))
        for (process, partition), (reads, writes) in allowed.items()
    )


def _needs(venue: Venue, role: Role) -> list[tuple[str, tuple[str, ...], tuple[str, ...]]]:
    """(partition, reads, writes) of one role."""
    if role.kind == "gateway":
        # Never the tape: a gateway is told by user partitions what has settled (architecture, rule 3).
        told = (operator_commands.STREAM, reference_data.STREAM)
        orders = [(name, (*told, "orders/*"), ("gateways/*", "orders/*")) for name in venue.symbol_partitions]
        journal = (SESSION, ("*",), ("*",))
        return [*orders, *((name, ("*",), ()) for name in venue.user_partitions), journal]
    if role.partition is None or role.kind == AUDITOR:  # an auditor reads the log
        return []
    if role.kind == "clock":
        return [(role.partition, (), (clock.STREAM,))]
    assert role.tag is not None  # checked by load_venue
    named = checkpoint_stream(role.kind, role.partition, role.tag)
    state = snapshot_stream(role.kind, role.partition, role.tag)
    names_of_pair = checkpoint_stream(role.kind, role.partition, "*")
    states_of_pair = snapshot_stream(role.kind, role.partition, "*")
    kept = [(COMMAND, (decoder_commands.STREAM, names_of_pair), (named,)), (STATE, (states_of_pair,), (state,))]
    if role.kind == "matcher":
        return [(role.partition, ("*",), (trade_tape.STREAM, heartbeat.STREAM)), *kept]
    for name, projection in venue.projections.items():
        if role.kind == kind_of_projection(name):
            return [
                (projection.partition, ("*",), ()), (projection.into, (), _written_by(venue, name, projection)), *kept,
            ]  # fmt: skip
    into = [(name, (), (f"{role.partition}/*",)) for name in venue.user_partitions]
    return [(role.partition, ("*",), ()), *into, *kept]


def _written_by(venue: Venue, name: str, projection: ProjectionEntry) -> tuple[str, ...]:
    if projection.key != SCOPE:
        return (projection_stream(projection.partition, name),)
    owners = (ALL_PARTICIPANTS, *Scope.of(*projection.value).owners())
    read = [user_stream(partition, owner) for partition in venue.symbol_partitions for owner in owners]
    return tuple(projected_user_stream(stream, name) for stream in read)


def _process_config(venue: Venue, process: Process, data_dir: Path, access: tuple[Access, ...]) -> ProcessConfig:
    runs_sequencer = process.family == "sequencer"
    return ProcessConfig(
        name=process.name,
        venue=venue.name,
        data_dir=str(sequencer_dir(venue, data_dir, process.name) if runs_sequencer else data_dir),
        run_dir=str(run_dir(data_dir)),
        roles=tuple(str(role) for role in process.roles),
        partitions=tuple(PartitionHome(name, table.home) for name, table in venue.partitions.items()),
        sequencers=_sequencers(venue, process, data_dir),
        # Only the sequencer judges access; the others are told their own part of it.
        access=tuple(row for row in access if runs_sequencer or row.process == process.name),
        settle_level=venue.settle_level,
        history=venue.history,
        limits=dict(venue.limits),
        gateway=_gateway_entry(venue, process) if process.family == "gateway" else None,
        monitor=_monitor_entry(venue, process) if process.family == "monitor" else None,
        committers={
            committer.name: CommitterEntry(
                str(data_dir / str(committer.directory)),
                str(_streams_socket(data_dir, committer.name)),
                venue.copied_by(committer),
            )
            for committer in venue.of_family("committer")
            if not runs_sequencer or venue.copied_by(committer) == process.name
        },
        port_base=venue.port_base,
        projections=dict(venue.projections),
    )


def _sequencers(venue: Venue, process: Process, data_dir: Path) -> dict[str, SequencerAddress]:
    addresses = {}
    for sequencer in venue.of_family("sequencer"):
        tcp = {
            "tcp_host": venue.host,
            "tcp_port": sequencer.streams_port,
            "secret": venue.secrets.get(sequencer.name),
            "tls": venue.tls,
        }
        unix = str(_streams_socket(data_dir, sequencer.name))
        if process.family == "sequencer":
            listens = tcp if sequencer.streams_port is not None else {}
            addresses[sequencer.name] = SequencerAddress(unix_path=unix, **listens)  # type: ignore[arg-type]
        elif process.reach_sequencer == "tcp":
            addresses[sequencer.name] = SequencerAddress(**tcp)  # type: ignore[arg-type]
        else:
            addresses[sequencer.name] = SequencerAddress(unix_path=unix)
    return addresses


def _gateway_entry(venue: Venue, process: Process) -> GatewayEntry:
    assert process.order_entry_port is not None  # checked by load_venue
    return GatewayEntry(
        comp_id=venue.comp_id,
        host=venue.host,
        port=process.order_entry_port,
        sessions=tuple(
            SessionEntry(
                session.comp_id,
                session.participant,
                session.purpose,
                session.home_partition,
                venue.password_hashes[session.comp_id],
                session.options,
            )
            for session in venue.sessions
        ),
        symbol_partitions=venue.symbol_partitions,
        user_partitions={participant.name: participant.user_partition for participant in venue.participants},
        drop_copy_port=process.drop_copy_port,
        tls=venue.tls,
        echoes=venue.echoes,
        reset_on_logon=tuple(session.comp_id for session in venue.sessions if session.reset_on_logon),
    )


def _monitor_entry(venue: Venue, process: Process) -> MonitorEntry:
    assert process.http_port is not None  # checked by load_venue
    served = {participant.user_partition for participant in venue.participants}
    return MonitorEntry(
        host=venue.host,
        port=process.http_port,
        processes=tuple(venue.processes),
        decoder_roles=decoder_roles(venue.processes),
        without_participants=tuple(name for name in venue.user_partitions if name not in served),
        tls=venue.tls,
    )


def decoder_roles(processes: Mapping[str, Process]) -> dict[str, tuple[str, ...]]:
    """Process name to the roles that it runs, of processes that say how far they have come in a partition."""
    return {
        name: tuple(str(role) for role in process.roles)
        for name, process in processes.items()
        if process.family in ("decoders", AUDITOR)
    }


def _streams_socket(data_dir: Path, process: str) -> Path:
    return run_dir(data_dir) / f"{process}.streams.sock"
