"""Records of a symbol partition's `operator` and `emergency/WRITER` streams: commands for a running market.

Each command names the operator (`who`) and the reason (`why`). Its timestamp is the record's sequencing time. The
matcher writes the outcome to the tape.
"""

from collections.abc import Callable
from enum import IntEnum
from typing import Annotated

import msgspec

from exchange.records.codec import Payload, try_decode
from exchange.records.kinds import Kind
from exchange.records.platform.epochs import RecordsLost
from exchange.records.trading.order_entry import Side
from exchange.records.trading.phases import TradingPhase
from exchange.runtime.times import UtcNs

STREAM = "operator"
EMERGENCY_STREAMS = "emergency/"
"""The name prefix of the streams for kill switches and halts.

Each writer has its own stream, so that an urgent command never waits for another writer.
"""
NEWS_STREAM = f"{EMERGENCY_STREAMS}operator/news"
"""The stream of the operator's news. Despite its prefix, it holds no commands.

It has the prefix `emergency/` for compatibility. A NATS server that was configured by release 1.0 lets the operator
create streams only under that prefix.
"""
PENDING_STREAM = f"{EMERGENCY_STREAMS}pending"
"""The stream of the commands that were given during an outage.

The sequencer writes them when it is running again. A record's event time is the time at which the command was given.
"""

DECIMAL_PATTERN = r"\A[0-9]{1,40}(\.[0-9]{1,40})?\Z"
_DecimalText = Annotated[str, msgspec.Meta(pattern=DECIMAL_PATTERN)]


class InstrumentHalted(Payload, frozen=True, tag=Kind.INSTRUMENT_HALTED.value):
    """Halts an instrument until it is resumed. No order may enter its book, but members can still cancel their orders.

    From the rules of release 1.1 on, market data publishes `why` as the reason for the halt.
    """

    symbol: str
    who: str
    why: str


class InstrumentResumed(Payload, frozen=True, tag=Kind.INSTRUMENT_RESUMED.value):
    """Resumes trading in a halted instrument."""

    symbol: str
    who: str
    why: str


OPERATOR_PHASES = (
    TradingPhase.CLOSED,
    TradingPhase.OPENING_AUCTION,
    TradingPhase.CONTINUOUS,
    TradingPhase.REOPENING_AUCTION,
    TradingPhase.CLOSING_AUCTION,
)
"""The phases that a PhaseSet may name."""

MAX_AUCTION_S = 86_400
"""The longest auction that a PhaseSet may start, in seconds."""


class PhaseSet(Payload, frozen=True, tag=Kind.PHASE_SET.value):
    """Sets the phase of the instrument `symbol`, even if that instrument is halted.

    If `symbol` is None, the command applies to all instruments that are not halted, delisted or ended. `duration_s` is
    the time limit of an auction, in seconds. 0 means no time limit.
    """

    symbol: str | None
    phase: TradingPhase
    duration_s: Annotated[int, msgspec.Meta(ge=0, le=MAX_AUCTION_S)]
    who: str
    why: str

    def __post_init__(self) -> None:
        if self.phase not in OPERATOR_PHASES or (self.duration_s and not self.phase.is_auction):
            raise ValueError("the operator cannot set this phase, or it cannot have a duration")


class CancelOnBehalf(Payload, frozen=True, tag=Kind.CANCEL_ON_BEHALF.value):
    """Cancels the order at `order_position` on behalf of its member."""

    order_position: int
    who: str
    why: str


class AmendTrade(Payload, frozen=True, tag=Kind.AMEND_TRADE.value):
    """Busts or corrects the trade `<partition>-<trade_cause>-T<trade_number>`. A quantity of 0 is a bust.

    `price` and `quantity` are decimal text, because only the matcher knows the trade's tick size and lot size. None
    leaves the trade's price or quantity unchanged.
    """

    trade_cause: int
    trade_number: int
    price: _DecimalText | None
    quantity: _DecimalText | None
    who: str
    why: str


class SessionReset(Payload, frozen=True, tag=Kind.SESSION_RESET.value):
    """Instructs the gateway to reset both sequence numbers to 1. Written to the session's home partition."""

    session: str
    who: str
    why: str


class KillScope(IntEnum):
    """What a kill switch covers. Values are persisted and never change meaning."""

    SESSION = 1
    PARTICIPANT = 2
    VENUE = 3


class KillSwitchSet(Payload, frozen=True, tag=Kind.KILL_SWITCH_SET.value):
    """Activates or lifts a kill switch. Written to every symbol partition.

    `name` is the session or the participant that the switch covers. It is empty if `scope` is VENUE. Activation cancels
    the orders in scope. New orders and replaces are rejected until the switch is lifted.
    """

    scope: KillScope
    name: str
    active: bool
    who: str
    why: str

    @property
    def target(self) -> str:
        """The scope and the name as text: `session ACME-1`, `participant ACME` or `the venue`."""
        return "the venue" if self.scope is KillScope.VENUE else f"{self.scope.name.lower()} {self.name}"

    def covers(self, participant: str, session: str) -> bool:
        """Return whether a participant's session is in scope."""
        if self.scope is KillScope.VENUE:
            return True
        return self.name == (session if self.scope is KillScope.SESSION else participant)


class SuspendBudgets(Payload, frozen=True, tag=Kind.SUSPEND_BUDGETS.value):
    """Cancels a participant's orders and rejects new ones, because a record about its credit is being quarantined.

    This command also turns on the participant's credit check, in case the quarantined record was meant to do that.
    Written to every symbol partition.
    """

    participant: str
    who: str
    why: str


class ResetBudgets(Payload, frozen=True, tag=Kind.RESET_BUDGETS.value):
    """Discards a participant's budgets, and ends their suspension. Written to every symbol partition.

    If the participant is credit-checked, its open orders are canceled first.
    """

    participant: str
    who: str
    why: str


class CloseOut(Payload, frozen=True, tag=Kind.CLOSE_OUT.value):
    """Enters an IOC limit order that reduces the position of an overdrawn participant. Needs the rules of release 1.2.

    The operator service bases the order on the participant's balances, which it read at the time `read_at`. Those
    balances include this partition's trades below the position `read_end`. `cash` is the most that a buy may spend.
    `session` is the FIX session that gets the order's reports, and `account` is the Account(1) in those reports.
    """

    participant: str
    session: str
    symbol: str
    side: Side
    price: _DecimalText
    quantity: _DecimalText
    cash: _DecimalText
    read_end: int
    read_at: UtcNs
    who: str
    why: str
    account: str | None = None


EmergencyCommand = KillSwitchSet | InstrumentHalted
OperatorCommand = (
    AmendTrade
    | RecordsLost
    | InstrumentHalted
    | InstrumentResumed
    | PhaseSet
    | CancelOnBehalf
    | SessionReset
    | KillSwitchSet
    | SuspendBudgets
    | ResetBudgets
    | CloseOut
)
_decode: Callable[[bytes], OperatorCommand] = msgspec.msgpack.Decoder(OperatorCommand).decode


def emergency_stream(writer: str) -> str:
    """Return the name of a process's emergency stream."""
    return f"{EMERGENCY_STREAMS}{writer}"


def is_command_stream(stream: str) -> bool:
    """Return whether a stream of a symbol partition holds operator commands."""
    return stream == STREAM or (stream.startswith(EMERGENCY_STREAMS) and stream != NEWS_STREAM)


def decode_operator_command(payload: bytes) -> OperatorCommand | None:
    """Decode an operator command. Return None if the payload is malformed."""
    return try_decode(_decode, payload)
