"""Builds the current reference data from its records. Gateways, tools and the operator service all use this code."""

from collections.abc import Iterable

from exchange.records.ledger.operations import DefineAsset
from exchange.records.trading.entities import (
    NO_INSTRUMENT_DEFAULTS,
    Asset,
    Calendar,
    Instrument,
    Session,
    Token,
)
from exchange.records.trading.phases import UTC
from exchange.records.trading.plans import NoticesSent, PlanCommitted, PlanRecord
from exchange.records.trading.reference_data import (
    AccountSet,
    AssetSet,
    CalendarSet,
    ConfigApplied,
    InstrumentDefaultsSet,
    InstrumentDelisted,
    InstrumentSet,
    JoiningClosed,
    JoiningOpened,
    LimitSet,
    ParticipantJoined,
    ParticipantSet,
    PaymentDelaySet,
    RefdataRecord,
    ResultAnnounced,
    ResultWithdrawn,
    RulesSet,
    SafeModeSet,
    SessionDisabled,
    SessionRemoved,
    SessionSet,
    TokenRevoked,
    TokenSet,
)
from exchange.records.trading.rules import FIRST_RULES, RULES, Rules

DEFAULT_CALENDAR = CalendarSet(Calendar(), UTC)
"""The calendar that applies until a CalendarSet replaces it."""

SUBMITTER_ROLES = ("treasury", "administrator")
"""The roles that may move funds."""


