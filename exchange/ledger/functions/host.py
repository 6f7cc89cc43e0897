"""The host functions that a WebAssembly module can import, and the errors with which a call can fail.

Only integers pass between the host and the module: the host never reads or writes the module's memory.

The limits in this file determine whether a call succeeds, so changing one needs a new transactor version
(docs/reference/limits.md).
"""

from collections.abc import Sequence
from enum import Enum, auto
from typing import NamedTuple, Protocol

FUEL = 100_000
MAX_HOST_CALLS = 128
MAX_WRITES = 32
"""The maximum number of state keys that one call may write.

A trade's transaction includes the writes of the fee function. This limit keeps that transaction within
MAX_TRANSACTION_BYTES, even with the longest names.
"""

StateKey = tuple[str, str, str, int]
"""The key of a value in a function's state: (function, account, asset, key). The account and the asset may be empty."""

_SIGN_BIT = 1 << 63
_LOW_BITS = (1 << 64) - 1
_NONE = -1
_INSTRUMENT = "#"
"""The prefix of a symbol in a StateKey. It keeps an instrument's state apart from that of an asset of the same name."""

IMPORT_MODULE = "ledger"


class BuildFault(Enum):
    """A fault in how a module was built. The author may be able to fix it with other compiler flags."""

    TOO_LARGE = auto()
    TOO_MUCH_CODE = auto()
    TOO_MUCH_MEMORY = auto()
    USES_RUNTIME = auto()
    """The module has function pointers or grows its memory, typically because it uses a standard library."""
    NO_ENTRY_POINT = auto()
    WRONG_IMPORT_MODULE = auto()
    UNKNOWN_IMPORT = auto()
    DISABLED_FEATURE = auto()


class InvalidFunctionError(ValueError):
    """A module cannot be registered. The message gives the reason and the remedy."""

    def __init__(self, message: str, build_fault: BuildFault | None = None) -> None:
        super().__init__(message)
        self.build_fault = build_fault


class TrapError(Exception):
    """A call was aborted.

    The message is stored in the transaction, so it must be deterministic. It therefore never includes wasmtime's own
    text.
    """


class OutOfFuelError(Exception):
    """A call used all its fuel."""


class LedgerReader(Protocol):
    """The ledger as a call sees it, including earlier operations of the same transaction."""

    def available(self, account: str, asset: str) -> int:
        """Return the total minus the amount held, in minor units."""

    def value(self, key: StateKey) -> int:
        """Return a value of the key-value state, or 0 if there is none."""


class HostCall:
    """The environment of one call. It buffers all changes, so a failed call has nothing to undo.

    `changes` holds the net amount per (account, asset), and `writes` the last value per key. Both are in order of first
    use.

    The public methods are the functions that a module can import. They take indexes into `accounts` and `assets`, and
    raise TrapError.

    When the call computes a trade's fee, `symbol` is the traded instrument. The module addresses the instrument like an
    extra asset, with the index `len(assets)`. With that index, the module can read the instrument's name and keep state
    for the instrument, but cannot access a balance.
    """

    __slots__ = ("_accounts", "_assets", "_function", "_ledger", "_scopes", "changes", "writes")

    def __init__(
        self, function: str, accounts: Sequence[str], assets: Sequence[str], ledger: LedgerReader, symbol: str = ""
    ) -> None:
        self._function = function
        self._accounts = accounts
        self._assets = assets
        self._scopes = (*assets, _INSTRUMENT + symbol) if symbol else assets
        self._ledger = ledger
        self.changes: dict[tuple[str, str], int] = {}
        self.writes: dict[StateKey, int] = {}

    def credit(self, account: int, asset: int, amount: int) -> None:
        self._add(account, asset, amount, 1)

    def debit(self, account: int, asset: int, amount: int) -> None:
        self._add(account, asset, amount, -1)

    def get_balance(self, account: int, asset: int) -> int:
        return narrow("balance", self._read_balance(account, asset), "get_balance_128")

    def get_state(self, account: int, asset: int, key: int) -> int:
        return narrow("state value", self._read_state(account, asset, key), "get_state_128")

    def set_state(self, account: int, asset: int, key: int, value: int) -> None:
        self.writes[self._resolve_key(account, asset, key)] = value
        if len(self.writes) > MAX_WRITES:
            raise TrapError(f"more than {MAX_WRITES} keys written")

    def get_account_name(self, account: int, word: int) -> int:
        return _read_word(_select("account", self._accounts, account), word)

    def get_asset_name(self, asset: int, word: int) -> int:
        return _read_word(_select("asset", self._scopes, asset).removeprefix(_INSTRUMENT), word)

    def credit_128(self, account: int, asset: int, low: int, high: int) -> None:
        self.credit(account, asset, _join(low, high))

    def debit_128(self, account: int, asset: int, low: int, high: int) -> None:
        self.debit(account, asset, _join(low, high))

    def get_balance_128(self, account: int, asset: int, half: int) -> int:
        low, high = split(self._read_balance(account, asset))
        return high if half else low

    def get_state_128(self, account: int, asset: int, key: int, half: int) -> int:
        low, high = split(self._read_state(account, asset, key))
        return high if half else low

    def set_state_128(self, account: int, asset: int, key: int, low: int, high: int) -> None:
        self.set_state(account, asset, key, _join(low, high))

    def _add(self, account: int, asset: int, amount: int, sign: int) -> None:
        if amount < 0:
            raise TrapError(f"amount {amount} is negative")
        names = _select("account", self._accounts, account), _select("asset", self._assets, asset)
        self.changes[names] = self.changes.get(names, 0) + sign * amount

    def _read_balance(self, account: int, asset: int) -> int:
        names = _select("account", self._accounts, account), _select("asset", self._assets, asset)
        return self._ledger.available(*names) + self.changes.get(names, 0)

    def _read_state(self, account: int, asset: int, key: int) -> int:
        state_key = self._resolve_key(account, asset, key)
        return self.writes.get(state_key, self._ledger.value(state_key))

    def _resolve_key(self, account: int, asset: int, key: int) -> StateKey:
        return (
            self._function,
            "" if account == _NONE else _select("account", self._accounts, account),
            "" if asset == _NONE else _select("asset", self._scopes, asset),
            key,
        )


