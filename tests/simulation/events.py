"""Names the events of a run, so that a test can tell whether the seeds reach those that the checkers are about."""

from collections.abc import Iterator

from exchange.records.ledger.operations import Deposit, Withdrawal
from exchange.records.ledger.trades import (
    ConvertPositions,
    Remainder,
    SettleContract,
    TradeBusted,
    TradeCorrected,
    TradeExecuted,
)
from exchange.records.ledger.transactions import FreezeChanged, Status
from exchange.records.partitions import CLEARING
from exchange.records.platform import epochs
from exchange.records.trading import trade_tape as tape
from exchange.records.trading.credit import RevokeBudget
from exchange.records.trading.order_entry import Side
from exchange.records.trading.reference_data import (
    CONFIG,
    InstrumentDelisted,
    PaymentHeld,
    ResultAnnounced,
    ResultWithdrawn,
)
from exchange.records.trading.reject_reasons import REJECT_CATEGORIES, RejectCategory, RejectReason
from tests.simulation.checkers.close_outs import is_close_out
from tests.simulation.checkers.credit_lines import CheckedFill, list_checked_fills
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.checkers.payments import read_fee
from tests.simulation.checkers.results import list_planned
from tests.simulation.checkers.takings import list_before_intervention
from tests.simulation.colluders import COLLUDERS, Colluder
from tests.simulation.hosting import CONTRACT

_NAMED_REJECTS = (
    RejectReason.INSUFFICIENT_CREDIT,
    RejectReason.CREDIT_UNAVAILABLE,
    RejectReason.CREDIT_CHECK_REQUIRED,
    RejectReason.POSITION_LIMIT,
    RejectReason.PRICE_ABOVE_MAXIMUM,
    RejectReason.CONTRACT_CLOSED,
    RejectReason.SAFE_MODE,
)


def name_events(evidence: Evidence) -> Iterator[str]:
    """Yield a name for each event of interest."""
    for partition in evidence.symbol_partitions():
        yield from _name_tape_events(evidence, partition)
        yield from _name_quote_events(evidence, partition)
    yield from _name_checked_fills(evidence)
    yield from _name_ledger_events(evidence)
    yield from _name_results(evidence)
    if any(isinstance(member, Colluder) for member in evidence.members):
        yield from _name_collusion(evidence)


def _name_results(evidence: Evidence) -> Iterator[str]:
    last: object = None
    for record, change in list_planned(evidence):
        match change:
            case PaymentHeld():
                yield "held payment"
            case ResultAnnounced() if isinstance(last, ResultAnnounced):
                yield "postponed payment" if isinstance(last, PaymentHeld) else "replaced result"
            case ResultWithdrawn():
                yield "withdrawn result"
            case InstrumentDelisted() if change.who != CONFIG:
                yield "timed payment"
                if evidence.held_from is not None and evidence.held_from <= record.stream_position:
                    yield "payment after a kill switch"
        if isinstance(change, ResultAnnounced | ResultWithdrawn):
            last = change


def _name_collusion(evidence: Evidence) -> Iterator[str]:
    """Name what the colluders have achieved before the operator's first intervention."""
    for transaction in list_before_intervention(evidence):
        operation = transaction.operation
        if isinstance(operation, TradeExecuted):
            if {entry.account for entry in transaction.entries[:2]} == set(COLLUDERS):
                yield "collusive auction trade" if operation.is_auction else "collusive trade"
        elif isinstance(operation, Withdrawal) and operation.account in COLLUDERS:
            has_waited = transaction.time > evidence.find_input(transaction).sequencing_time
            if has_waited:
                yield f"colluder's withdrawal {'paid' if transaction.status is Status.OK else 'refused'} after a recall"


