"""What one table of a config cannot know of itself: names that exist, roles that run once and apart, free ports."""

import re
import ssl
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from ipaddress import ip_address

from exchange.records.codec import encode
from exchange.records.kinds import Kind
from exchange.records.partitions import VENUE_PARTITIONS
from exchange.records.trading.reference_data import CONFIG
from exchange.records.trading.user_feed import user_stream
from exchange.streams.tls import check_streams_certificate
from exchange.symbol_partition.drop_copy_scope import Scope
from exchange.symbol_partition.order_rules import LONGEST_PAYLOAD
from exchange.symbol_partition.projection import SCOPE, kind_of_projection
from exchange.telemetry.reasons import reason_of
from gateway.sessions.reset_schedule import ResetSchedule
from operations.config.drop_copy_scopes import scope_of
from operations.config.limits import LARGEST, ORDERED, SMALLEST
from operations.config.tables import ProjectionTable, SessionTable, mantissa_and_decimals, shown
from operations.config.venue import DECODER_KINDS, MEMBERS_OF_A_PAIR, PORT_KEYS, Process, Venue
from operations.errors import ConfigFaults


def check_names(venue: Venue, faults: ConfigFaults) -> None:
    """Every name that an entry refers to exists, and every entry's own name is the only one."""
    symbol, user = venue.symbol_partitions, venue.user_partitions
    for name, partition in venue.partitions.items():
        if name not in symbol + user + VENUE_PARTITIONS:
            faults.add(
                f"partition.{name}", f"no such kind; allowed: sym-N and user-N, N from 1, {', '.join(VENUE_PARTITIONS)}"
            )
        expect(f"partition.{name}.home", partition.home, [p.name for p in venue.of_family("sequencer")], faults)
    for instrument in venue.instruments:
        key = f"instrument[{instrument.symbol}]"
        expect(f"{key}.partition", instrument.partition, symbol, faults)
        for name in ("tick", "lot", "price_band"):
            value = getattr(instrument, name)
            if value is not None and mantissa_and_decimals(value)[0] == 0:
                faults.add(f"{key}.{name}", "zero; allowed: a decimal above zero in quotes")
    for name, projection in venue.projections.items():
        expect(f"projection.{name}.partition", projection.partition, symbol + user, faults)
        targets = (projection.partition, *(user if projection.partition in symbol else ()))
        expect(f"projection.{name}.into", projection.into, targets, faults)
    for participant in venue.participants:
        expect(f"participant[{participant.name}].user_partition", participant.user_partition, user, faults)
    for account in venue.accounts:
        owners = [p.name for p in venue.participants]
        expect(f"account[{account.name}].participant", account.participant, owners, faults)
    for session in venue.sessions:
        key = f"session[{session.comp_id}]"
        expect(f"{key}.participant", session.participant, [p.name for p in venue.participants], faults)
        expect(f"{key}.home_partition", session.home_partition, symbol, faults)
        if session.comp_id == venue.comp_id:
            faults.add(f"{key}.comp_id", "the venue's own; allowed: a CompID of its own")
        _check_options(venue, session, key, faults)
    _once("instrument", "symbol", (i.symbol for i in venue.instruments), faults)
    _once("participant", "name", (p.name for p in venue.participants), faults)
    _once("account", "name", (a.name for a in venue.accounts), faults)
    _once("session", "comp_id", (s.comp_id for s in venue.sessions), faults)
    if not faults.lines:
        _check_copied_streams(venue, faults)


def _check_copied_streams(venue: Venue, faults: ConfigFaults) -> None:
    """What a drop copy copies is said in one record, and where it stands in all streams that it reads in another."""
    accounts = {account.name: account.participant for account in venue.accounts}
    sessions = {session.comp_id: session.participant for session in venue.sessions}
    allowed = venue.limits["record_bytes"] * 3 // 4
    for session in venue.sessions:
        if session.purpose != "drop_copy":
            continue
        told = scope_of(session.comp_id, session.options, accounts, sessions, venue.projections, CONFIG, "")
        read = Scope.of(told.participants, told.accounts, told.sessions, told.projections).read_participants()
        streams = [user_stream(partition, name) for partition in venue.symbol_partitions for name in read]
        size = sum(4 * len(stream) + _PLACES_BYTES for stream in streams)
        if size > allowed:
            what = f"copies {len(streams)} streams, one of each participant in each symbol partition: {size} bytes"
            faults.add(f"session[{session.comp_id}]", f"{what}; allowed: {allowed}, three quarters of record_bytes")
        elif (size := len(encode(told))) > _NAMES_BYTES:
            what = f"the names that it copies take {size} bytes; allowed: {_NAMES_BYTES}, fewer or shorter names"
            faults.add(f"session[{session.comp_id}]", what)


