"""The JSON of the operator API (docs/venue/operator-api.md). Docstrings appear in the OpenAPI document."""

from datetime import datetime
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple

from msgspec import UNSET, Meta, Struct, UnsetType, field

from exchange.records.trading.entities import (
    MAX_SETTLEMENT_DELAY_S,
    Account,
    Asset,
    Calendar,
    DecimalText,
    Instrument,
    InstrumentDefaults,
    Participant,
    Session,
    Token,
)
from exchange.records.trading.operator_commands import MAX_AUCTION_S
from exchange.runtime.times import UtcNs
from ordinal.api.schemas import Request, matching

PREFIX = "/api/v1/admin"
RANKING_PATH = "/api/v1/operator/ranking"
VALUATION_PATH = "/api/v1/operator/valuation"
KEY_HEADER = "Idempotency-Key"
CREATE_HEADER = "If-None-Match"
MAX_PAGE_RECORDS = 10_000
MAX_WAIT_S = 60

Keys = dict[str, Any]
"""The keys of a config table. The service validates them, and reports all that are wrong."""
Phase = Literal["closed", "opening_auction", "continuous", "reopening_auction", "closing_auction"]


class AdminCall(NamedTuple):
    """A request. `path` is that of its route, and `parameters` has the values of the path and the query.

    The server sets `creates_only` for the header `If-None-Match: *`. AdminClient sends `only_new` instead.
    """

    method: str
    path: str
    parameters: dict[str, str]
    body: bytes = b""
    idempotency_key: str = ""
    creates_only: bool = False


class Command(Request, frozen=True, kw_only=True):
    """A command. `why` is recorded with it."""

    why: str = ""


class Halt(Command, frozen=True, kw_only=True):
    """A halt. `why` is public. `by` is a name that is recorded after the author's, and is not public."""

    by: str | None = None


class RemoveSession(Command, frozen=True, kw_only=True):
    """The removal of a FIX session. That of a drop copy needs `confirm`."""

    confirm: bool = False


AlsoRevoke = Literal["none", "staff", "all"]
"""Which descendants of a token go with it: none, those without a participant, or member tokens too."""


class RevokeToken(Command, frozen=True, kw_only=True):
    """The revocation of a token. It needs `also_revoke` if staff tokens descend from it."""

    also_revoke: AlsoRevoke | None = None


class SetPhase(Command, frozen=True, kw_only=True):
    """The phase for `symbols`, or for all that are not halted. An auction ends after `duration_s`, unless that is 0."""

    phase: Phase
    symbols: Annotated[tuple[str, ...], Meta(max_length=10_000)] = ()
    duration_s: Annotated[int, Meta(ge=0, le=MAX_AUCTION_S)] = 0


class MoveFunds(Command, frozen=True, kw_only=True):
    """A command that moves members' funds.

    It needs `allow_overdraft` if it would take a credit-checked member beyond a line, or if the ledger is not current.
    Only an administrator may give that.
    """

    allow_overdraft: bool = False


class CorrectTrade(MoveFunds, frozen=True, kw_only=True):
    """A trade's new price, lower quantity or both, as decimal text. A price far from the trade's needs `confirm`."""

    price: str | None = None
    quantity: str | None = None
    confirm: bool = False


class CloseOutOrder(Command, frozen=True, kw_only=True):
    """An IOC order for an overdrawn member. `price` is its limit, and the side follows from the position.

    `quantity` is at most the position. The default is that, up to `largest_order`. Both are decimal text.
    """

    symbol: str
    price: str
    quantity: str | None = None


class Settle(MoveFunds, frozen=True, kw_only=True):
    """The final price of a contract, as decimal text. It may be 0, and need not be a multiple of the tick size.

    `again` publishes an earlier settlement again, after its record was quarantined. Nothing is booked twice.
    With `after_s` above 0, the price is announced now and paid that many seconds later. Otherwise the contract's
    `min_settlement_delay_s` applies. Without that too, the price is paid at once, which may need `confirm`.
    """

    price: DecimalText
    again: bool = False
    after_s: Annotated[int, Meta(ge=0, le=MAX_SETTLEMENT_DELAY_S)] = 0
    confirm: bool = False


NEWS_HEADLINE_CHARACTERS = 200
NEWS_CHARACTERS = 2_000
NEWS_RECIPIENTS = 1_000


