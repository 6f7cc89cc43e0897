"""Reads fills, busts and corrections from FIX 4.2, 4.4 and 5.0 messages, without a data dictionary."""

from decimal import Decimal

from backoffice.booking.entry import EXACT, ONE, ZERO, Action, BookingError, Entry
from backoffice.booking.values import (
    SIDES,
    build_error,
    parse_amount,
    parse_choice,
    parse_optional_text,
    parse_quantity,
    parse_text,
    parse_time,
)
from backoffice.config.model import DropCopyConfig
from gateway.fix.dictionary.tags import DATA_TAGS

_Fields = dict[str, str]
_Actions = dict[str, Action | None]

# Session messages, rejects, acknowledgements, news, reference data and market data.
_TYPES_WITHOUT_TRADES = {*"012345A9jrBCdfhyWXY", "AQ", "BF", "BX", "BY", "BZ", "CB"}
_AMENDMENTS: _Actions = {"": None, "0": None, "1": "bust", "2": "correction"}
_TRADE_EXEC_TYPES: _Actions = {"1": "fill", "2": "fill", "F": "fill", "G": "correction", "H": "bust"}
_EXEC_TYPES: _Actions = _TRADE_EXEC_TYPES | dict.fromkeys("03456789ABCDELMN")
_TRADE_REPORT_TYPES: _Actions = {"": None, "0": None, "5": "correction", "6": "bust", "7": "bust"}
_LIQUIDITY = (
    ("851", {"1": "add", "2": "remove"}),  # LastLiquidityInd
    ("1444", {"1": "add", "2": "remove"}),  # SideLiquidityInd
    ("1057", {"N": "add", "Y": "remove"}),  # AggressorIndicator
    ("58", {"LIQUIDITY_ADDED": "add", "LIQUIDITY_REMOVED": "remove"}),  # Text, in Ordinal's TradeCaptureReport
)
_DATA_TAGS = {length.decode(): data.decode() for length, data in DATA_TAGS.items()}
_FEE_REMEDY = 'this fee cannot be valued; set booking.fees = "configured"'


class MessageReader:
    """Interprets messages by a venue's profile."""

    def __init__(self, config: DropCopyConfig) -> None:
        self._profile, self._booking = config.profile, config.booking
        self._ignored = _TYPES_WITHOUT_TRADES.union(config.profile.ignored_msg_types)
        self._symbol_tag = str(config.profile.symbol_tag)
        self._trade_id_tag = str(config.profile.trade_id_tag) if config.profile.pairing == "trade_id" else None

    def read(self, msg_type: str | None, raw: bytes) -> list[Entry]:
        """Return a message's entries. Raise BookingError if it may carry a trade but is not understood."""
        if msg_type in self._ignored:
            return []
        if msg_type == "8":
            return self._read_execution_report(_split(raw)[0])
        if msg_type == "AE":
            return self._read_trade_capture_report(*_split(raw))
        raise build_error("MsgType(35)", msg_type, "if it never carries a trade, add it to profile.ignored_msg_types")

    def _read_execution_report(self, fields: _Fields) -> list[Entry]:
        exec_type, trans_type = fields.get("150"), fields.get("20")
        if exec_type == "I" or trans_type == "3":  # a status report may repeat the last fill
            return []
        action = parse_choice("ExecTransType(20)", trans_type, _AMENDMENTS)
        if action := action or parse_choice("ExecType(150)", exec_type, _EXEC_TYPES):
            return [self._build_entry(action, fields.get("17"), fields.get("19"), fields, fields)]
        if parse_amount("LastQty(32)", fields.get("32") or "0"):
            raise build_error("LastQty(32)", fields["32"], f"expected 0, because ExecType {exec_type} is not a trade")
        return []

    def _read_trade_capture_report(self, fields: _Fields, sides: list[_Fields]) -> list[Entry]:
        actions = (
            parse_choice("TradeReportTransType(487)", fields.get("487"), _AMENDMENTS),
            parse_choice("TradeReportType(856)", fields.get("856"), _TRADE_REPORT_TYPES),
            parse_choice("ExecType(150)", fields.get("150", "F"), _TRADE_EXEC_TYPES),
        )
        action: Action = "bust" if "bust" in actions else "correction" if "correction" in actions else "fill"
        if fields.get("939", "0") != "0" and action != "bust":
            raise build_error("TrdRptStatus(939)", fields["939"], "only an accepted trade can be booked")
        if not sides or fields["552"].lstrip("0") != str(len(sides)):
            raise build_error("NoSides(552)", fields.get("552"), f"the group has {len(sides)} Side(54) fields")
        entries = []
        for side in [fields] if len(sides) == 1 else self._select_own_sides(sides):
            tag = str(self._profile.trade_capture_id_tag)
            exec_id = side.get("1427") or side.get(tag) or fields.get(tag)
            if not exec_id:
                raise build_error(f"tag {tag}", None, "set profile.trade_capture_id_tag to the tag of the fill's ID")
            # TradeReportRefID(572) names a report, so it finds the fill only where the two have the same ID.
            reference = fields.get("19") or (fields.get("572", exec_id) if exec_id == fields.get("571") else exec_id)
            entries.append(self._build_entry(action, exec_id, reference, fields, side))
        if len({(entry.exec_id, entry.side) for entry in entries}) < len(entries):
            raise BookingError("two sides have the same Side(54) and ExecID; expected a SideExecID(1427) for each")
        return entries

    def _select_own_sides(self, sides: list[_Fields]) -> list[_Fields]:
        if self._profile.both_halves:
            return sides
        if own := [side for side in sides if side.get("1") in self._booking.accounts]:
            return own
        accounts = ", ".join(side.get("1", "none") for side in sides)
        raise build_error("Account(1) of the sides", accounts, "add the member's account to booking.accounts")

    def _build_entry(
        self, action: Action, exec_id: str | None, reference: str | None, fields: _Fields, side: _Fields
    ) -> Entry:
        """Build one side's entry. `side` holds its fields, and is `fields` itself unless the message has several."""
        if fields.get("442") == "3":
            raise build_error("MultiLegReportingType(442)", "3", "ask the venue to report only the legs")
        symbol = parse_text(f"Symbol({self._symbol_tag})", fields.get(self._symbol_tag))
        if symbol == "[N/A]":
            raise build_error("Symbol(55)", symbol, "set profile.symbol_tag to the tag that names the instrument")
        entry = Entry(
            action,
            parse_text("ExecID(17)", exec_id),
            parse_choice("Side(54)", side.get("54"), SIDES),
            _read_liquidity(side),
            parse_optional_text("Account(1)", side.get("1")) or "",
            symbol,
            ZERO,
            ZERO,
            parse_time("TransactTime(60)", fields.get("60")),
            order_id=parse_optional_text("OrderID(37)", side.get("37")),
        )
        if action != "bust":
            entry.quantity = parse_quantity("LastQty(32)", side.get("1009") or fields.get("32"), action)
            entry.price = parse_amount("LastPx(31)", fields.get("31"))
            if ("12" in side or "137" in side or "2640" in side) and self._booking.fees == "reported":
                entry.reported_fee = _read_fee(side, entry.quantity, side.get("15") or fields.get("15"))
        if action != "fill":
            entry.ref_exec_id = parse_text("ExecRefID(19)", reference)
            if reference == exec_id:  # the amendment needs a key of its own
                entry.exec_id += "/" + parse_text("TradeReportID(571)", fields.get("571", action))
        elif self._trade_id_tag:
            entry.trade_id = parse_optional_text("the trade ID", fields.get(self._trade_id_tag))
        return entry