class VenueState:
    """The entities, such as instruments and sessions, of a whole venue or of one partition. Built from `records`.

    Most dictionaries hold the latest record of each entity, by its name and in creation order. `accounts` and `assets`
    keep the first record.
    """

    def __init__(self, records: Iterable[RefdataRecord | DefineAsset | None] = ()) -> None:
        self.instruments: dict[str, InstrumentSet] = {}
        """The listed instruments."""
        self.delisted: dict[str, InstrumentDelisted] = {}
        """The delisted instruments. A symbol is never both here and in `instruments`."""
        self.announced: dict[str, ResultAnnounced] = {}
        """The announced results that have not been paid yet. While a payment is on hold, the value is a PaymentHeld."""
        self.payment_delays: dict[str, int] = {}
        """By contract, the delay in seconds from its latest announcement to the payment.

        It lacks the results that were announced under the rules of release 1.1.
        """
        self.withdrawn: dict[str, ResultWithdrawn] = {}
        """The listed contracts whose latest result was withdrawn."""
        self.last_settings: dict[str, Instrument] = {}
        """The latest settings of every instrument, whether it is listed or delisted."""
        self.instrument_defaults = NO_INSTRUMENT_DEFAULTS
        self.revised: set[str] = set()
        """The symbols that were changed, delisted or moved since their first listing, or that were listed as halted."""
        self.identifiers: dict[tuple[str, str], str] = {}
        """The symbol for each identifier, by (kind, value), such as ("isin", "GB00BH4HKS39").

        A delisted instrument keeps its identifiers until another instrument takes them.
        """
        self.participants: dict[str, ParticipantSet] = {}
        self.display_names: dict[str, str] = {}
        """The display name of each participant that has one."""
        self.naming: list[tuple[str, str]] = []
        """Every name and display name that any participant has had, oldest first, as (participant, name)."""
        self.accounts: dict[str, AccountSet] = {}
        self.assets: dict[str, AssetSet] = {}
        self.sessions: dict[str, SessionSet] = {}
        self.disabled: dict[str, SessionDisabled] = {}
        """The sessions that are disabled now."""
        self.removed: dict[str, SessionRemoved] = {}
        """The record that last removed each CompID's session. The CompID may have been added again since."""
        self.tokens: dict[str, TokenSet] = {}
        self.limits: dict[str, LimitSet] = {}
        self.calendar = DEFAULT_CALENDAR
        self.password_hashes: dict[str, list[str]] = {}
        """By CompID, every password hash that the session has had, oldest first."""
        self.password_owners: dict[tuple[str, str], str] = {}
        """By (CompID, password hash), the participant that last had the session with that password."""
        self.last_sessions: dict[str, Session] = {}
        """The last settings of each CompID, even if the session was removed."""
        self.session_owners: dict[str, str] = {}
        """The participant that last had each CompID, even if the session was removed."""
        self.submitters: set[str] = set()
        """The name of every token that has ever had one of SUBMITTER_ROLES.

        The ledger may still remember references (idempotency keys) under these names.
        """
        self.unshared_submitters: set[str] = set()
        """The `submitters` that have ever had `shared_references` off, and so may have references of their own."""
        self.token_owners: dict[str, str | None] = {}
        """By token name, the participant that last had the token, or None for an operator. Includes revoked tokens."""
        self.token_hashes: dict[str, str] = {}
        """Maps the hash of every token secret, current or past, to the name of its token."""
        self.joining: JoiningOpened | None = None
        """The terms on which anyone with the join code can become a participant. None while joining is closed."""
        self.joined: set[str] = set()
        """The participants that have joined with a code."""
        self.safe_mode: SafeModeSet | None = None
        """The record with which the venue entered safe mode, or None if it is not in safe mode."""
        self.safe_mode_end = SafeModeSet(active=False)
        """The record with which the venue last left safe mode."""
        self.config_applies = 0
        """The number of ConfigApplied records."""
        for record in records:
            self.apply(record)

    @property
    def is_new(self) -> bool:
        """Whether the venue has never been started. It then has no limits, which the first start always publishes."""
        return not self.limits

    @property
    def rules(self) -> Rules:
        """The rules that the decoders follow (decision 157)."""
        return Rules(self.limits[RULES].value) if RULES in self.limits else FIRST_RULES

    def list_settled(self) -> list[str]:
        """Return the symbols of the settled contracts, in the order of their settlement."""
        return [symbol for symbol, record in self.delisted.items() if record.settlement_price is not None]

    def index_tokens(self) -> dict[str, Token]:
        """Return the tokens that are not revoked, by the hash of their secrets."""
        return {record.token_hash: record.token for record in self.tokens.values()}

    def apply(self, record: RefdataRecord | DefineAsset | None) -> None:  # noqa: PLR0912
        """Apply the next record.

        None is ignored. So is a record that delists an unknown instrument, disables an unknown session, or marks an
        unknown participant as joined.
        """
        match record:
            case InstrumentSet():
                self._list(record)
            case InstrumentDelisted() if record.symbol in self.instruments:
                self._delist(record)
            case InstrumentDelisted() if record.repeats and record.symbol in self.delisted:
                self.delisted[record.symbol] = record
            case ResultAnnounced() | PaymentDelaySet() | ResultWithdrawn():
                self._set_result(record)
            case InstrumentDefaultsSet():
                self.instrument_defaults = record.defaults
            case ParticipantSet():
                self._set_participant(record)
            case AccountSet():
                self.accounts.setdefault(record.account.name, record)
            case AssetSet():
                self.assets.setdefault(record.asset.name, record)
            case DefineAsset():
                self.assets.setdefault(record.asset, AssetSet(Asset(name=record.asset, scale=record.scale)))
            case SessionSet():
                self.sessions[record.session.comp_id] = record
                self.last_sessions[record.session.comp_id] = record.session
                self.session_owners[record.session.comp_id] = record.session.participant
                hashes = self.password_hashes.setdefault(record.session.comp_id, [])
                if record.password_hash not in hashes:
                    hashes.append(record.password_hash)
                self.password_owners[record.session.comp_id, record.password_hash] = record.session.participant
            case SessionRemoved():
                self.removed[record.session] = record
                self.sessions.pop(record.session, None)
                self.disabled.pop(record.session, None)
            case SessionDisabled(disabled=True) if record.session in self.sessions:
                self.disabled[record.session] = record
            case SessionDisabled():
                self.disabled.pop(record.session, None)
            case TokenSet():
                self._set_token(record)
            case TokenRevoked():
                self.tokens.pop(record.name, None)
            case LimitSet():
                self.limits[record.name] = record
            case RulesSet():
                self.limits[RULES] = LimitSet(RULES, record.rules.value, record.who, record.why)
            case CalendarSet():
                self.calendar = record
            case JoiningOpened():
                self.joining = record
            case JoiningClosed():
                self.joining = None
            case ParticipantJoined() if record.participant in self.participants:
                self.joined.add(record.participant)
            case SafeModeSet(active=True):
                self.safe_mode = record
            case SafeModeSet():
                self.safe_mode, self.safe_mode_end = None, record
            case ConfigApplied():
                self.config_applies += 1

    def _set_participant(self, record: ParticipantSet) -> None:
        name, display_name = record.participant.name, record.participant.display_name
        if name not in self.participants:
            self.naming.append((name, name))
        self.participants[name] = record
        if display_name is None:
            self.display_names.pop(name, None)
        elif display_name != self.display_names.get(name):
            self.display_names[name] = display_name
            self.naming.append((name, display_name))

    def _set_token(self, record: TokenSet) -> None:
        token = record.token
        self.tokens[token.name], self.token_owners[token.name] = record, token.participant
        self.token_hashes[record.token_hash] = token.name
        if token.role in SUBMITTER_ROLES:
            self.submitters.add(token.name)
            if not token.shared_references:
                self.unshared_submitters.add(token.name)

    def _list(self, record: InstrumentSet) -> None:
        instrument, symbol = record.instrument, record.instrument.symbol
        if symbol in self.last_settings:
            self._retire(symbol)
        if record.halted:
            self.revised.add(symbol)
        self.instruments[symbol], self.last_settings[symbol] = record, instrument
        self.delisted.pop(symbol, None)
        self.identifiers |= dict.fromkeys(instrument.identifiers.items(), symbol)

    def _delist(self, record: InstrumentDelisted) -> None:
        self.revised.add(record.symbol)
        del self.instruments[record.symbol]
        self.announced.pop(record.symbol, None)
        self.withdrawn.pop(record.symbol, None)
        self.delisted[record.symbol] = record

    def _set_result(self, record: ResultAnnounced | PaymentDelaySet | ResultWithdrawn) -> None:
        if isinstance(record, PaymentDelaySet):
            self.payment_delays[record.symbol] = record.delay_s
        elif isinstance(record, ResultWithdrawn):
            self.announced.pop(record.symbol, None)
            self.withdrawn[record.symbol] = record
        else:
            self.withdrawn.pop(record.symbol, None)
            self.announced[record.symbol] = record

    def _retire(self, symbol: str) -> None:
        """Mark an instrument as revised, and release its old identifiers unless another instrument has taken them."""
        self.revised.add(symbol)
        for identifier in self.last_settings[symbol].identifiers.items():
            if self.identifiers.get(identifier) == symbol:
                del self.identifiers[identifier]


class PlanBuffer:
    """Buffers the records of a plan until the plan is committed."""

    def __init__(self) -> None:
        self._uncommitted: list[RefdataRecord] = []

    def add(self, record: PlanRecord) -> list[RefdataRecord]:
        """Take the next record of the plan log. If it is a PlanCommitted, return that plan's records, otherwise []."""
        if isinstance(record, NoticesSent):
            return []
        if not isinstance(record, PlanCommitted):
            self._uncommitted.append(record)
            return []
        run, self._uncommitted = self._uncommitted, []
        return run[len(run) - record.records :]
