"""Checks entities against each other, against the venue's existing entities, and against its deployment.

The planner applies these checks to every change. The loader applies them to a config file, which may have only some of
the entities. Their cost depends on the number of entities given. The rules within one entity are in
exchange.records.trading.entities.
"""

from collections import ChainMap, Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import islice

from exchange.records.codec import MAX_PAYLOAD_BYTES, encode
from exchange.records.tables import Problem, format_value, not_allowed
from exchange.records.trading.entities import (
    ALL_SYMBOLS,
    DEFAULT_QUOTE_SCALE,
    Account,
    Asset,
    Calendar,
    Instrument,
    InstrumentDefaults,
    Participant,
    Session,
    Token,
    find_token_name,
    parse_decimal,
    parse_rate,
)
from exchange.records.trading.reference_data import SessionSet
from exchange.records.trading.user_stream import user_stream
from exchange.reference.drop_copy_scope import Scope
from exchange.reference.venue_state import VenueState
from exchange.runtime.reasons import reason_of
from gateway.sessions.reset_schedule import ResetSchedule, load_zone

_MAX_SESSION_BYTES = MAX_PAYLOAD_BYTES * 3 // 4
"""Maximum encoded size of a session. A larger scope would make its status requests unreadable."""
_JOURNAL_BYTES_PER_STREAM = 64
"""Session journal bytes per stream, in addition to the stream name, which is stored four times."""
_ADD_LEDGER = "an [[asset]] in the config adds one at the next start, or with process tables [partition.clearing]"
_NEEDS_LEDGER = f"needs a ledger, and the venue has none; {_ADD_LEDGER}"
_IS_COLLATERALIZED = "not allowed for a contract with max_price, which needs only cash; state an amount in {}"
_NAME_MAKERS = "lower the rebate, or give it to named participants in their maker_fees"
_LISTED_NAMES = 20
"""The number of allowed names that an error message shows."""


@dataclass(frozen=True, slots=True)
class Entities:
    """Some of a venue's entities, or all of them. `calendar` and `instrument_defaults` may be absent."""

    instruments: tuple[Instrument, ...] = ()
    participants: tuple[Participant, ...] = ()
    accounts: tuple[Account, ...] = ()
    sessions: tuple[Session, ...] = ()
    assets: tuple[Asset, ...] = ()
    tokens: tuple[Token, ...] = ()
    calendar: Calendar | None = None
    instrument_defaults: InstrumentDefaults | None = None

    @classmethod
    def of(cls, state: VenueState) -> Entities:
        """Return all entities of a venue, except its delisted instruments and the sessions of its tokens."""
        return cls(
            tuple(record.instrument for record in state.instruments.values()),
            tuple(record.participant for record in state.participants.values()),
            tuple(record.account for record in state.accounts.values()),
            tuple(record.session for name, record in state.sessions.items() if find_token_name(name) is None),
            tuple(record.asset for record in state.assets.values()),
            tuple(record.token for record in state.tokens.values()),
            state.calendar.calendar,
            state.instrument_defaults,
        )


@dataclass(frozen=True, slots=True)
class VenueFacts:
    """The properties of a deployment that entities are checked against, such as its partitions and ports."""

    comp_id: str
    symbol_partitions: tuple[str, ...]
    user_partitions: tuple[str, ...]
    purposes: frozenset[str]
    """The session purposes for which a gateway has a port."""
    commit_levels: tuple[int, int] | None
    """The lowest and the highest value of a session's `committed`. None on JetStream."""
    has_ledger: bool
    supports_credit: bool
    record_bytes: int
    ledger_assets: int
    monitors: tuple[str, ...]
    """The processes that serve the member API."""
    requires_credit_check: bool = False
    checks_new_members: bool = False
    self_trade_prevention: str | None = None
    """The self-trade prevention mode for participants that set none of their own."""
    booked_scales: Mapping[str, int] = field(default_factory=dict)
    """The scale of each asset in the ledger, including the assets that were defined through the ledger API."""


