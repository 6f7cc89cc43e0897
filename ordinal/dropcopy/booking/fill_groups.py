"""Reads the FillsGrp(1362) of an ExecutionReport, which lists several fills in one message.

The listed fills are booked one by one only if LastQty(32) and LastPx(31) do not already cover them. Always booking the
group would go wrong on many feeds: some reuse FillExecIDs, and some bust or correct a report as a whole.
"""

from collections.abc import Sequence
from decimal import Decimal, localcontext
from typing import NamedTuple

from gateway.fix.dictionary.tags import Tag
from ordinal.dropcopy.booking.entry import EXACT, ZERO, BookingError, JournalEntry, sum_fees
from ordinal.dropcopy.booking.fields import Fields, build_error, parse_amount, parse_optional_text, parse_quantity
from ordinal.dropcopy.database.schema import Fees

_GROUP_TAGS = (Tag.FILL_EXEC_ID, Tag.FILL_PX, Tag.FILL_QTY, Tag.FILL_LIQUIDITY_IND)
_LIQUIDITY = {"1": "add", "2": "remove"}
_FEE_PRECISION = Decimal("1e-18")


class ListedFill(NamedTuple):
    """One entry of a FillsGrp. `exec_id` is None and `liquidity` is empty if they are not reported."""

    exec_id: str | None
    quantity: Decimal
    price: Decimal
    liquidity: str


def read_fill_group(fields: Fields) -> list[ListedFill]:
    """Return the fills that a message lists, if any. Raise BookingError if the group is malformed."""
    count = fields.get(Tag.NO_FILLS, "0")
    if count == "0" and Tag.FILL_QTY not in fields:
        return []
    first_tag = next((tag for tag in fields.all_tags if tag in _GROUP_TAGS), Tag.FILL_EXEC_ID)
    entries = fields.read_group(first_tag, *_GROUP_TAGS)
    if not count.isdecimal() or count.lstrip("0") != str(len(entries) or ""):
        raise build_error("NoFills(1362)", fields.get(Tag.NO_FILLS), f"the group has {len(entries)} entries")
    return [
        ListedFill(
            parse_optional_text("FillExecID(1363)", entry.get(Tag.FILL_EXEC_ID)),
            parse_quantity("FillQty(1365)", entry.get(Tag.FILL_QTY), "fill"),
            parse_amount("FillPx(1364)", entry.get(Tag.FILL_PX)),
            _LIQUIDITY.get(entry.get(Tag.FILL_LIQUIDITY_IND, ""), ""),
        )
        for entry in entries
    ]


def sum_quantities(fills: Sequence[ListedFill | JournalEntry]) -> Decimal:
    """Return the total quantity of a group."""
    with localcontext(EXACT):
        return sum((fill.quantity for fill in fills), ZERO)


def is_itemized(fields: Fields, fills: list[ListedFill]) -> bool:
    """Return whether the group's total quantity is LastQty(32), and its total value is LastQty(32) * LastPx(31)."""
    quantity, price = _read_last(fields)
    with localcontext(EXACT):
        value = sum(fill.quantity * fill.price for fill in fills)
        return price is not None and (quantity, quantity * price) == (sum_quantities(fills), value)


def check_last_fill(fields: Fields, fills: list[ListedFill]) -> None:
    """Raise BookingError unless LastQty(32) is absent, repeats one of the fills, or sums them up.

    Any other LastQty may be a further fill, which booking the group alone would lose.
    """
    quantity, price = _read_last(fields)
    if quantity and not is_repeat_or_total(quantity, price, fills):
        raise BookingError(
            f"LastQty(32) {quantity:f} at LastPx(31) {price} is neither a fill of the FillsGrp(1362) nor their total;"
            " ask the venue which fills it means"
        )


def is_repeat_or_total(quantity: Decimal, price: Decimal | None, fills: Sequence[ListedFill | JournalEntry]) -> bool:
    """Return whether a LastQty and a LastPx repeat one of the fills, or sum them up."""
    prices = [fill.price for fill in fills]
    is_repeat = any(fill.quantity == quantity and price in (None, fill.price) for fill in fills)
    return is_repeat or (quantity == sum_quantities(fills) and (not price or min(prices) <= price <= max(prices)))


def split_fees(fees: Fees, fills: list[JournalEntry]) -> list[Fees]:
    """Divide a report's fees among its fills by quantity. The last fill takes the rounding difference."""
    total = sum_quantities(fills)
    with localcontext(EXACT):
        shares = [
            sum_fees((currency, (amount * fill.quantity / total).quantize(_FEE_PRECISION)) for currency, amount in fees)
            for fill in fills[:-1]
        ]
        return [*shares, sum_fees([*fees, *((currency, -amount) for share in shares for currency, amount in share)])]


def _read_last(fields: Fields) -> tuple[Decimal, Decimal | None]:
    price = fields.get(Tag.LAST_PX)
    quantity = parse_quantity("LastQty(32)", fields.get(Tag.LAST_QTY) or "0", "status")
    return quantity, parse_amount("LastPx(31)", price) if price else None
