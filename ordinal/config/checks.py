"""Cross-table validation of a deployment: references, role placement, ports, durability and bots."""

import re
import ssl
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from decimal import Decimal

from exchange.decoding.decoder import DecoderSpec
from exchange.hosting.decoders import DECODERS
from exchange.hosting.process_config import AUDITOR, CLOCK, INDEXER
from exchange.records.kinds import Kind
from exchange.records.partitions import PartitionKind, Ticks, select_by_ticks
from exchange.records.platform.projection import kind_of_projection
from exchange.records.tables import Problem, format_value
from exchange.records.trading import market_data
from exchange.streams.tls import check_streams_certificate
from ordinal.api.addresses import is_loopback
from ordinal.config.entity_checks import Entities, check_one_of
from ordinal.config.errors import ConfigErrors
from ordinal.config.ports import FIX_PORTS, PORTS
from ordinal.config.tables import BotInstrumentTable, BotsTable, ProjectionTable
from ordinal.config.venue import REPLICA_TAGS, SERVICE_KINDS, Process, Venue

_MIN_PRICE_TICKS = 20
_MAX_SIZE_LOTS = 10**9


def check_names(venue: Venue, errors: ConfigErrors) -> None:
    """Check the names of the partitions, and those that partitions and projections refer to."""
    symbol, user = venue.symbol_partitions, venue.user_partitions
    for name, partition in venue.partitions.items():
        if PartitionKind.of(name) is None:
            names = ", ".join(naming for kind in PartitionKind for naming in kind.naming)
            errors.add(f"partition.{name}", f"no such kind; allowed: {names}, with N from 1")
        if venue.jetstream is None:
            sequencers = [process.name for process in venue.processes_running("sequencer")]
            errors.extend(check_one_of(f"partition.{name}.home", partition.home, sequencers))
    for name, projection in venue.projections.items():
        errors.extend(check_one_of(f"projection.{name}.partition", projection.partition, symbol + user))
        targets = [projection.partition]
        if projection.partition in symbol:
            targets += user
        errors.extend(check_one_of(f"projection.{name}.into", projection.into, targets))


def check_projections(projections: Mapping[str, ProjectionTable], errors: ConfigErrors) -> None:
    """Check that each projection has a valid name and exactly one filter."""
    for name, table in projections.items():
        if not _PROJECTION_NAME.fullmatch(name):
            errors.add(f"projection.{name}", "invalid name; allowed: 1 to 32 of a-z 0-9 -")
        if len(table.filters) != 1:
            errors.add(f"projection.{name}", "needs one filter; allowed: instrument, fills_of, account or records")
        if table.records is not None and table.records not in _KINDS:
            errors.extend(check_one_of(f"projection.{name}.records", table.records, _KINDS))


_PROJECTION_NAME = re.compile(r"[a-z0-9-]{1,32}")
_KINDS = [kind.name.lower() for kind in Kind if kind not in (Kind.TICK, Kind.PROJECTED, Kind.NOT_PROJECTED)]


def check_roles(venue: Venue, errors: ConfigErrors) -> None:
    """Check that required roles exist, no role is duplicated, replicas run separately and ports do not conflict."""
    running: dict[str, list[str]] = {}
    for process in venue.processes.values():
        key = f"process.{process.name}.runs"
        for role in process.roles:
            running.setdefault(str(role), []).append(process.name)
            if role.partition is not None:
                errors.extend(check_one_of(key, role.partition, _partitions_for(venue, role.kind)))
            if any(spec.kind == role.kind and not _has_output_partition(venue, spec) for spec in DECODERS):
                errors.add(key, f"{role} has no partition for its output; add one, or remove the role")
        if "ledger" in process.services and not venue.has_ledger:
            errors.add(key, "ledger needs a clearing partition; add [partition.clearing], or remove the process")
        for kind, partition in _colocated_replicas(process):
            errors.add(key, f"both replicas of {kind}:{partition}; run them in separate processes")
    for role_text, names in running.items():
        if len(names) > 1 and role_text not in (*SERVICE_KINDS, INDEXER):
            errors.add(f"process.{names[1]}.runs", f"{role_text} runs in {names[0]} too; assign it to one process")
    for key, message in _missing_roles(venue, running):
        errors.add(key, message)
    _check_ports(venue, errors)
    _check_fix_ports(venue, errors)


def _partitions_for(venue: Venue, kind: str) -> tuple[str, ...]:
    """Return the partitions on which a role kind can run."""
    if kind == AUDITOR:
        return venue.audited_partitions
    if kind == CLOCK:
        return select_by_ticks(venue.partitions, Ticks.CLOCK)
    return tuple(filter(venue.decoders[kind].reads, venue.partitions))


def _has_output_partition(venue: Venue, spec: DecoderSpec) -> bool:
    return any(map(spec.output_patterns, venue.partitions))