def check_entities(state: VenueState, given: Entities, facts: VenueFacts, is_partial: bool = False) -> list[Problem]:
    """Return the problems that the venue would have with the `given` entities. They replace any of the same name.

    With `is_partial`, they may refer to entities that are neither given nor in `state`.
    """
    problems = [
        *_check_instruments(state, given, facts),
        *_check_calendar(given.calendar or Calendar()),
        *_check_participants(given, facts),
        *_check_rebates(state, given),
    ]
    references = References(state, given)
    if not is_partial:
        owners = references.participants
        for account in given.accounts:
            problems += check_one_of(f"account[{account.name}].participant", account.participant, owners)
        problems += _check_participant_tables(state, given, facts)
        for token in given.tokens:
            if token.participant is not None:
                problems += check_one_of(f"token[{token.name}].participant", token.participant, owners)
    for session in given.sessions:
        unresolved = list(references.check(session))
        found = list(_check_deployment(session, facts))
        if not is_partial:
            found += unresolved
        problems += (Problem(f"session[{session.comp_id}].{each.key}", each.message) for each in found)
        if not found and not unresolved:
            problems += _check_size(references.build_record(session, "-"), facts)
    problems += _check_unique("instrument", "symbol", (each.symbol for each in given.instruments))
    problems += _check_unique("asset", "name", (each.name for each in given.assets))
    problems += _check_unique("participant", "name", (each.name for each in given.participants))
    problems += _check_unique("account", "name", (each.name for each in given.accounts))
    problems += _check_unique("session", "comp_id", (each.comp_id for each in given.sessions))
    problems += _check_unique("token", "name", (each.name for each in given.tokens))
    return [*problems, *_check_assets(state, given, facts)]


def check_one_of(key: str, value: str, allowed: Collection[str]) -> Iterator[Problem]:
    """Yield a problem at `key` unless `value` is one of `allowed`."""
    if value not in allowed:
        yield not_allowed(key, value, list_names(allowed))


def list_names(names: Collection[str]) -> str:
    """Return the names as text for an error message. A long list is cut short."""
    more = ", ..." if len(names) > _LISTED_NAMES else ""
    return ", ".join(islice(names, _LISTED_NAMES)) + more or "none is defined"


def _check_unique(table: str, key: str, names: Iterable[str]) -> Iterator[Problem]:
    for name, count in Counter(names).items():
        if count > 1:
            yield Problem(f"{table}[{name}].{key}", f"defined {count} times; must be unique")


def _check_instruments(state: VenueState, given: Entities, facts: VenueFacts) -> Iterator[Problem]:
    symbols = {instrument.symbol for instrument in given.instruments}
    taken: dict[tuple[str, str], str] = {}
    for instrument in given.instruments:
        key = f"instrument[{instrument.symbol}]"
        yield from check_one_of(f"{key}.partition", instrument.partition, facts.symbol_partitions)
        for kind, value in instrument.identifiers.items():
            holder = state.identifiers.get((kind, value))
            # An identifier is free again if its holder is delisted, or is being replaced by a given instrument.
            if holder not in state.instruments or holder in symbols:
                holder = taken.setdefault((kind, value), instrument.symbol)
            if holder != instrument.symbol:
                message = f"{format_value(value)} already identifies {holder}; must be unique"
                yield Problem(f"{key}.identifiers.{kind}", message, is_conflict=True)


def _check_calendar(calendar: Calendar) -> Iterator[Problem]:
    if calendar.schedule is not None and (day_end := calendar.day_end_s) is not None:
        times = calendar.schedule.times
        if day_end == times["close"] or times.get("closing_auction", times["close"]) < day_end < times["close"]:
            problem = f'"{calendar.day_end}" would give the closing trades the next trade date'
            allowed = f'a time after schedule.close ("{calendar.schedule.close}")'
            yield Problem("venue.day_end", f"{problem}; allowed: {allowed}")
    try:
        if calendar.time_zone != "UTC":  # UTC needs no time zone database
            load_zone(calendar.time_zone)
    except ValueError as error:
        yield not_allowed("venue.time_zone", calendar.time_zone, reason_of(error))
    try:
        if calendar.session_reset:
            ResetSchedule.parse(calendar.session_reset)
    except ValueError as error:
        yield not_allowed("venue.session_reset", calendar.session_reset, reason_of(error))