class PublishNews(Request, frozen=True, kw_only=True):
    """A news item in plain text. Without `participants` it is for all, and anyone can read it without a token."""

    headline: Annotated[
        str, Meta(max_length=NEWS_HEADLINE_CHARACTERS), matching(r"(?=.*\S)[^\x00-\x1f\x7f-\x9f]+", "One line.")
    ]
    text: Annotated[str, Meta(max_length=NEWS_CHARACTERS), matching(r"[^\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]*")] = ""
    participants: Annotated[tuple[str, ...], Meta(min_length=1, max_length=NEWS_RECIPIENTS)] | None = None


class SetPassword(Command, frozen=True, kw_only=True):
    """A session's new password."""

    password: str


class SetLeaderboard(Command, frozen=True, kw_only=True):
    """Whether the public leaderboard shows `participants`, or all current participants if there are none."""

    public: bool
    participants: Annotated[tuple[str, ...], Meta(max_length=10_000)] = ()


class AddMemberTokens(Command, frozen=True, kw_only=True):
    """The participants that need a trader's token, or all current participants if there are none."""

    participants: Annotated[tuple[str, ...], Meta(max_length=10_000)] = ()


DEFAULT_MAX_JOINED = 200
MAX_JOINED = 10_000


class OpenJoining(Command, frozen=True, kw_only=True):
    """The terms of joining. `participant` has the keys that each new participant gets, except for its names.

    `credit_check` is true by default, if the venue has a ledger. Without `code`, the venue keeps the one that is in
    use, or chooses one. `max_participants` includes those who have joined earlier and still have a `display_name`.
    While joining is open, loosening a risk control by omitting its key needs `confirm`.
    """

    participant: Keys = field(default_factory=dict)
    code: Annotated[str, Meta(max_length=128)] | None = None
    max_participants: Annotated[int, Meta(ge=1, le=MAX_JOINED)] = DEFAULT_MAX_JOINED
    confirm: bool = False


class Quarantine(Command, frozen=True, kw_only=True):
    """The record that a kind of decoder must skip."""

    partition: str
    position: Annotated[int, Meta(ge=0, le=2**53)]
    decoder: str = "matcher"


class Activate(Command, frozen=True, kw_only=True):
    """The decoder to switch, and the version that is installed.

    `lost_node` names a node of a cluster whose host is off. Its replicas are not waited for.
    """

    decoder: str
    partition: str
    version: str
    lost_node: str | None = None


class AcceptDamage(Command, frozen=True, kw_only=True):
    """The damaged segment, as health names it."""

    file: Annotated[str, matching(r"[^\x00]{1,4096}")]


class Apply(Command, frozen=True, kw_only=True):
    """Entities to add or change at once, as the tables of a config file. Others stay, unless `prune` is set.

    `password_hashes` is as `[passwords]` in the credentials file, and a session's table may have a `password` instead.
    One that its session has had before is ignored.

    A table replaces all settings of its entity. With `merge`, it is a JSON merge patch, and the keys that it lacks
    stay. `confirm` allows loosening a risk control, whether by a value, an omitted key or a null. It also allows
    dropping a credit line that is in use in that way, and `allow_overdraft` allows only that.

    With `only_new`, nothing is applied if a name is taken, or if anything that exists would change.
    """

    instrument: list[Keys] = field(default_factory=list)
    participant: list[Keys] = field(default_factory=list)
    account: list[Keys] = field(default_factory=list)
    session: list[Keys] = field(default_factory=list)
    asset: list[Keys] = field(default_factory=list)
    calendar: Keys | None = None
    instrument_defaults: Keys | UnsetType = UNSET
    password_hashes: dict[str, str] = field(default_factory=dict)
    dry_run: bool = False
    prune: bool = False
    merge: bool = False
    confirm: bool = False
    allow_overdraft: bool = False
    only_new: bool = False


class ApplyConfig(Apply, frozen=True, kw_only=True):
    """The venue's whole config and its credentials file, of which only the edits are applied.

    `tokens` is as `[tokens]` in the credentials file. Without it, no token or password counts as deleted.

    `is_copy` says that these are not the files from which the serving node starts, which is assumed for a request with
    a token. A deletion from a copy needs `confirm`. A copy that lacks a participant, an account or an asset of the
    node's config is taken for a file with only some entities, which removes nothing.
    """

    tokens: dict[str, Keys] | None = None
    is_copy: bool = False


