"""Generates the refused replaces and mistyped prices that the rules of releases 1.4 to 2.1 treat differently."""

import random
from collections.abc import Callable

from exchange.records.amounts import pack_amount, to_exact
from exchange.records.codec import Payload, encode
from exchange.records.positions import Record
from exchange.records.trading.moved_orders import LastPriceMoved
from exchange.records.trading.operator_commands import InstrumentHalted
from exchange.records.trading.order_entry import (
    OrderOptions,
    OrderType,
)
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import InstrumentDelisted
from exchange.records.trading.rules import Rules
from exchange.runtime.times import DAY_NS
from tests.kit.records import (
    UNITS,
    cancel_order,
    grant_budget,
    instrument_set,
    new_order,
    participant_set,
    phase_set,
    poss_dup_request,
    replace_order,
    rules_set,
)
from tests.kit.symbol_partition import BUY, SELL
from tests.laws.partitions import SequencedPartition

_Script = Callable[[SequencedPartition, str, str, int], None]
"""Writes the records of one member, given its name, its symbol and the lots of its orders."""


def price_program(seed: int, length: int) -> list[Record]:
    """Return a symbol partition in which members make the same mistakes, half of them before an upgrade."""
    return _repeat_across_upgrade(_make_mistakes, Rules.RELEASE_1_4, Rules.RELEASE_1_5, seed, length)


def retreat_program(seed: int, length: int) -> list[Record]:
    """Return a symbol partition in which quotes retreat in a fast market, half of them before an upgrade to 2.0."""
    return _repeat_across_upgrade(_retreat, Rules.RELEASE_1_5, Rules.RELEASE_2_0, seed, length)


def defaults_program(seed: int, length: int) -> list[Record]:
    """Return a symbol partition with the cases that release 2.1 corrects, half of them before an upgrade to it."""
    return _repeat_across_upgrade(_rely_on_defaults, Rules.RELEASE_2_0, Rules.RELEASE_2_1, seed, length)


