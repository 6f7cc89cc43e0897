"""Describes the rejected value and what is allowed, for the Text(58) of the matcher's rejects."""

from exchange.records.decimal_text import decimal_text
from exchange.records.trading.reject_reasons import RejectReason
from exchange.symbol_partition.book.instrument import Instrument
from exchange.symbol_partition.book.order_attributes import ACCOUNT, CL_ORD_ID, SIDE
from exchange.symbol_partition.matching.order_lookup import ResolvedOrder


def describe_limit(reject_reason: RejectReason, instrument: Instrument, quantity: int | None, price: int | None) -> str:
    """Describe a quantity (lots) or a price (ticks) outside the instrument's limits. Empty for other reasons."""
    if reject_reason is RejectReason.QUANTITY_TOO_LARGE:
        return _describe_range(quantity, 1, instrument.largest_order, *instrument.units[2:])
    if reject_reason is RejectReason.PRICE_OUTSIDE_BAND:
        return _describe_range(price, instrument.lowest_price, instrument.highest_price, *instrument.units[:2])
    return ""


def describe_mismatch(reject_reason: RejectReason, target: ResolvedOrder | None) -> str:
    """Describe the order's values that a cancel or replace must match. Empty for other reasons."""
    if target is None:
        return ""
    attributes = target.attributes
    if reject_reason is RejectReason.ORDER_MISMATCH:
        account = "no account" if attributes[ACCOUNT] is None else f"account {attributes[ACCOUNT]}"
        return f"the order has symbol {target.symbol}, side {attributes[SIDE]}, {account}"
    return f"use {attributes[CL_ORD_ID]}" if reject_reason is RejectReason.SUPERSEDED_CL_ORD_ID else ""


def _describe_range(value: int | None, lowest: int, highest: int, mantissa: int, decimals: int) -> str:
    def format_units(units: int) -> str:
        return decimal_text(units * mantissa, decimals).decode()

    rejected = "unchanged" if value is None else format_units(value)
    return f"{rejected}; allowed: {format_units(lowest)} to {format_units(highest)}"
