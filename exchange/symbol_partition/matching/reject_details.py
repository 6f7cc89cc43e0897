"""Describes the rejected value and what is allowed, for the Text(58) of the matcher's rejects."""

from exchange.records.decimal_text import decimal_text
from exchange.records.trading.reject_reasons import Refusal
from exchange.symbol_partition.book.instrument import Instrument
from exchange.symbol_partition.book.order_attributes import ACCOUNT, CL_ORD_ID, SIDE
from exchange.symbol_partition.matching.order_lookup import Target


def describe_limit(refusal: Refusal, instrument: Instrument, quantity: int | None, price: int | None) -> str:
    """Describe a quantity (lots) or a price (ticks) outside the instrument's limits. Empty for other reasons."""
    if refusal is Refusal.QUANTITY_TOO_LARGE:
        return _describe_range(quantity, 1, instrument.largest_order, *instrument.units[2:])
    if refusal is Refusal.PRICE_OUTSIDE_BAND:
        return _describe_range(price, instrument.lowest_price, instrument.highest_price, *instrument.units[:2])
    return ""


def describe_mismatch(refusal: Refusal, target: Target | None) -> str:
    """Describe the order's values that a cancel or replace must match. Empty for other reasons."""
    if target is None:
        return ""
    terms = target.terms
    if refusal is Refusal.ORDER_MISMATCH:
        account = "no account" if terms[ACCOUNT] is None else f"account {terms[ACCOUNT]}"
        return f"the order has symbol {target.symbol}, side {terms[SIDE]}, {account}"
    return f"use {terms[CL_ORD_ID]}" if refusal is Refusal.SUPERSEDED_CL_ORD_ID else ""


def _describe_range(value: int | None, lowest: int, highest: int, mantissa: int, decimals: int) -> str:
    def format_units(units: int) -> str:
        return decimal_text(units * mantissa, decimals).decode()

    rejected = "unchanged" if value is None else format_units(value)
    return f"{rejected}; allowed: {format_units(lowest)} to {format_units(highest)}"
