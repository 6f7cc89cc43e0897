"""The JSON responses of the ledger API. Amounts are decimal text. Docstrings appear in the OpenAPI document."""

from collections.abc import Container
from datetime import datetime
from typing import Annotated

import msgspec
from msgspec.structs import replace

Fields = dict[str, Annotated[object, msgspec.Meta(extra_json_schema={"description": "Any JSON value."})]]


class Response(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """The base of everything that the server sends. Clients ignore unknown fields, so that fields can be added."""


class Outcome(Response, frozen=True):
    """The result of a submission. `status` is `ok` or the reason for the reject.

    If `duplicate` is true, the reference was used before, and `transaction` and `status` are those of its first use.
    If `provisional` is true, the transaction is not yet durable, and a crash may change the outcome.
    `failed_index` is the rejected operation of a chain, counted from 0.
    """

    transaction: int
    status: str
    provisional: bool = False
    duplicate: bool = False
    message: str | None = None
    failed_index: int | None = None

    def explain(self) -> str:
        """Return the optional fields as text."""
        advice = (
            f"look at transaction {self.transaction} and the account's later history first, "
            "and use a new reference only if the operation is still due"
        )
        notes = (
            self.message,
            self.failed_index is not None and f"at index {self.failed_index} of the chain",
            self.duplicate and "repeated reference, not executed again",
            self.duplicate and self.status != "ok" and not self.provisional and advice,
            self.provisional and "provisional",
        )
        return "; ".join(note for note in notes if note)


class Error(Response, frozen=True):
    """A failed request. `outcome` is present if the ledger recorded a reject, and `code` is then its status."""

    code: str
    message: str
    outcome: Outcome | None = None


class Page[Item](Response, frozen=True):
    """Part of a list. Pass `next` as `cursor` for the following page. Only the last page has a null `next`."""

    items: list[Item]
    next: str | None


class Balance(Response, frozen=True):
    """The balance in one asset. `available` is `total` minus the amounts `held`, `reserved` and `collateral`.

    `reserved` is what the open orders of a credit-checked participant need, as of the last clock tick. Its orders may
    take `available` below zero by `credit_line`. `net_deposits` is the part of `total` that does not come from trading.
    `collateral` is locked for short positions in contracts that have a `max_price`.
    """

    total: str
    held: str
    reserved: str
    available: str
    credit_line: str
    net_deposits: str
    collateral: str = "0"


class Balances(Response, frozen=True):
    """The balances of an account, by asset.

    `overdrawn` has the amounts by which a credit-checked participant is beyond its lines. Until they are paid, it can
    neither trade nor take funds out.
    """

    account: str
    balances: dict[str, Balance]
    frozen: bool = False
    overdrawn: dict[str, str] = {}

    def omit_empty(self, assets: Container[str]) -> Balances:
        """Return a copy without those of `assets` whose total is 0. A position that awaits its payment stays."""
        kept = {asset: it for asset, it in self.balances.items() if asset not in assets or it.total.strip("0.")}
        return replace(self, balances=kept)


class TradeNumber(Response, frozen=True):
    """The two numbers at the end of a trade's ID. They increase within a symbol partition."""

    cause: int
    number: int


class Holding(Response, frozen=True):
    """An account's trades in one base asset, whose net `quantity` has an `average_price` in the asset `quote`.

    `flows` has the sum of their entries by asset, with fees and settlements. Whatever is unknown is null.
    """

    quantity: str
    average_price: str | None
    quote: str | None
    flows: dict[str, str] | None


class Booked(Response, frozen=True):
    """An account's balances, and how far they include the trades of each symbol partition.

    They include every trade up to the one in `last_trades`, and then as many of the account's busts and corrections as
    `amendments` says. A partition without a last trade has had none booked since `since_ns`, in nanoseconds UTC. That
    can be null while the venue starts. `last_transaction` is the account's latest one, or 0.
    """

    balances: Balances
    last_trades: dict[str, TradeNumber]
    amendments: dict[str, int]
    since_ns: int | None
    holdings: dict[str, Holding] = {}
    last_transaction: int | None = None


class OverdrawnAccount(Response, frozen=True):
    """A credit-checked participant that has been beyond a line since the transaction `since`, with the amounts."""

    account: str
    since: int
    overdrawn: dict[str, str]


class Budgets(Response, frozen=True):
    """An account's credit budgets in one asset, by symbol partition. They include what open orders have reserved.

    The venue moves them as orders and withdrawals need them.
    """

    asset: str
    partitions: dict[str, str]


class Asset(Response, frozen=True):
    """An asset and its number of decimal places."""

    asset: str
    scale: int


class Hold(Response, frozen=True):
    """An open hold."""

    hold: str
    source: str
    target: str
    amount: str
    asset: str
    expires_at: datetime | None


class Function(Response, frozen=True):
    """The latest version of a function. `digest` is the SHA-256 of its binary, or null if it was removed."""

    name: str
    version: int
    digest: str | None


class FunctionRun(Response, frozen=True):
    """A binary that ran in a transaction. `code` is the status that it returned, or 0 if it did not return."""

    name: str
    version: int
    digest: str
    code: int


class FunctionValue(Response, frozen=True):
    """An item of a function's key-value state. `key` and `value` are integers as text."""

    account: str | None
    asset: str | None
    key: str
    value: str


class Entry(Response, frozen=True):
    """A change of one balance. `amount` is signed, and `total` and `held` are the resulting balance.

    `fee` is true if the entry is a trade fee.
    """

    account: str
    asset: str
    amount: str
    total: str
    held: str
    fee: bool = False


class Alert(Response, frozen=True):
    """A problem with a transaction, such as an overdraft."""

    reason: str
    account: str | None
    asset: str | None
    message: str


class Transaction(Response, frozen=True):
    """A committed transaction. `operation` and each of `effects` have a `type` and the fields of that type.

    Only the submitter and admin tokens see `reference`, and the tokens with `shared_references` if `shared_reference`
    is true. `first_transaction` is the first use of a repeated reference.
    `reverses` has the transactions that this one has reversed, and `reversed_by` is the one that has reversed it.
    """

    id: int
    time: datetime
    status: str
    operation: Fields
    entries: list[Entry]
    alerts: list[Alert] = []
    effects: list[Fields] = []
    functions: list[FunctionRun] = []
    submitter: str | None = None
    reference: str | None = None
    message: str | None = None
    failed_index: int | None = None
    first_transaction: int | None = None
    memo: str | None = None
    reverses: tuple[int, ...] = ()
    reversed_by: int | None = None
    shared_reference: bool = False


class Status(Response, frozen=True):
    """The ids of the latest computed, committed and readable transactions, and the number of alerts by reason."""

    compute_index: int
    commit_index: int
    snapshot_index: int
    alerts: dict[str, int]