class Result(Struct, frozen=True):
    """A completed command. `message` is for people. `changes` has a line for each entity or setting that it changed."""

    message: str
    changes: list[str] = field(default_factory=list)


class TokenResult(Result, frozen=True):
    """`secret` is the bearer token, if this request has created it. It is not stored, and never shown again.

    `warning` is set if the token can move funds, and it or another such token has ledger references of its own.
    """

    secret: str | None = None
    warning: str | None = None


class NewsResult(Result, frozen=True):
    """`id` is the item's, as its recipients see it."""

    id: str = ""


class MemberTokens(Result, frozen=True):
    """`secrets` has the bearer tokens that this request has created, by participant. They are never shown again."""

    secrets: dict[str, str] = field(default_factory=dict)


class JoiningResult(Result, frozen=True):
    """`code` is the join code. It is null if the response is that of an earlier request with the same key."""

    code: str | None = None


class Joining(Struct, frozen=True):
    """Whether joining is open, and how many places are taken. The terms are null while it is closed."""

    is_open: bool
    joined: int
    max_participants: int | None = None
    code: str | None = None
    participant: Keys | None = None


class VenueEntities(Struct, frozen=True, omit_defaults=True):
    """The venue's entities as the tables of a config file, without the keys that have their defaults."""

    instrument: tuple[Instrument, ...]
    participant: tuple[Participant, ...]
    account: tuple[Account, ...]
    session: tuple[Session, ...]
    asset: tuple[Asset, ...]
    calendar: Calendar
    instrument_defaults: InstrumentDefaults | None = None


class InstrumentEntry(Instrument, frozen=True, kw_only=True, omit_defaults=False):
    """A listed instrument."""


class ParticipantEntry(Participant, frozen=True, kw_only=True, omit_defaults=False):
    """A participant."""


class SessionSettings(Session, frozen=True, kw_only=True, omit_defaults=False):
    """The settings of a FIX session, without its password."""


class SessionEntry(Session, frozen=True, kw_only=True, omit_defaults=False):
    """A FIX session. `next_in` and `next_out` are the MsgSeqNums that its journal has stored."""

    disabled: bool
    next_in: int
    next_out: int


class TokenEntry(Token, frozen=True, kw_only=True):
    """A token, with the author and the time of its creation and, if it has been changed since, of the latest change."""

    created_by: str = ""
    created_at: str = ""
    changed_by: str = ""
    changed_at: str = ""


class OpenOrder(Struct, frozen=True):
    """An order that can still trade. `price` is null without a limit."""

    order_id: str
    participant: str
    session: str
    cl_ord_id: str
    symbol: str
    side: str
    price: str | None
    quantity: str
    open_quantity: str


class ClearedTrade(Struct, frozen=True):
    """A trade with the participants of both sides. A later entry with the same `trade_id` corrects or busts it.

    A correction has the new terms, and a bust has the last ones. `time` is that of the trade.
    """

    kind: Literal["trade", "correction", "bust"]
    trade_id: str
    time: datetime
    symbol: str
    price: Decimal
    quantity: Decimal
    buyer: str
    seller: str


class ClearedTrades(Struct, frozen=True):
    """Trades, oldest first. Pass `next` as `cursor` for later ones, which exist already unless the page `is_last`.

    `settled` has the final price of each contract whose settlement is in this page. That follows all of its trades.
    """

    trades: list[ClearedTrade]
    settled: dict[str, Decimal]
    next: int
    is_last: bool


class LostRange(Struct, frozen=True):
    """Positions that a partition has skipped after a loss. It is intact below `first`, and continues at `end`."""

    first: int
    end: int


class PartitionEntry(Struct, frozen=True):
    """A partition that can be read. A consumer that wants only new records starts at `end`."""

    name: str
    end: int
    streams: list[str]
    lost: list[LostRange]


class ProjectionDescription(Struct, frozen=True):
    """A projection of the partition `source`, which is read as `stream` of `partition`.

    `problem` says why it has ended or is not being written, and is otherwise empty.
    """

    name: str
    partition: str
    stream: str
    source: str
    filter: dict[str, str]
    problem: str


class Streams(Struct, frozen=True):
    """What a consumer can read."""

    partitions: list[PartitionEntry]
    projections: list[ProjectionDescription]


class RecordPage(Struct, frozen=True, omit_defaults=True):
    """Durable records in position order. For the following ones, pass `next` as `from`, and `last_time` unless null.

    `end` is the partition's durable end. While `next` is below it, more records may exist, even if the page is empty.
    """

    records: list[dict[str, Any]]
    next: int
    end: int
    last_time: UtcNs | None
    lines: list[str] = []