_NAMES_BYTES = LONGEST_PAYLOAD * 3 // 4
"""More, and a question that carries them could not be read; nor could the venue start again, with still more."""
_PLACES_BYTES = 64
"""What a session's journal says of a stream beside its name, which it says four times."""
_READ_BY = {
    "order_entry": (
        "cancel_on_disconnect", "disconnect_grace_s", "cancel_good_till_cancel", "cancel_on_logout", "mass_cancel",
        "throttle", "default_account", "stale_after_s", "orders_at_logon",
    ),
    "drop_copy": ("copies_participants", "copies_accounts", "copies_sessions", "copies_projections", "beacon_s"),
}  # fmt: skip
"""Purpose to the keys of a session that no other purpose reads."""


def check_echoing(venue: Venue, faults: ConfigFaults) -> None:
    """Only where orders are entered are passwords asked for, and what becomes of orders and copies said."""
    for session in venue.sessions:
        key = f"session[{session.comp_id}]"
        if not venue.echoes:
            if session.reset_on_logon:
                faults.add(f"{key}.reset_on_logon", f"true is not allowed; allowed: {_WHERE_ECHOED}")
            continue
        expect(f"{key}.purpose", session.purpose, ("order_entry",), faults)
        for name in _READ_BY["order_entry"]:
            if getattr(session, name) != type(session).model_fields[name].default:
                faults.add(f"{key}.{name}", "nothing reads it; allowed: where there are instruments")


_WHERE_ECHOED = "in a venue without instruments and decoders, for ordinal run --echo"


def _check_options(venue: Venue, session: SessionTable, key: str, faults: ConfigFaults) -> None:
    for purpose, names in _READ_BY.items():
        for name in names:
            if session.purpose != purpose and getattr(session, name) != type(session).model_fields[name].default:
                faults.add(f"{key}.{name}", f'nothing reads it; allowed: with purpose = "{purpose}"')
    for name in session.copies_participants:
        expect(f"{key}.copies_participants", name, [p.name for p in venue.participants], faults)
    for name in session.copies_sessions:
        entering = [other.comp_id for other in venue.sessions if other.purpose == "order_entry"]
        expect(f"{key}.copies_sessions", name, entering, faults)
    for name in session.copies_accounts:
        expect(f"{key}.copies_accounts", name, [account.name for account in venue.accounts], faults)
    _check_copied_projections(venue, session, f"{key}.copies_projections", faults)
    if session.default_account is not None:
        own = [account.name for account in venue.accounts if account.participant == session.participant]
        expect(f"{key}.default_account", session.default_account, own, faults)
    committers = committers_of_each(venue)
    if session.committed is not None and not venue.settle_level <= session.committed <= committers:
        allowed = f"settle_level to the number of committers, {venue.settle_level} to {committers}"
        faults.add(f"{key}.committed", f"{session.committed} is not allowed; allowed: {allowed}")


def _check_copied_projections(venue: Venue, session: SessionTable, key: str, faults: ConfigFaults) -> None:
    scoped = {name: entry.partition for name, entry in venue.projections.items() if entry.key == SCOPE}
    for name in session.copies_projections:
        expect(key, name, scoped, faults)
    if session.copies_projections and (
        session.copies_participants or session.copies_accounts or session.copies_sessions
    ):
        faults.add(key, "beside a scope; allowed: without copies_participants, copies_accounts and copies_sessions")
    for partition, count in Counter(scoped.get(name) for name in session.copies_projections).items():
        if partition is not None and count > 1:  # what both have would come twice
            faults.add(key, f"{count} of {partition}; allowed: one of each user partition")


def check_projected_scopes(venue: Venue, faults: ConfigFaults) -> None:
    """A projection's scope names only whom its partition tells of: nothing else could ever match."""
    for name, entry in venue.projections.items():
        if entry.key != SCOPE:
            continue
        if entry.partition not in venue.user_partitions:
            expect(f"projection.{name}.partition", entry.partition, venue.user_partitions, faults)
            continue
        told = [it.name for it in venue.participants if it.user_partition == entry.partition]
        scope = Scope.of(*entry.value)
        accounts = [account.name for account in venue.accounts if account.participant in told]
        sessions = [it.comp_id for it in venue.sessions if it.purpose == "order_entry" and it.participant in told]
        for participant in sorted(scope.participants):
            expect(f"projection.{name}.copies_participants", participant, told, faults)
        for account, _ in sorted(scope.accounts):
            expect(f"projection.{name}.copies_accounts", account, accounts, faults)
        for session, _ in sorted(scope.sessions):
            expect(f"projection.{name}.copies_sessions", session, sessions, faults)