def add_participant_defaults(
    participant: Mapping[str, object], requires_credit_check: bool, self_trade_prevention: object
) -> dict[str, object]:
    """Return a participant's table with the venue's defaults for `credit_check` and `self_trade_prevention`."""
    table = {"credit_check": True, **participant} if requires_credit_check else dict(participant)
    if self_trade_prevention is not None and table.get("self_trade_prevention") is None:
        table["self_trade_prevention"] = self_trade_prevention
    return table


def _check_participants(given: Entities, facts: VenueFacts) -> Iterator[Problem]:
    if facts.requires_credit_check and not (facts.has_ledger and facts.supports_credit):
        needed = "true requires the risk decoder; add the role risk:clearing:a" if facts.has_ledger else _NEEDS_LEDGER
        yield Problem("venue.require_credit_check", needed)
    for participant in given.participants:
        key = f"participant[{participant.name}]"
        yield from check_one_of(f"{key}.user_partition", participant.user_partition, facts.user_partitions)
        if facts.requires_credit_check and not participant.credit_check:
            message = "false is not allowed, because the venue has require_credit_check; give it a credit line instead"
            yield Problem(f"{key}.credit_check", message, is_conflict=True)
        if participant.credit_check and facts.has_ledger and not facts.supports_credit:
            yield Problem(f"{key}.credit_check", "true requires the risk decoder; add the role risk:clearing:a")
        if not facts.has_ledger:
            for name in ("credit_check", "credit_lines", "opening_balances"):
                if getattr(participant, name):
                    yield Problem(f"{key}.{name}", _NEEDS_LEDGER)


def _check_rebates(state: VenueState, given: Entities) -> Iterator[Problem]:
    """Check that the other side's fee covers each rebate, so that trades do not cost the venue money.

    The exception is a rebate in a participant's own `maker_fees`. That is a deliberate subsidy, and may exceed the
    reduced taker rate of another participant.
    """
    for each in given.instruments:
        yield from _check_rates(f"instrument[{each.symbol}].maker_fee", each.maker_fee, each.taker_fee, _NAME_MAKERS)
    if (defaults := given.instrument_defaults) is not None:
        yield from _check_rates("instrument_defaults.maker_fee", defaults.maker_fee, defaults.taker_fee, _NAME_MAKERS)
    listed = {symbol: record.instrument for symbol, record in state.instruments.items()} if given.participants else {}
    listed |= {each.symbol: each for each in given.instruments}
    others = {name: record.participant for name, record in state.participants.items()} if given.instruments else {}
    for participant in given.participants:
        others.pop(participant.name, None)
    yield from _check_participant_rates(state, given.participants, listed.values())
    yield from _check_participant_rates(state, others.values(), given.instruments)


def _check_participant_rates(
    state: VenueState, participants: Iterable[Participant], instruments: Collection[Instrument]
) -> Iterator[Problem]:
    """Yield the first problem with each participant's fee rates.

    Every start checks all participants. To keep that fast, a set of rates that has passed is not checked again.
    """
    accepted: set[bytes] = set()
    for participant in participants:
        old = state.participants.get(participant.name)
        rates = encode((participant.maker_fees, participant.taker_fees, old and old.participant.maker_fees))
        if rates in accepted:
            continue
        if problem := next(_check_own_rates(state, participant, instruments), None):
            yield problem
        else:
            accepted.add(rates)