CommandOutcome = Literal["accepted", "rejected", "waiting", "unknown"]


class PastCommand(Struct, frozen=True):
    """A recorded command. `details` has the fields of its record.

    `outcome` is `waiting` until a matcher has answered, and `unknown` once retention has removed the answer.
    """

    time: str
    partition: str
    position: int
    kind: str
    who: str
    why: str
    details: Keys
    outcome: CommandOutcome = "unknown"
    reject_reason: str = ""


class InstrumentList(Struct, frozen=True):
    """The listed instruments, and the symbols that were delisted. `total` counts the matches on all pages."""

    instruments: list[InstrumentEntry]
    delisted: list[str]
    total: int


class Participants(Struct, frozen=True):
    """The participants. `total` counts the matches on all pages."""

    participants: list[ParticipantEntry]
    total: int


class Sessions(Struct, frozen=True):
    """The FIX sessions. `total` counts the matches on all pages."""

    sessions: list[SessionEntry]
    total: int


class Tokens(Struct, frozen=True):
    """The tokens that are not revoked. `shared_references` has the names of those that have this key."""

    tokens: list[TokenEntry]
    shared_references: list[str] = field(default_factory=list)


class OpenOrders(Struct, frozen=True):
    """The first open orders, by instrument. `total` counts all that match."""

    orders: list[OpenOrder]
    total: int


class PastCommands(Struct, frozen=True):
    """The latest commands, newest first. `has_more` is set if there are older ones."""

    commands: list[PastCommand]
    has_more: bool = False


class PastNewsItem(Struct, frozen=True):
    """A news item and its author. `participants` is null if it was for all."""

    id: str
    time: str
    who: str
    headline: str
    text: str
    participants: tuple[str, ...] | None


class PastNews(Struct, frozen=True):
    """The latest news items, newest first."""

    news: list[PastNewsItem]


class Position(Struct, frozen=True):
    """A member's balance of one asset. `price` and `value` are in the valuation's currency, or null without a price.

    `collateral` is the part of `quantity` that is locked for short positions. It counts towards equity. `available` is
    the part that is free, as in the ledger's balance.

    `average_price`, in the asset `quote`, is that of the net traded quantity: `quantity` minus `net_deposits`. `pnl` is
    the gain from all trades in the asset, after fees, in the valuation's currency. `unrealized_pnl` is the part that
    the open position has gained since its average price, and `realized_pnl` is the rest. Each is null if unknown.
    """

    asset: str
    quantity: str
    net_deposits: str
    price: str | None
    value: str | None
    collateral: str = "0"
    available: str | None = None
    average_price: str | None = None
    quote: str | None = None
    unrealized_pnl: str | None = None
    realized_pnl: str | None = None
    pnl: str | None = None


class Valuation(Struct, frozen=True, omit_defaults=True):
    """A member's positions, cash included, at the current marks. `pnl` is `equity` minus `net_deposits`.

    `overdrawn` has the amounts by which it is beyond its credit lines, if that blocks it. `closed_positions` are the
    assets that it has traded and no longer has, with their PnL. `omitted` counts those of them that the parameter
    `settled` has left out. The totals still include these.
    """

    participant: str
    currency: str
    equity: str
    net_deposits: str
    pnl: str
    positions: list[Position]
    overdrawn: dict[str, str] = {}
    closed_positions: list[Position] = []
    omitted: int = 0


class Standing(Struct, frozen=True, omit_defaults=True):
    """A member's rank and totals. These leave out its positions without a price, which `unpriced` counts."""

    rank: int
    participant: str
    equity: str
    net_deposits: str
    pnl: str
    unpriced: int
    display_name: str | None = None


class Ranking(Struct, frozen=True):
    """A page of the members by PnL, in `currency`. `total` counts all that match."""

    members: list[Standing]
    total: int
    currency: str


class PublicStanding(Struct, frozen=True, omit_defaults=True):
    """A member's rank among those on the leaderboard."""

    rank: int
    participant: str
    pnl: str
    display_name: str | None = None


class Leaderboard(Struct, frozen=True):
    """A page of the public members by PnL. `total` counts all that match. `currency` is null if none is public."""

    members: list[PublicStanding]
    total: int
    currency: str | None