class Signature(NamedTuple):
    """The type of a WebAssembly function, as space-separated value types."""

    parameters: str
    result: str = ""

    def __str__(self) -> str:
        return f"(param {self.parameters})" + (f" (result {self.result})" if self.result else "")


IMPORTS = {
    "credit": Signature("i32 i32 i64"),
    "debit": Signature("i32 i32 i64"),
    "get_balance": Signature("i32 i32", "i64"),
    "get_state": Signature("i32 i32 i64", "i64"),
    "set_state": Signature("i32 i32 i64 i64"),
    "get_account_name": Signature("i32 i32", "i64"),
    "get_asset_name": Signature("i32 i32", "i64"),
    "credit_128": Signature("i32 i32 i64 i64"),
    "debit_128": Signature("i32 i32 i64 i64"),
    "get_balance_128": Signature("i32 i32 i32", "i64"),
    "get_state_128": Signature("i32 i32 i64 i32", "i64"),
    "set_state_128": Signature("i32 i32 i64 i64 i64"),
}
"""The methods of HostCall that a module may import."""


def narrow(field: str, value: int, remedy: str) -> int:
    """Return `value` if it fits an i64. Otherwise raise TrapError, because truncation would corrupt an amount."""
    if not -_SIGN_BIT <= value < _SIGN_BIT:
        raise TrapError(f"{field} {value} exceeds 64 bits; use {remedy}")
    return value


def split(value: int) -> tuple[int, int]:
    """Return the low and high 64 bits of a two's complement value, each as a signed integer.

    Raises TrapError if the value does not fit in 128 bits.
    """
    high = value >> 64
    if not -_SIGN_BIT <= high < _SIGN_BIT:
        raise TrapError(f"value {value} exceeds 128 bits")
    return ((value + _SIGN_BIT) & _LOW_BITS) - _SIGN_BIT, high


def _join(low: int, high: int) -> int:
    return (high << 64) | (low & _LOW_BITS)


def _read_word(name: str, word: int) -> int:
    """Return the 8 bytes of a name that start at byte `8 * word`, padded with zeros, as a little-endian i64."""
    if word < 0:
        raise TrapError(f"word index {word} is negative")
    return int.from_bytes(name.encode()[8 * word : 8 * word + 8].ljust(8, b"\0"), "little", signed=True)


def _select(field: str, names: Sequence[str], index: int) -> str:
    if not 0 <= index < len(names):
        raise TrapError(f"{field} index {index} is out of range; the call passed {len(names)}")
    return names[index]