def _check_own_rates(
    state: VenueState, participant: Participant, instruments: Iterable[Instrument]
) -> Iterator[Problem]:
    """Check a participant's rates against the rebates that any other participant gets, and against its own."""
    key, makers, takers = f"participant[{participant.name}]", participant.maker_fees, participant.taker_fees
    if not makers and not takers:
        return
    for each in instruments:
        maker, taker = (own.get(each.symbol, own.get(ALL_SYMBOLS)) for own in (makers, takers))
        if taker is not None:
            remedy = f"raise its rate for {each.symbol}, or give that instrument's rebate only to named participants"
            yield from _check_rates(f"{key}.taker_fees", each.maker_fee, taker, remedy)
        if maker is not None:
            remedy = f"lower its rebate for {each.symbol}, or raise its own taker rate"
            yield from _check_rates(f"{key}.maker_fees", maker, taker or each.taker_fee, remedy)
        if maker is not None and parse_rate(each.taker_fee or "0") < 0 and not _has_rates(state, participant, each):
            remedy = f"raise its rate for {each.symbol}, or give that instrument's rebate only to named participants"
            yield from _check_rates(f"{key}.maker_fees", maker, each.taker_fee, remedy)


def _has_rates(state: VenueState, participant: Participant, instrument: Instrument) -> bool:
    """Return whether the participant's maker rates and the instrument's taker rate are unchanged.

    Release 1.0 accepted combinations of these that are refused here. A venue that has one must still be able to start.
    """
    old, listing = state.participants.get(participant.name), state.instruments.get(instrument.symbol)
    if old is None or listing is None:
        return False
    return old.participant.maker_fees == participant.maker_fees and listing.instrument.taker_fee == instrument.taker_fee


def _check_rates(key: str, maker: str | None, taker: str | None, remedy: str) -> Iterator[Problem]:
    if parse_rate(maker or "0") + parse_rate(taker or "0") < 0:
        rates = f"a maker rate of {maker or 0} % and a taker rate of {taker or 0} % add up to less than zero"
        yield Problem(key, f"{rates}, so trades would drain @fees; {remedy}")


def _check_participant_tables(state: VenueState, given: Entities, facts: VenueFacts) -> Iterator[Problem]:
    """Check the symbols and the assets that participants name."""
    instruments = ChainMap({each.symbol: each for each in given.instruments}, state.last_settings)
    given_scales = resolve_scales(state, given, facts)
    for participant in given.participants:
        key = f"participant[{participant.name}]"
        for table in ("maker_fees", "taker_fees"):
            for symbol in getattr(participant, table):
                if symbol != ALL_SYMBOLS:
                    yield from check_one_of(f"{key}.{table}", symbol, instruments)
        if not facts.has_ledger:
            continue
        for table in ("credit_lines", "opening_balances"):
            for asset, amount in getattr(participant, table).items():
                scale = state.assets[asset].asset.scale if asset in state.assets else given_scales.get(asset)
                mantissa, decimals = parse_decimal(amount)
                if scale is None:
                    yield not_allowed(f"{key}.{table}", asset, list_names(given_scales | state.assets))
                elif mantissa * 10**scale % 10**decimals:
                    yield not_allowed(f"{key}.{table}.{asset}", amount, f"at most {scale} decimal places")
                elif asset in instruments and instruments[asset].max_price is not None:
                    yield Problem(f"{key}.{table}.{asset}", _IS_COLLATERALIZED.format(instruments[asset].quote_asset))
                elif table == "opening_balances" and asset in instruments and instruments[asset].cash_settled:
                    yield Problem(f"{key}.{table}.{asset}", "a contract cannot be deposited; give a credit line")


