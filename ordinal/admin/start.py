"""Publishes reference data when a venue starts.

The first start publishes all the config's entities. Later starts change little more than limits and credentials, and
only warn of the config's other differences from the venue.
"""

import time
from collections.abc import Collection, Mapping
from dataclasses import asdict, replace
from pathlib import Path

from msgspec import structs

from exchange.hosting.releases import is_outdated
from exchange.ledger.limits import LedgerLimits
from exchange.matching.limits import MatcherLimits
from exchange.records.authors import Author, Origin
from exchange.records.tables import InvalidKeysError
from exchange.records.trading.clock import BASE_TICK_MS
from exchange.records.trading.entities import NO_INSTRUMENT_DEFAULTS, Token
from exchange.records.trading.reference_data import KEEPS_DAY_ORDERS, RefdataRecord
from exchange.records.trading.rules import LATEST_RULES
from exchange.reference.venue_state import VenueState
from exchange.runtime.remedies import format_command
from exchange.telemetry.log import logger
from ordinal.admin.attribution import Attribution
from ordinal.admin.maintenance.activation import check_node_silent
from ordinal.admin.maintenance.outdated_rules import upgrade_outdated_venue
from ordinal.admin.maintenance.safe_mode import enter_if_requested, enter_safe_mode, tell_members
from ordinal.admin.operator_peer import operator_peer
from ordinal.admin.plans.plan import Wanted, list_absent, plan_changes
from ordinal.admin.plans.rules import check_upgrade_supported
from ordinal.admin.plans.token_references import shares_by_default
from ordinal.admin.plans.writer import VenueWriter
from ordinal.config.demo_credentials import check_stored_credentials
from ordinal.config.entity_checks import Entities, check_entities, list_names
from ordinal.config.errors import ConfigErrors
from ordinal.config.instrument_defaults import complete_instruments
from ordinal.config.loader import check_self_contained
from ordinal.config.venue import Venue
from ordinal.errors import ConfigError

log = logger()

_LISTED_DIFFERENCES = 10


def select_decoder_limits(venue: Venue) -> dict[str, int]:
    """Return the `[limits]` that the venue's decoders receive as records."""
    matcher = venue.limits.select(MatcherLimits)
    limits = asdict(matcher) if venue.symbol_partitions else {}
    if venue.keeps_day_orders:
        limits[KEEPS_DAY_ORDERS] = 1
    if venue.has_ledger:
        limits |= asdict(venue.limits.select(LedgerLimits))
        # Holds expire at the same rate whatever the tick interval.
        limits["hold_expiries_per_tick"] *= matcher.tick_interval_ms // BASE_TICK_MS
    return limits