def _name_tape_events(evidence: Evidence, partition: str) -> Iterator[str]:
    phases: dict[str, str] = {}
    for _, record in evidence.tape(partition):
        match record:
            case tape.InstrumentStateChanged():
                phases[record.symbol] = record.phase.name
            case tape.Trade():
                yield f"AuctionTrade in {phases.get(record.symbol)}" if record.is_auction else "Trade"
                if is_close_out(record.taker):
                    yield f"close-out fill in {'a contract' if record.symbol in evidence.max_prices else 'an asset'}"
                yield from (
                    "fee" if fee > 0 else "rebate" for fee in map(read_fee, (record.maker, record.taker)) if fee
                )
            case tape.OrderTriggered() | tape.OrderExpired() | tape.OrderRestricted() | tape.OrderRetreated():
                yield type(record).__name__
            case tape.TradeAmended() if record.symbol == CONTRACT:
                yield f"amendment {'after' if phases.get(CONTRACT) == 'DELISTED' else 'before'} a settlement"
            case tape.OrderAccepted() if record.cause != record.order_position:
                yield "order accepted after parking"
            case tape.OrderCanceled(reason=tape.CancelReason.INSUFFICIENT_CREDIT):
                yield "cancel for INSUFFICIENT_CREDIT"
            case tape.OrderCanceled(reason=tape.CancelReason.DESCRIPTION_CHANGED):
                yield "cancel for a new description"
            case tape.OrderCanceled(reason=tape.CancelReason.REPLACE_REFUSED):
                yield "cancel for a refused replace"
            case tape.OrderCanceled(reason=tape.CancelReason.SELF_TRADE) if "AUCTION" in phases.get(
                record.attributes.symbol, ""
            ):
                yield "self-trade prevented in an auction"
            case tape.OrderReplaced() if record.attributes.symbol in evidence.max_prices:
                yield "collateralized replace"
            case tape.TermsSet() if record.terms.announced_price is not None:
                yield "announced result"
            case tape.CommandRejected(reject_reason=RejectReason.STALE_ORDER):
                yield "stale close-out"
            case tape.OrderRejected() if record.reject_reason in _NAMED_REJECTS:
                yield f"reject for {record.reject_reason.name}"


def _name_quote_events(evidence: Evidence, partition: str) -> Iterator[str]:
    in_auction: dict[str, bool] = {}
    cause = None
    for _, record in evidence.tape(partition):
        match record:
            case tape.InstrumentStateChanged():
                in_auction[record.symbol] = record.phase.is_auction
            case tape.OrderAccepted() if record.attributes.options and record.attributes.options.post_only:
                if in_auction.get(record.attributes.symbol):
                    yield "post-only order in an auction"
            case tape.ReplaceRejected():
                cause = REJECT_CATEGORIES[record.reject_reason]
            case tape.OrderRestricted() | tape.OrderCanceled(reason=tape.CancelReason.REPLACE_REFUSED):
                if cause is RejectCategory.STATE:
                    yield "order restricted for a state or a limit"


def _name_checked_fills(evidence: Evidence) -> Iterator[str]:
    for fills in list_checked_fills(evidence).values():
        for fill in fills:
            yield "checked fill" if fill.is_covered else "fill of an order that awaits its cancel"
            order = fill.half.attributes
            if order.symbol in evidence.max_prices:
                yield from _name_collateralized_fill(fill)
            elif order.side == Side.BUY and order.price is None:
                yield "checked stop buy" if order.options and order.options.stop_price else "checked market buy"


def _name_collateralized_fill(fill: CheckedFill) -> Iterator[str]:
    order = fill.half.attributes
    yield "collateralized fill in an auction" if fill.trade.is_auction else "collateralized fill on the book"
    if fill.cost < 0:
        yield "fill that releases collateral"
    if order.options and order.options.stop_price:
        yield "collateralized stop"
    elif order.price is None:
        yield "collateralized market order"


def _name_ledger_events(evidence: Evidence) -> Iterator[str]:
    restarts = [record.sequencing_time for record in evidence.stream(CLEARING, epochs.STREAM)]
    settled_at = converted_at = 0
    frozen: set[str] = set()
    for transaction in evidence.transactions:
        operation = transaction.operation
        if isinstance(operation, SettleContract):
            settled_at = transaction.time
        elif isinstance(operation, ConvertPositions) and transaction.entries:
            converted_at = transaction.time
            if operation.asset in evidence.max_prices:
                yield "collateralized payout"
        elif isinstance(operation, Withdrawal) and transaction.status is Status.OK:
            if transaction.time > evidence.find_input(transaction).sequencing_time:
                yield "withdrawal after a recall"
        elif isinstance(operation, Deposit) and transaction.status is Status.OK and operation.account in frozen:
            yield "deposit into a frozen account"
        elif transaction.status in (Status.ACCOUNT_FROZEN, Status.ACCOUNT_OVERDRAWN, Status.CONTRACT_ASSET):
            yield f"reject for {transaction.status.name}"
        elif isinstance(operation, TradeBusted | TradeCorrected) and operation.symbol in evidence.max_prices:
            yield "collateralized amendment"
        if transaction.details.alerts:
            yield f"alert for {type(operation).__name__}"
        for effect in transaction.details.effects:
            if isinstance(effect, Remainder):
                yield "fraction of a minor unit"
            elif isinstance(effect, RevokeBudget):
                yield "revocation for a freeze" if effect.account in frozen else "revocation of lost funds"
            elif isinstance(effect, FreezeChanged):
                frozen ^= {effect.account}
    if any(settled_at < time <= converted_at for time in restarts):
        yield "crash during a settlement"