def _check_deployment(session: Session, facts: VenueFacts) -> Iterator[Problem]:
    yield from check_one_of("home_partition", session.home_partition, facts.symbol_partitions)
    if find_token_name(session.comp_id) is not None:
        yield Problem("comp_id", "a name with @ is reserved for the session of a member token, which has no settings")
    if session.comp_id == facts.comp_id:
        yield Problem("comp_id", "same as the venue's CompID; choose a different one")
    if session.purpose not in (*facts.purposes, "order_entry"):  # `check_roles` reports a missing order-entry port
        yield Problem("purpose", f"no gateway has {session.purpose}_port; add one to the config")
    if session.committed is None:
        return
    if facts.commit_levels is None:
        yield Problem("committed", "unused on JetStream, which has one durability level; remove it")
        return
    lowest, highest = facts.commit_levels
    if not lowest <= session.committed <= highest:
        allowed = f"settle_level to the number of committers, {lowest} to {highest}"
        yield not_allowed("committed", session.committed, allowed)


class References:
    """Resolves the names that a session refers to, among the given entities and then among the venue's."""

    def __init__(self, state: VenueState, given: Entities) -> None:
        self._state = state
        self._accounts = {account.name: account for account in given.accounts}
        self._sessions = {session.comp_id: session for session in given.sessions}
        self.participants = ChainMap[str, object]({each.name: each for each in given.participants})
        self.participants.maps.append(state.participants)  # type: ignore[arg-type]  # it is only read

    def check(self, session: Session) -> Iterator[Problem]:
        """Yield a problem for each name that does not exist, or that the session may not use."""
        yield from check_one_of("participant", session.participant, self.participants)
        for name in session.scope_participants:
            yield from check_one_of("scope_participants", name, self.participants)
        for name in session.scope_sessions:
            if self._find_session_owner(name) is None:
                names = filter(self._find_session_owner, self._state.sessions | self._sessions)
                yield from check_one_of("scope_sessions", name, list(names))
        for name in session.scope_accounts:
            if self._find_account_owner(name) is None:
                yield from check_one_of("scope_accounts", name, self._state.accounts | self._accounts)
        default = session.default_account
        if default is not None and self._find_account_owner(default) != session.participant:
            accounts = self._state.accounts | self._accounts
            own = [name for name in accounts if self._find_account_owner(name) == session.participant]
            yield from check_one_of("default_account", default, own)

    def build_record(self, session: Session, password_hash: str) -> SessionSet:
        """Build the record of a session that has passed `check`."""
        accounts = tuple(str(self._find_account_owner(name)) for name in session.scope_accounts)
        sessions = tuple(str(self._find_session_owner(name)) for name in session.scope_sessions)
        return SessionSet(session, password_hash, accounts, sessions)

    def _find_account_owner(self, name: str) -> str | None:
        record = self._state.accounts.get(name)
        account = self._accounts.get(name, None if record is None else record.account)
        return None if account is None else account.participant

    def _find_session_owner(self, name: str) -> str | None:
        """Return the participant of an order-entry session."""
        record = self._state.sessions.get(name)
        session = self._sessions.get(name, None if record is None else record.session)
        return session.participant if session is not None and session.purpose == "order_entry" else None


def _check_size(record: SessionSet, facts: VenueFacts) -> Iterator[Problem]:
    """Check that a session's settings fit in one record, and that its read positions fit in one journal record."""
    key, allowed = f"session[{record.session.comp_id}]", facts.record_bytes * 3 // 4
    owners = Scope.of(record).owners()
    streams = [user_stream(partition, name) for partition in facts.symbol_partitions for name in owners]
    if (size := sum(4 * len(stream) + _JOURNAL_BYTES_PER_STREAM for stream in streams)) > allowed:
        message = f"copies {len(streams)} streams, one per participant and symbol partition: {size} bytes"
        yield Problem(key, f"{message}; allowed: {allowed}, three quarters of record_bytes")
    elif (size := len(encode(record))) > _MAX_SESSION_BYTES:
        yield Problem(key, f"its lists take {size} bytes; allowed: {_MAX_SESSION_BYTES}, fewer or shorter names")