async def publish_reference_data(
    venue: Venue,
    data_dir: Path,
    warns: bool = True,
    safe_mode: Attribution | None = None,
    lost_nodes: Collection[str] = (),
) -> bool:
    """Commit what a start may change, and complete any interrupted plan. Return whether the venue is new.

    A venue is new if its log had no plan. Safe mode is entered first, if `safe_mode` is given or the data directory has
    a request for it. With `warns`, the remaining differences between the config and the venue are logged.

    A venue with outdated rules is upgraded, without waiting for `lost_nodes`. See `upgrade_outdated_venue`.

    Raises ConfigError if the deployment does not fit the venue's entities, UsageError if a process is too old or a lost
    node responds, and UnreachableError if the sequencer does not respond.
    """
    writer = VenueWriter(venue, data_dir)
    async with operator_peer(venue, data_dir) as peer:
        for node in lost_nodes:
            await check_node_silent(venue, peer.statuses, node)
        state = await writer.log.update(peer)
        await check_upgrade_supported(peer, state)
        if is_outdated(state):
            rehearse_start(venue, state)  # a wrong config must fail while the old release can still run the venue
            await upgrade_outdated_venue(peer, writer, safe_mode, lost_nodes)
        state = await writer.claim(peer)
        earlier_safe_mode = state.safe_mode
        await enter_if_requested(peer, writer)
        if safe_mode is not None:
            await enter_safe_mode(peer, writer, safe_mode)
        is_new = state.is_new
        if is_new:
            check_self_contained(venue)
        _check_config_fits(venue, state)
        try:
            plan = await writer.plan(_select_for_start(venue, state, is_new))
        except InvalidKeysError as error:
            raise _explain_invalid_keys(venue, error) from error
        if not is_new:
            await writer.halt_listings_after_loss(peer, plan)
        await writer.commit(peer, plan.records)
        check_stored_credentials(venue, writer.log.state)
        published = await writer.reconcile(peer)
        # The restore of a cluster, and an upgrade, record safe mode only in the plan log. If this start has just
        # published that record to the partitions, the members have not been told yet.
        if earlier_safe_mode is not None and any(earlier_safe_mode in each for each in published.records.values()):
            await tell_members(peer, writer, earlier_safe_mode)
    log.info("reference data published", records=sum(map(len, published.records.values())))
    if warns and (differences := list_differences(venue, writer.log.state)):
        more = len(differences) - _LISTED_DIFFERENCES
        shown = "; ".join(differences[:_LISTED_DIFFERENCES]) + (f"; and {more} more" if more > 0 else "")
        remedy = f"`{format_command('apply')}` gives the venue the file's values; to complete the file, "
        remedy += f"copy from `{format_command('config dump')}`"
        log.warning("the config differs from the venue", differences=shown, remedy=remedy)
    return is_new


def _check_config_fits(venue: Venue, state: VenueState) -> None:
    """Raise ConfigError if the deployment cannot serve the venue's entities."""
    _check_all_are_checked(venue, state)
    errors = ConfigErrors(venue.file)
    errors.extend(check_entities(state, replace(Entities.of(state), assets=()), venue.facts))
    errors.raise_if_any()


def rehearse_start(venue: Venue, state: VenueState) -> None:
    """Raise the ConfigError with which `publish_reference_data` would refuse to continue a venue, if any."""
    _check_config_fits(venue, state)
    try:
        plan_changes(state, _select_for_start(venue, state, is_new=False), venue.facts, int(time.time()))
    except InvalidKeysError as error:
        raise _explain_invalid_keys(venue, error) from error


def _explain_invalid_keys(venue: Venue, error: InvalidKeysError) -> ConfigError:
    return ConfigError(f"{venue.file}: {each.key}: {each.message}" for each in error.problems)


def _check_all_are_checked(venue: Venue, state: VenueState) -> None:
    """Raise ConfigError if the config has `require_credit_check`, but a participant has no credit check.

    A start does not turn the credit check on by itself, because that can cancel orders.
    """
    unchecked = [name for name, record in state.participants.items() if not record.participant.credit_check]
    if venue.require_credit_check and unchecked:
        problem = f"true, but these participants have no credit check: {list_names(unchecked)}"
        command = format_command("admin", "participant change NAME --set credit_check=true")
        remedy = f"start without the key, and run `{command}` first"
        raise ConfigError(f"{venue.file}: venue.require_credit_check: {problem}; {remedy}")


def select_from_config(venue: Venue, state: VenueState) -> Wanted:
    """Return the config's entities and password hashes, except for delisted instruments. Raises InvalidKeysError."""
    listed = (each for each in venue.instruments if each.symbol not in state.delisted)
    defaults = venue.instrument_defaults or state.instrument_defaults
    instruments = complete_instruments(listed, defaults, state.last_settings)
    return Wanted(replace(venue.entities, instruments=instruments), venue.password_hashes)


def _complete_tokens(venue: Venue, state: VenueState) -> dict[str, Token]:
    """Return the tokens of the credentials file by hash, with the default of `shared_references` applied."""
    tokens = dict(venue.tokens)
    for sha256, token in venue.tokens.items():
        if token.name not in venue.unshared_tokens and shares_by_default(state, token.name, token.role):
            tokens[sha256] = structs.replace(token, shared_references=True)
    return tokens