def _split(raw: bytes) -> tuple[_Fields, list[_Fields]]:
    """Return the message's fields, and separately the fields of each side in NoSides(552). Data fields are skipped.

    The values of a repeated tag are joined with SOH, which no parser accepts. An unknown group is therefore harmless,
    unless it makes a field that booking reads ambiguous.
    """
    fields: _Fields = {}
    sides: list[_Fields] = []
    parts = iter(raw.decode("latin-1").split("\x01"))
    for part in parts:
        tag, _, value = part.partition("=")
        if tag in _DATA_TAGS:
            data_tag, _, data = next(parts, "").partition("=")
            remaining = (int(value) if value.isdecimal() and len(value) < 10 else -1) - len(data)
            while remaining > 0 and (more := next(parts, None)) is not None:
                remaining -= len(more) + 1
            if remaining or data_tag != _DATA_TAGS[tag]:
                raise build_error(f"tag {tag}", value, f"expected the length of a following tag {_DATA_TAGS[tag]}")
            continue
        fields[tag] = f"{fields[tag]}\x01{value}" if tag in fields else value
        if tag == "54" and "552" in fields:
            sides.append({})
        # Fields after the group end up in its last entry. LastLiquidityInd(851) belongs to neither side.
        if sides and tag != "851":
            side = sides[-1]
            side[tag] = f"{side[tag]}\x01{value}" if tag in side else value
    return fields, sides


def _read_liquidity(side: _Fields) -> str:
    for tag, meanings in _LIQUIDITY:
        if tag in side:
            return meanings.get(side[tag], "")
    return ""


def _read_fee(side: _Fields, quantity: Decimal, currency: str | None) -> Decimal:
    """Return Commission(12) plus every MiscFeeAmt(137)."""
    if "2640" in side:
        raise build_error("CommissionAmount(2640)", side["2640"], _FEE_REMEDY)
    currencies = {name for text in (currency, side.get("479"), side.get("138")) if text for name in text.split("\x01")}
    if len(currencies) > 1:
        raise build_error("the currency (15, 138, 479)", " and ".join(sorted(currencies)), _FEE_REMEDY)
    if bases := set(side.get("891", "0").split("\x01")) - {"0"}:
        raise build_error("MiscFeeBasis(891)", min(bases), _FEE_REMEDY)
    commission, comm_type = parse_amount("Commission(12)", side.get("12", "0")), side.get("13", "3")
    if commission and comm_type not in ("1", "3"):  # per unit, absolute
        raise build_error("CommType(13)", comm_type, _FEE_REMEDY)
    fee = EXACT.multiply(commission, quantity if comm_type == "1" else ONE)
    for amount in side.get("137", "0").split("\x01"):
        fee = EXACT.add(fee, parse_amount("MiscFeeAmt(137)", amount))
    return fee