def expect(key: str, value: str, allowed: Iterable[str], faults: ConfigFaults) -> None:
    """A fault at `key` unless `value` is one of `allowed`."""
    names = list(allowed)
    if value not in names:
        faults.add(key, f"{shown(value)} is not allowed; allowed: {', '.join(names) or 'none that this file has'}")


def _once(table: str, key: str, names: Iterable[str], faults: ConfigFaults) -> None:
    for name, count in Counter(names).items():
        if count > 1:
            faults.add(f"{table}[{name}].{key}", f"there are {count} of it; allowed: once")


def check_projections(projections: Mapping[str, ProjectionTable], faults: ConfigFaults) -> None:
    """Each has one filter."""
    for name, table in projections.items():
        if not _PROJECTION_NAME.fullmatch(name):
            faults.add(f"projection.{name}", "no such name; allowed: 1 to 32 of a-z 0-9 -")
        if len(table.filters) != 1:
            faults.add(
                f"projection.{name}",
                "needs one filter; allowed: instrument, fills_of, account, records or a scope of copies_ keys",
            )
        if table.records is not None and table.records not in _KINDS:
            expect(f"projection.{name}.records", table.records, _KINDS, faults)


_PROJECTION_NAME = re.compile(r"[a-z0-9-]{1,32}")
_KINDS = [kind.name.lower() for kind in Kind if kind not in (Kind.TICK, Kind.PROJECTED, Kind.NOT_PROJECTED)]


def check_roles(venue: Venue, faults: ConfigFaults) -> None:
    """Every role that trading needs is run, none twice, replicas apart, each on ports of its own."""
    running: dict[str, list[str]] = {}
    for process in venue.processes.values():
        key = f"process.{process.name}.runs"
        for role in process.roles:
            running.setdefault(str(role), []).append(process.name)
            if role.partition is not None:
                any_kind = role.kind not in DECODER_KINDS  # auditors and projections read user partitions, too
                audited = venue.user_partitions if any_kind else ()
                expect(key, role.partition, venue.symbol_partitions + audited, faults)
        for kind, partition in _replicas(process):
            faults.add(key, f"both copies of {kind}:{partition}; allowed: replicas in two processes")
    for role_text, names in running.items():
        if len(names) > 1 and role_text not in ("sequencer", "gateway", "monitor", "committer"):
            faults.add(f"process.{names[1]}.runs", f"{role_text} runs in {names[0]} too; allowed: once")
    for key, what in _missing_roles(venue, running):
        faults.add(key, what)
    _check_ports(venue, faults)


def _replicas(process: Process) -> list[tuple[str, str | None]]:
    """Kinds and partitions of which the process runs both copies: one crash would take the pair."""
    copies = Counter((role.kind, role.partition) for role in set(process.roles) if role.tag is not None)
    return [pair for pair, count in copies.items() if count > 1]


def _missing_roles(venue: Venue, running: Mapping[str, list[str]]) -> Iterator[tuple[str, str]]:
    for kind in ("sequencer", "gateway"):
        if kind not in running:
            yield "process", f"none runs {kind}; allowed: at least one"
    homes = {partition.home for partition in venue.partitions.values()}
    for sequencer in venue.of_family("sequencer"):
        if sequencer.name not in homes:
            yield f"process.{sequencer.name}", "the home of no partition; allowed: a sequencer with at least one"
    for partition in () if venue.echoes else venue.symbol_partitions:
        for kind in DECODER_KINDS:
            if not any(f"{kind}:{partition}:{tag}" in running for tag in MEMBERS_OF_A_PAIR):
                yield f"partition.{partition}", f"no process runs {kind}:{partition}:a or b; allowed: one of each"
    for name, projection in venue.projections.items():
        if not any(f"{kind_of_projection(name)}:{projection.partition}:{tag}" in running for tag in MEMBERS_OF_A_PAIR):
            yield f"projection.{name}", f"no process runs projection:{name}:a or b; allowed: one of each"