def _repeat_across_upgrade(script: _Script, old: Rules, new: Rules, seed: int, length: int) -> list[Record]:
    """Let each member follow the script in an instrument of its own, and upgrade after half of the members."""
    choice, partition = random.Random(seed), SequencedPartition(old)
    members = max(2, length // 20)
    for number in range(members):
        if number == members // 2:
            partition.put("refdata", encode(rules_set(new)))
        script(partition, f"M{number}", f"S{number}", choice.randrange(20, 50))
    return partition.records


def _make_mistakes(partition: SequencedPartition, member: str, symbol: str, lots: int) -> None:
    orders = f"orders/{member}/{member}-1"

    def put(stream: str, record: Payload) -> None:
        partition.put(stream, encode(record))

    def list_at(reference: int) -> None:
        keys = {"price_band_bps": 500, "reference_ticks": reference, "volatility_auction_s": 3_600}
        put("refdata", instrument_set(symbol, UNITS, **keys))

    def enter(name: str, side: int, price: int) -> None:
        put(orders, new_order(name, side, quantity=lots, price=price, symbol=symbol))

    def resend_too_late(name: str, order: str, quantity: int, price: int) -> None:
        replace = replace_order(name, orig_cl_ord_id=order, symbol=symbol, side=SELL, quantity=quantity, price=price)
        put(orders, poss_dup_request(replace, orig_sending_time=1, sending_time=3, stale_after=1))

    list_at(100)
    put("refdata", participant_set(member))
    enter("offer", SELL, 104)
    resend_too_late("reduced", "offer", 1, 104)
    resend_too_late("raised", "reduced", 1, 113)
    put(orders, cancel_order("cancel", orig_cl_ord_id="raised", symbol=symbol, side=SELL))

    enter("first-buy", BUY, 101)
    enter("first-sell", SELL, 101)
    for price in (97, 94):  # a cascade
        enter(f"bid-{price}", BUY, price)
        stop = OrderOptions(stop_price=price + 3)
        put(
            orders,
            new_order(f"stop-{price}", SELL, quantity=lots, symbol=symbol, order_type=OrderType.STOP, options=stop),
        )
    enter("buy", BUY, 100)
    enter("sell", SELL, 100)

    list_at(200)
    put("operator", phase_set(TradingPhase.REOPENING_AUCTION, symbol=symbol))
    enter("bid", BUY, 200)
    enter("mistyped", SELL, 2)
    enter("mistyped-again", SELL, 2)
    for _ in range(2):
        put("operator", phase_set(TradingPhase.CONTINUOUS, symbol=symbol))


def _retreat(partition: SequencedPartition, member: str, symbol: str, lots: int) -> None:
    orders, post_only = f"orders/{member}/{member}-1", OrderOptions(post_only=True)

    def put(stream: str, record: Payload) -> None:
        partition.put(stream, encode(record))

    def quote(name: str, side: int, price: int, options: OrderOptions | None = post_only) -> None:
        put(orders, new_order(name, side, quantity=lots, price=price, symbol=symbol, options=options))

    def move(order: str, quantity: int, price: int) -> None:
        put(
            orders,
            replace_order(f"{order}+", orig_cl_ord_id=order, symbol=symbol, side=SELL, quantity=quantity, price=price),
        )

    put("refdata", instrument_set(symbol, UNITS, price_band_bps=500))
    put("refdata", participant_set(member))
    quote("first-sell", SELL, 100)
    quote("first-buy", BUY, 100, None)
    for name in ("band", "auction", "resting"):
        quote(name, SELL, 101)
    move("band", 1, 94)
    move("band+", 1, 106)

    put("operator", phase_set(TradingPhase.REOPENING_AUCTION, symbol=symbol))
    move("auction", lots, 104)
    quote("crossing", BUY, 101)
    put("operator", phase_set(TradingPhase.CONTINUOUS, symbol=symbol))

    put("operator", InstrumentHalted(symbol, "jane", ""))
    move("auction+", lots, 105)


def _rely_on_defaults(partition: SequencedPartition, member: str, symbol: str, lots: int) -> None:
    orders, nickel = f"orders/{member}/{member}-1", (5, 2, 1, 0)

    def put(stream: str, record: Payload) -> None:
        partition.put(stream, encode(record))

    def enter(name: str, side: int, price: int) -> None:
        put(orders, new_order(name, side, quantity=lots, price=price, symbol=symbol, units=nickel))

    def list_in_nickels() -> None:
        put("refdata", instrument_set(symbol, nickel, price_band_bps=500))
        put("operator", phase_set(TradingPhase.REOPENING_AUCTION, symbol=symbol))

    put("refdata", instrument_set(symbol, UNITS, price_band_bps=500))
    put("refdata", participant_set(member))
    for side in (BUY, SELL):
        put(orders, new_order(f"first-{side}", side, quantity=lots, price=102, symbol=symbol))
    list_in_nickels()
    enter("mistyped", SELL, 1)
    put("refdata", InstrumentDelisted(symbol, moved_to="sym-2"))
    if partition.rules.keeps_last_price:
        prices = {"price": pack_amount(to_exact(99, 2)), "reference_price": None, "awaits_trade": False}
        put("moved-orders", LastPriceMoved(symbol, departures=2, assets=(symbol, "USD"), **prices))
    list_in_nickels()

    put("refdata", participant_set(member, self_trade_prevention="cancel_oldest"))
    enter("offer", SELL, 20)
    enter("bid", BUY, 20)
    put("operator", phase_set(TradingPhase.CONTINUOUS, symbol=symbol))

    enter("quote", BUY, 20)
    put("refdata", participant_set(member, credit_check=True))
    put("credit", grant_budget(member, amount=pack_amount(to_exact(2 * lots, 0)), request=len(partition.records)))
    put(orders, replace_order("more", orig_cl_ord_id="quote", symbol=symbol, quantity=999, price=19, units=nickel))
    partition.skipped_ns += DAY_NS
    partition.put("clock", b"")
