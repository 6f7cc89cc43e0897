"""Publishes reference data when a venue starts.

The first start publishes all the config's entities. Later starts apply only the edits of the files.
"""

import time
from collections.abc import Collection
from dataclasses import asdict, replace
from pathlib import Path

from msgspec import structs

from exchange.hosting.releases import is_outdated
from exchange.ledger.limits import LedgerLimits
from exchange.matching.limits import MatcherLimits
from exchange.records.tables import InvalidKeysError
from exchange.records.trading.clock import BASE_TICK_MS
from exchange.records.trading.entities import Token
from exchange.records.trading.reference_data import KEEPS_DAY_ORDERS
from exchange.records.trading.rules import LATEST_RULES
from exchange.reference.venue_state import VenueState
from exchange.telemetry.log import logger
from ordinal.admin.attribution import Attribution
from ordinal.admin.edits.at_start import apply_edits
from ordinal.admin.edits.memory import load_memory
from ordinal.admin.maintenance.activation import check_node_silent
from ordinal.admin.maintenance.outdated_rules import upgrade_outdated_venue
from ordinal.admin.maintenance.safe_mode import enter_if_requested, enter_safe_mode, tell_members
from ordinal.admin.operator_peer import operator_peer
from ordinal.admin.plans.plan import Wanted, plan_changes
from ordinal.admin.plans.rules import check_upgrade_supported
from ordinal.admin.plans.token_references import shares_by_default
from ordinal.admin.plans.writer import VenueWriter
from ordinal.config.demo_credentials import check_stored_credentials
from ordinal.config.entity_checks import Entities, check_entities
from ordinal.config.errors import ConfigErrors
from ordinal.config.loader import check_self_contained
from ordinal.config.venue import Venue
from ordinal.errors import ConfigError

log = logger()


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
    applies_edits: bool = True,
    safe_mode: Attribution | None = None,
    lost_nodes: Collection[str] = (),
) -> bool:
    """Commit what a start may change, and complete any interrupted plan. Return whether the venue is new.

    A venue is new if its log had no plan. Safe mode is entered first, if `safe_mode` is given or the data directory has
    a request for it. Without `applies_edits`, only a new venue gets the entities of the files.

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
        memory = load_memory(data_dir, writer.log) if applies_edits and not is_new else None
        wanted, limits = _select_for_start(venue, state, is_new), select_decoder_limits(venue)
        if memory is not None and venue.nodes:  # another node may have started with a newer file since
            wanted = replace(wanted, limits={name: it for name, it in limits.items() if it != memory.limits.get(name)})
        try:
            plan = await writer.plan(wanted)
        except InvalidKeysError as error:
            raise _explain_invalid_keys(venue, error) from error
        if not is_new:
            await writer.halt_listings_after_loss(peer, plan)
        await writer.commit(peer, plan.records)
        if applies_edits:
            await apply_edits(peer, writer, venue, data_dir, memory, limits)
        check_stored_credentials(venue, writer.log.state)
        published = await writer.reconcile(peer)
        # The restore of a cluster, and an upgrade, record safe mode only in the plan log. If this start has just
        # published that record to the partitions, the members have not been told yet.
        if earlier_safe_mode is not None and any(earlier_safe_mode in each for each in published.records.values()):
            await tell_members(peer, writer, earlier_safe_mode)
    log.info("reference data published", records=sum(map(len, published.records.values())))
    return is_new


def _check_config_fits(venue: Venue, state: VenueState) -> None:
    """Raise ConfigError if the deployment cannot serve the venue's entities."""
    errors = ConfigErrors(venue.file)
    facts = replace(venue.facts, requires_credit_check=False)  # health reports the unchecked participants
    errors.extend(check_entities(state, replace(Entities.of(state), assets=()), facts))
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


def _select_for_start(venue: Venue, state: VenueState, is_new: bool) -> Wanted:
    """Return all that a new venue gets from its files, or what a later start needs apart from their edits."""
    # Any other venue adopts the latest rules later, once every process runs the new release.
    rules = LATEST_RULES if is_new or is_outdated(state) else state.rules
    wanted = Wanted(limits=select_decoder_limits(venue), rules=rules)
    if is_new:
        owners = {None, *(it.name for it in venue.participants)}
        tokens = tuple(_complete_token(venue, state, it) for it in venue.tokens.values() if it.participant in owners)
        hashes = {token.name: sha256 for sha256, token in venue.tokens.items()}
        entities = replace(venue.entities, tokens=tokens)
        return replace(wanted, entities=entities, password_hashes=venue.password_hashes, token_hashes=hashes)
    # Planning the calendar again renews its time zone offsets. A member token needs a session for any new monitor.
    tokens = tuple(it.token for it in state.tokens.values() if it.token.participant)
    held = Entities(calendar=state.calendar.calendar, tokens=tokens)
    # A ledger has just been added. Define its assets, or it would infer their scales, which can never change.
    if venue.has_ledger and not state.assets:
        held = replace(held, assets=venue.assets, instruments=Entities.of(state).instruments)
    return replace(wanted, entities=held)


def _complete_token(venue: Venue, state: VenueState, token: Token) -> Token:
    """Return a token of the credentials file with the default of `shared_references`."""
    shares = token.name not in venue.unshared_tokens and shares_by_default(state, token.name, token.role)
    return structs.replace(token, shared_references=True) if shares else token