def _colocated_replicas(process: Process) -> list[tuple[str, str | None]]:
    """Return the (kind, partition) pairs with both replicas in this process, where one crash would stop both."""
    replicas = Counter((role.kind, role.partition) for role in set(process.roles) if role.tag is not None)
    return [pair for pair, count in replicas.items() if count > 1]


def _missing_roles(venue: Venue, running: Mapping[str, list[str]]) -> Iterator[tuple[str, str]]:
    log_kind = INDEXER if venue.jetstream else "sequencer"
    input_kind = "ledger" if venue.is_ledger_only else "gateway"
    for kind in (log_kind, input_kind):
        if kind not in running:
            yield "process", f"no process runs {kind}; add at least one"
    homes = {partition.home for partition in venue.partitions.values()}
    for sequencer in venue.processes_running("sequencer"):
        if sequencer.name not in homes:
            yield f"process.{sequencer.name}", "hosts no partition; make it the home of at least one"
    required = [spec.kind for spec in DECODERS if spec.required and _has_output_partition(venue, spec)]
    for kind in (*required, CLOCK):
        for partition in _partitions_for(venue, kind):
            if not any(f"{kind}:{partition}:{tag}" in running for tag in REPLICA_TAGS):
                yield f"partition.{partition}", f"no process runs {kind}:{partition}:a or b; add at least one replica"
    for name, projection in venue.projections.items():
        if not any(f"{kind_of_projection(name)}:{projection.partition}:{tag}" in running for tag in REPLICA_TAGS):
            yield f"projection.{name}", f"no process runs projection:{name}:a or b; add at least one replica"


def _check_ports(venue: Venue, errors: ConfigErrors) -> None:
    hosts: dict[str | None, str] = {name: node.host for name, node in venue.nodes.items()}
    taken: dict[tuple[str | None, int], tuple[str, str]] = {}
    for name, node in venue.nodes.items():
        for key, number in node.ports.items():
            other, other_key = taken.setdefault((node.host, number), (f"node {name}", key))
            if (other, other_key) != (f"node {name}", key):
                errors.add(f"node.{name}.{key}", f"{number} is used by {other}; choose another port")
    for process in venue.processes.values():
        for kind in PORTS:
            key, port = kind.key, process.ports.get(kind.name)
            if port is None:
                if kind.role in process.services and kind.required:
                    errors.add(f"process.{process.name}.{key}", "missing; allowed: a port, 1 to 65535")
                continue
            other, other_key = taken.setdefault((hosts.get(process.node), port), (process.name, key))
            # Gateways on one node may share a port, so that a client fails over by reconnecting.
            if (other, other_key) != (process.name, key) and (kind.role, other_key) != ("gateway", key):
                errors.add(f"process.{process.name}.{key}", f"{port} is used by {other}; choose another port")
        reachable = any("streams" in sequencer.ports for sequencer in venue.processes_running("sequencer"))
        if process.sequencer_transport == "tcp" and ("sequencer" in process.services or not reachable):
            key = f"process.{process.name}.sequencer_transport"
            errors.add(key, '"tcp" is not allowed; allowed: "unix", as no other process has a streams_port')


def _check_fix_ports(venue: Venue, errors: ConfigErrors) -> None:
    """Check that every gateway has a port, that one serves order entry, and that market data has its decoders."""
    gateways = venue.processes_running("gateway")
    for gateway in gateways:
        if not any(kind.name in gateway.ports for kind in FIX_PORTS):
            keys = ", ".join(kind.key for kind in FIX_PORTS)
            errors.add(f"process.{gateway.name}", f"has no port; allowed: one or more of {keys}")
    if gateways and "order_entry" not in venue.served_purposes:
        errors.add(f"process.{gateways[0].name}.order_entry_port", "missing; allowed: a port, 1 to 65535")
    for partition in venue.symbol_partitions:
        if "market_data" in venue.served_purposes and partition not in venue.market_data_partitions:
            message = f"no process runs {market_data.DECODER}:{partition}:a or b, which market_data_port needs"
            errors.add(f"partition.{partition}", f"{message}; add at least one replica")


def check_durability(venue: Venue, errors: ConfigErrors) -> None:
    """Check that there are enough committers for `settle_level`, each with its own directory."""
    extra = venue.processes_running("committer")
    sequencers = [sequencer.name for sequencer in venue.processes_running("sequencer")]
    for committer in extra:
        errors.extend(
            check_one_of(f"process.{committer.name}.replicates", venue.replicated_sequencer(committer), sequencers)
        )
    committers = venue.committer_count
    if venue.settle_level > committers:
        message = f"{venue.settle_level} is not allowed; allowed: 1 to the number of committers, {committers}"
        errors.add("durability.settle_level", message)
    if venue.history != "keep" and len(sequencers) > 1:
        # Retention needs the checkpoints in the command partition, and only one of the sequencers hosts that partition.
        errors.add("durability.history", f'"{venue.history}" is not allowed with several sequencers; allowed: "keep"')
    if venue.history == "remove" and extra:
        # A committer that loses its disk is rebuilt from the start of the log, so no segment may be removed.
        errors.add("durability.history", '"remove" is not allowed with extra committers; allowed: "keep" or "archive"')
    taken: dict[str | None, str] = {}
    for process in extra:
        other = taken.setdefault(process.directory, process.name)
        if other != process.name:
            errors.add(f"process.{process.name}.directory", f"used by {other}; choose another directory")