def resolve_scales(state: VenueState, given: Entities, facts: VenueFacts) -> dict[str, int]:
    """Return the scale of each given asset and of each asset of the given instruments, by name.

    A new asset that is not declared gets the decimals of its finest lot, and at least 2 if it is a quote asset.
    """
    scales: dict[str, int] = {}
    for instrument in given.instruments:
        base, quote = instrument.base_asset, instrument.quote_asset
        _, _, _, lot_decimals = instrument.units
        scales[base] = max(scales.get(base, 0), lot_decimals)
        scales[quote] = max(scales.get(quote, 0), DEFAULT_QUOTE_SCALE)
    scales |= {asset.name: asset.scale for asset in given.assets}
    return {
        name: state.assets[name].asset.scale if name in state.assets else facts.booked_scales.get(name, scale)
        for name, scale in scales.items()
    }


def _check_contracts(state: VenueState, given: Entities, facts: VenueFacts) -> Iterator[Problem]:
    """Check that the asset of a cash-settled instrument is new, and that no other instrument trades it."""
    instruments = ChainMap({each.symbol: each for each in given.instruments}, state.last_settings)
    for instrument in given.instruments:
        symbol, key = instrument.symbol, f"instrument[{instrument.symbol}]"
        is_new_contract = instrument.cash_settled and symbol not in state.last_settings
        if is_new_contract and (symbol in state.assets or symbol in facts.booked_scales):
            message = f"the asset {symbol} exists already, and a contract needs its own; choose a new symbol"
            yield Problem(f"{key}.cash_settled", message, is_conflict=True)
        for name, asset in (("base", instrument.base_asset), ("quote", instrument.quote_asset)):
            if asset != symbol and asset in instruments and instruments[asset].cash_settled:
                yield Problem(f"{key}.{name}", f'"{asset}" is a cash-settled contract; allowed: any other asset')


def _check_assets(state: VenueState, given: Entities, facts: VenueFacts) -> Iterator[Problem]:
    """Check that the ledger can book the quantities of every instrument exactly."""
    if not facts.has_ledger:
        if given.assets:
            yield Problem("asset", _NEEDS_LEDGER)
        for instrument in (each for each in given.instruments if each.cash_settled):
            yield Problem(f"instrument[{instrument.symbol}].cash_settled", _NEEDS_LEDGER)
        return
    yield from _check_contracts(state, given, facts)
    scales = resolve_scales(state, given, facts)
    for instrument in given.instruments:
        key, base, quote = f"instrument[{instrument.symbol}]", instrument.base_asset, instrument.quote_asset
        _, _, lot, decimals = instrument.units
        if base == quote:
            yield Problem(f"{key}.quote", f'"{quote}" is also the base asset; allowed: two different assets')
        if lot * 10 ** scales[base] % 10**decimals:
            problem = f"{decimals} decimals are finer than asset {base}"
            yield Problem(f"{key}.lot", f"{problem}; allowed: at most {scales[base]}, the scale of the asset")
        if instrument.max_price is not None:
            yield from _check_collateral(key, instrument, instrument.max_price, scales[quote], facts)
    new = scales.keys() - state.assets.keys()
    count = len(new.union(state.assets, facts.booked_scales))
    if new and count > facts.ledger_assets:
        message = f"{facts.ledger_assets} is too small; allowed: at least {count}, one per asset"
        yield Problem("limits.ledger_assets", message, is_conflict=True)


def _check_collateral(
    key: str, contract: Instrument, max_price: str, scale: int, facts: VenueFacts
) -> Iterator[Problem]:
    """Check that the ledger can lock a contract's collateral exactly. Rounding could exceed a member's credit line."""
    (price, price_decimals), (lot, lot_decimals) = parse_decimal(max_price), parse_decimal(contract.lot)
    if price * lot * 10**scale % 10 ** (price_decimals + lot_decimals):
        allowed = f"a lot whose value at max_price has at most {scale} decimal places of {contract.quote_asset}"
        yield not_allowed(f"{key}.lot", contract.lot, allowed)
    if not facts.supports_credit:
        yield Problem(f"{key}.max_price", "requires the risk decoder; add the role risk:clearing:a")