def _select_for_start(venue: Venue, state: VenueState, is_new: bool) -> Wanted:
    """Return the changes that a start may make.

    A later start ignores the config's calendar. It passes the venue's own calendar to the planner instead, which renews
    the time zone offsets if necessary.
    """
    held = Entities(calendar=state.calendar.calendar)
    # A ledger has just been added. Define its assets, or it would infer their scales, which can never change.
    if venue.has_ledger and not state.assets:
        held = replace(held, assets=venue.assets, instruments=Entities.of(state).instruments)
    # The credentials file controls a token until a command changes that token. Until then, deleting the token from the
    # file revokes it.
    from_file = {name for name, record in state.tokens.items() if Author.decode(record.who).origin is Origin.CONFIG}
    token_hashes = {token.name: sha256 for sha256, token in venue.tokens.items()}
    stated = _complete_tokens(venue, state).values()
    tokens = tuple(it for it in stated if it.name in from_file or it.name not in state.tokens)
    participants = {None, *state.participants, *(it.name for it in venue.participants if is_new)}
    # Skip a token whose participant does not exist yet. As with passwords, the file may list it in advance.
    tokens = tuple(it for it in tokens if it.participant in participants)
    # Plan the other member tokens again too, because each needs a session for any monitor that this start adds.
    tokens += tuple(it.token for name, it in state.tokens.items() if it.token.participant and name not in from_file)
    return Wanted(
        replace(venue.entities if is_new else held, tokens=tokens),
        venue.password_hashes,
        {name: sha256 for name, sha256 in token_hashes.items() if name in from_file or name not in state.tokens},
        select_decoder_limits(venue),
        revoked_tokens=tuple(name for name in state.tokens if name in from_file and name not in token_hashes),
        # Any other venue adopts the latest rules later, once every process runs the new release.
        rules=LATEST_RULES if is_new or is_outdated(state) else state.rules,
    )


def list_differences(venue: Venue, state: VenueState) -> list[str]:
    """Return how the config and the credentials file differ from the venue."""
    try:
        wanted = select_from_config(venue, state)
        differences = [*map(str, plan_changes(state, wanted, venue.facts, int(time.time())).changes)]
    except InvalidKeysError as error:
        differences = [f"{problem.key}: {problem.message}" for problem in error.problems]
    sessions = {*state.sessions, *(session.comp_id for session in venue.sessions)}
    differences += (f"passwords.{name} names no session" for name in venue.password_hashes if name not in sessions)
    valid, owners = state.index_tokens(), {None, *state.participants}
    differences += (
        f"token[{it.name}] " + ("was revoked or changed" if it.participant in owners else "names no participant")
        for key, it in _complete_tokens(venue, state).items()
        if valid.get(key) != it
    )
    return differences + [f"{key} is not in the file" for key in _list_dropped(venue, state)]


def _list_dropped(venue: Venue, state: VenueState) -> list[str]:
    """Return the keys of the venue's entities that the config file should have, but lacks.

    The file should have:

    - The entities that a start has taken from it, unless a command has changed them since.
    - The instrument defaults.
    - Every FIX session, because a session that is missing from the file can still log on.
    """
    tables: dict[str, Mapping[str, RefdataRecord]] = {
        "instrument": state.instruments,
        "participant": state.participants,
        "account": state.accounts,
    }
    by_command = {
        f"{table}[{name}]"
        for table, records in tables.items()
        for name, record in records.items()
        if Author.decode(record.who).origin is not Origin.CONFIG
    }
    dropped = [key for key in list_absent(state, venue.entities) if key not in by_command]
    if venue.instrument_defaults is None and state.instrument_defaults != NO_INSTRUMENT_DEFAULTS:
        dropped.append("instrument_defaults")
    return dropped