def check_plain_tcp(venue: Venue, allowed: bool, errors: ConfigErrors) -> None:
    """Reject plain TCP on a non-loopback address unless explicitly allowed, because it exposes passwords."""
    nodes = {f"node.{name}.host": node.host for name, node in venue.nodes.items()}
    public = {"venue.public_host": venue.public_host} if venue.public_host else {}
    if public and not any("public" in process.ports for process in venue.processes.values()):
        errors.add("venue.public_host", "unused; give a monitor a public_port, or remove it")
    own_hosts = {"venue.host": venue.host} if venue.host else nodes
    for key, host in (own_hosts | public).items():
        if venue.tls is None and not allowed and not is_loopback(host):
            others = "a loopback address such as 127.0.0.1, a table [tls], or venue.plain_tcp = true (--plain-tcp)"
            errors.add(key, f"{format_value(host)} is not allowed with plain TCP; allowed: {others}")


def check_streams_tls(venue: Venue, errors: ConfigErrors) -> None:
    """Check that the venue's certificate works for mutual TLS between a sequencer and its TCP clients."""
    if venue.tls is None or not any("streams" in sequencer.ports for sequencer in venue.processes_running("sequencer")):
        return
    try:
        check_streams_certificate(venue.tls)
    except ssl.SSLCertVerificationError as error:
        allowed = "a certificate valid for both clients and servers, which streams_port requires"
        errors.add("tls.certificate", f"{error.verify_message}; allowed: {allowed}")


def check_bot_names(bots: BotsTable, tables: Iterable[BotInstrumentTable], entities: Entities) -> Iterator[Problem]:
    """Yield a problem for each order-entry session and instrument of the bots that is not among `entities`."""
    sessions = [session.comp_id for session in entities.sessions if session.purpose == "order_entry"]
    for key, names in (("makers", bots.makers), ("takers", bots.takers)):
        for name in names:
            yield from check_one_of(f"bots.{key}", name, sessions)
    symbols = [instrument.symbol for instrument in entities.instruments]
    for table in tables:
        yield from check_one_of(f"bots.instrument[{table.symbol}].symbol", table.symbol, symbols)


def check_bots(venue: Venue, errors: ConfigErrors) -> None:
    """Check that each bot has a participant of its own, and that its prices and sizes fit the file's instruments."""
    bots = venue.bots
    if bots is None:
        return
    if venue.tls is not None:
        errors.add("bots", "not allowed with [tls], because bots connect by plain TCP; remove one of the two tables")
    owners = {session.comp_id: session.participant for session in venue.sessions if session.purpose == "order_entry"}
    for participant, count in Counter(owners[name] for name in (*bots.makers, *bots.takers) if name in owners).items():
        if count > 1:
            errors.add("bots", f"{count} bots of participant {participant} would self-trade; allowed: one each")
    if not venue.bot_instruments:
        errors.add("bots.instrument", "missing; allowed: at least one [[bots.instrument]]")
    instruments = {instrument.symbol: instrument for instrument in venue.instruments}
    ticks = {instrument.symbol: Decimal(instrument.tick) for instrument in venue.instruments}
    members = {owners.get(name) for name in (*bots.makers, *bots.takers)}
    unchecked = [it.name for it in venue.participants if it.name in members and not it.credit_check]
    seen = set()
    for table in venue.bot_instruments:
        key = f"bots.instrument[{table.symbol}]"
        if table.symbol in seen:
            errors.add(f"{key}.symbol", "used twice; allowed: one table per instrument")
        seen.add(table.symbol)
        if table.size is not None and table.symbol in instruments:
            errors.extend(instruments[table.symbol].check_quantity(f"{key}.size", table.size, _MAX_SIZE_LOTS))
        if Decimal(table.price) < (lowest := _MIN_PRICE_TICKS * ticks.get(table.symbol, 0)):
            errors.add(f"{key}.price", f'"{table.price}" leaves no room for bids; allowed: {lowest} or more')
        if table.symbol in instruments and (highest := instruments[table.symbol].max_price) is not None:
            if Decimal(table.price) >= Decimal(highest):
                errors.add(f"{key}.price", f'"{table.price}" leaves no room for offers; allowed: below {highest}')
            for name in unchecked:
                errors.add(key, f"has a max_price, so participant {name} needs credit_check = true to trade it")
        if Decimal(table.volatility) > Decimal(table.price) / 20:
            errors.add(f"{key}.volatility", f'"{table.volatility}" is not allowed; allowed: up to 5 % of the price')