def _check_ports(venue: Venue, faults: ConfigFaults) -> None:
    taken: dict[int, tuple[str, str]] = {}
    for process in venue.processes.values():
        for key, owner in PORT_KEYS.items():
            port = getattr(process, key)
            if port is None:
                if owner == process.family and key in ("order_entry_port", "http_port"):
                    faults.add(f"process.{process.name}.{key}", "missing; allowed: a port, 1 to 65535")
                continue
            other, its_key = taken.setdefault(port, (process.name, key))
            # Gateways of one node may share a port: a member whose gateway died meets another.
            if (other, its_key) != (process.name, key) and (owner, its_key) != ("gateway", key):
                faults.add(f"process.{process.name}.{key}", f"{port} is taken by {other}; allowed: another")
        reachable = any(sequencer.streams_port for sequencer in venue.of_family("sequencer"))
        if process.reach_sequencer == "tcp" and (process.family == "sequencer" or not reachable):
            key = f"process.{process.name}.reach_sequencer"
            faults.add(key, '"tcp" is not allowed; allowed: "unix", as no other process has a streams_port')
    gateways = venue.of_family("gateway")
    copies = any(session.purpose == "drop_copy" for session in venue.sessions)
    if copies and gateways and not any(gateway.drop_copy_port for gateway in gateways):
        what = "missing; allowed: a port, 1 to 65535, as there are drop-copy sessions"
        faults.add(f"process.{gateways[0].name}.drop_copy_port", what)


def check_durability(venue: Venue, faults: ConfigFaults) -> None:
    """There are as many committers as settle a record, each with a directory of its own."""
    extra = venue.of_family("committer")
    sequencers = [sequencer.name for sequencer in venue.of_family("sequencer")]
    for committer in extra:
        expect(f"process.{committer.name}.copies", venue.copied_by(committer), sequencers, faults)
    committers = committers_of_each(venue)
    if venue.settle_level > committers:
        what = f"{venue.settle_level} is not allowed; allowed: 1 to the number of committers, {committers}"
        faults.add("durability.settle_level", what)
    if venue.history != "keep" and len(sequencers) > 1:
        # What a log still needs stands in the checkpoints of the command partition, which only one of them has.
        faults.add("durability.history", f'"{venue.history}" is not allowed beside several sequencers; allowed: "keep"')
    if venue.history == "remove" and extra:
        # A committer that has lost its disk is filled from the log's beginning.
        faults.add(
            "durability.history", '"remove" is not allowed beside extra committers; allowed: "keep" or "archive"'
        )
    taken: dict[str | None, str] = {}
    for process in extra:
        other = taken.setdefault(process.directory, process.name)
        if other != process.name:
            faults.add(f"process.{process.name}.directory", f"taken by {other}; allowed: one of its own")


def committers_of_each(venue: Venue) -> int:
    """How many committers every sequencer has at least, itself included."""
    copied = Counter(map(venue.copied_by, venue.of_family("committer")))
    return 1 + min((copied[sequencer.name] for sequencer in venue.of_family("sequencer")), default=0)


def check_limits(venue: Venue, faults: ConfigFaults) -> None:
    """Limits of which one must fit into the other do."""
    for name, largest in LARGEST.items():
        if venue.limits[name] > largest:
            faults.add(f"limits.{name}", f"too large; allowed: at most {largest}")
    for name, smallest in SMALLEST.items():
        if venue.limits[name] < smallest:
            faults.add(f"limits.{name}", f"{venue.limits[name]} is too small; allowed: at least {smallest}")
    for smaller, larger in ORDERED:
        if venue.limits[smaller] > venue.limits[larger]:
            faults.add(f"limits.{smaller}", f"above limits.{larger}; allowed: at most {venue.limits[larger]}")


def check_plain_tcp(venue: Venue, allowed: bool, faults: ConfigFaults) -> None:
    """Passwords cross no network in clear, unless somebody has said that they may."""
    if venue.tls is None and not allowed and not _is_loopback(venue.host):
        others = "a loopback address such as 127.0.0.1, a table [tls], or venue.plain_tcp = true (--plain-tcp)"
        faults.add("venue.host", f"{shown(venue.host)} is not allowed with plain TCP; allowed: {others}")


def _is_loopback(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def check_streams_tls(venue: Venue, faults: ConfigFaults) -> None:
    """Processes that reach a sequencer by TCP show it the venue's certificate, as it does to them."""
    if venue.tls is None or not any(sequencer.streams_port for sequencer in venue.of_family("sequencer")):
        return
    try:
        check_streams_certificate(venue.tls)
    except ssl.SSLCertVerificationError as error:
        allowed = "one that clients may show as well as servers, as there is a streams_port"
        faults.add("tls.certificate", f"{error.verify_message}; allowed: {allowed}")


def check_session_reset(venue: Venue, faults: ConfigFaults) -> None:
    """Sessions are reset at times that exist here."""
    try:
        if venue.session_reset:
            ResetSchedule.parse(venue.session_reset)
    except ValueError as error:
        faults.add("venue.session_reset", f"{shown(venue.session_reset)} is not allowed; allowed: {reason_of(error)}")
