"""Reads fills, busts, corrections, settlements and the status of orders from FIX 4.2, 4.4 and 5.0 messages."""

from contextlib import suppress
from decimal import Decimal
from functools import partial

from msgspec.structs import replace

from exchange.runtime.times import DAY_NS
from gateway.fix.dictionary.tags import Tag
from ordinal.dropcopy.booking.entry import (
    EXACT,
    FILL_ID_REMEDY,
    NO_ORDER,
    ONE,
    ZERO,
    Action,
    BookingError,
    FillGroup,
    JournalEntry,
    Multileg,
    sum_fees,
)
from ordinal.dropcopy.booking.fields import (
    SIDES,
    Fields,
    build_error,
    parse_amount,
    parse_choice,
    parse_currency,
    parse_optional_text,
    parse_quantity,
    parse_text,
    parse_time,
    split_message,
)
from ordinal.dropcopy.booking.fill_groups import (
    ListedFill,
    check_last_fill,
    is_itemized,
    read_fill_group,
    sum_quantities,
)
from ordinal.dropcopy.config import DropCopyConfig
from ordinal.dropcopy.database.log import CONTRACT_SETTLED, SETTLEMENT_TEXT
from ordinal.dropcopy.database.schema import Fees, format_amount
from ordinal.dropcopy.labels import read_label, read_parties

_Actions = dict[str, Action | None]

# Session messages, rejects, acknowledgements, news, reference data and market data.
_TYPES_WITHOUT_TRADES = {*"012345A9jrBCdfhyWXY", "AQ", "BF", "BX", "BY", "BZ", "CB"}
_AMENDMENTS: _Actions = {"": None, "0": None, "1": "bust", "2": "correction"}
_TRADE_EXEC_TYPES: _Actions = {"1": "fill", "2": "fill", "F": "fill", "G": "correction", "H": "bust"}
_EXEC_TYPES: _Actions = _TRADE_EXEC_TYPES | dict.fromkeys("03456789ABCDELMN")
_TRADE_REPORT_TYPES: _Actions = {"": None, "0": None, "5": "correction", "6": "bust", "7": "bust"}
_MULTILEG: dict[str, Multileg | None] = {"": None, "1": None, "2": "leg", "3": "summary"}
_SPREAD_SIDES = SIDES | {"B": "buy", "C": "sell"}
_LIQUIDITY = (
    (Tag.LAST_LIQUIDITY_IND, {"1": "add", "2": "remove"}),
    (Tag.SIDE_LIQUIDITY_IND, {"1": "add", "2": "remove"}),
    (Tag.AGGRESSOR_INDICATOR, {"N": "add", "Y": "remove"}),
    (Tag.TEXT, {"LIQUIDITY_ADDED": "add", "LIQUIDITY_REMOVED": "remove"}),  # in Ordinal's TradeCaptureReport
)
_ACCOUNT_ROLES = ("24", "38", "83")  # PartyRole(452): customer, position and clearing account
_FORWARD_TYPES = ("FXFWD", "FXNDF", "FXSWAP", "FWD", "FORWARD")  # SecurityType(167)
_DECIMAL_TAGS = (Tag.STRIKE_PRICE, Tag.CONTRACT_MULTIPLIER)  # compared as numbers, so that 4500 equals 4500.0
_UNCONFIRMED_EXEC_TYPES = ("6", "8", "A", "E")
"""The ExecTypes of pending and rejected requests.

A venue's gateway may send these without knowing the latest fills, so their CumQty can be too low, but never too high.
"""
_ENDED_STATUSES = ("2", "4", "C")  # OrdStatus(39): filled, canceled, expired
_LIFETIMES = {"3": 0, "4": 0, "1": None, "6": None}
"""An order's longest lifetime by TimeInForce(59): 0 for IOC and FOK, no limit for GTC and GTD. Others last a day."""
_FEE_REMEDY = 'this fee cannot be valued; set booking.fees = "configured"'


def unwrap_report(fields: Fields) -> bytes:
    """Return the FIX message in XmlData(213), without any XML tags around it. It is empty if there is none."""
    data = fields.get(Tag.XML_DATA, "").encode("latin-1")
    start = data.find(b"8=FIX") if b"8=FIX" in data else data.find(b"35=")
    if start < 0:
        return b""
    message = data[start:]
    if message.rstrip().endswith(b">"):
        message = message.rpartition(b"</")[0]
    return message if message.endswith(b"\x01") else message + b"\x01"


class MessageReader:
    """Interprets messages by a venue's profile. With `ignores_fill_groups`, it reads them as release 1.0 did."""

    def __init__(self, config: DropCopyConfig, ignores_fill_groups: bool = False) -> None:
        self._ignores_fill_groups = ignores_fill_groups
        self._profile, self._booking = config.profile, config.booking
        self._ignored = _TYPES_WITHOUT_TRADES.union(config.profile.ignored_msg_types) - {"n"}
        self._symbol_tag, *self._symbol_suffix_tags = (b"%d" % tag for tag in config.profile.symbol_tag)
        self._symbol_name = f"Symbol({self._symbol_tag.decode()})"
        self._contract_tags = frozenset(b"%d" % tag for tag in config.profile.contract_tags)
        self._names_members = config.profile.name == "ordinal" or config.profile.feed_heartbeats
        self._trade_id_tag = b"%d" % config.profile.trade_id_tag if config.profile.pairing == "trade_id" else None

    def read(self, msg_type: str | None, raw: bytes) -> list[JournalEntry]:
        """Return a message's reports. Raise BookingError if it may carry a trade but is not understood."""
        if msg_type == "B" and b"\x01148=%b\x01" % CONTRACT_SETTLED in raw:
            return [_read_settlement(split_message(raw)[0])]
        if msg_type in self._ignored:
            return []
        fields, sides = split_message(raw)
        if msg_type == "n":
            if not (message := unwrap_report(fields)) and "n" in self._profile.ignored_msg_types:
                return []
            if not message:
                raise build_error("XmlData(213)", fields.get(Tag.XML_DATA), "expected a FIX message")
            if not self._profile.wrapped_reports:
                raise build_error("MsgType(35)", "n", "it wraps a FIX message; set profile.wrapped_reports = true")
            fields, sides = split_message(message)
            if (msg_type := fields.get(Tag.MSG_TYPE)) in self._ignored:
                return []
        if msg_type == "8":
            return self._read_execution_report(fields)
        if msg_type == "AE":
            return self._read_trade_capture_report(fields, sides)
        raise build_error("MsgType(35)", msg_type, "ask the venue whether it can carry a trade")

    def _read_execution_report(self, fields: Fields) -> list[JournalEntry]:
        exec_type, trans_type = fields.get(Tag.EXEC_TYPE), fields.get(Tag.EXEC_TRANS_TYPE)
        action = None
        if not _is_status_answer(fields):
            action = parse_choice("ExecTransType(20)", trans_type, _AMENDMENTS)
            action = action or parse_choice("ExecType(150)", exec_type, _EXEC_TYPES)
        fills = self._read_fill_group(fields) if Tag.NO_FILLS in fields or Tag.FILL_QTY in fields else None
        if fills and (report := self._read_grouped_report(action, fields, fills)):
            return [report]
        return self._read_without_group(action, fields)

    def _read_without_group(self, action: Action | None, fields: Fields) -> list[JournalEntry]:
        if action:
            return [self._build_entry(action, fields.get(Tag.EXEC_ID), fields.get(Tag.EXEC_REF_ID), fields, fields)]
        if _is_status_answer(fields):
            return self._read_status_report(fields)
        if parse_amount("LastQty(32)", fields.get(Tag.LAST_QTY) or "0"):
            problem = f"expected 0, because ExecType {fields[Tag.EXEC_TYPE]} is not a trade"
            raise build_error("LastQty(32)", fields[Tag.LAST_QTY], problem)
        return self._read_order_status(fields)

    def _read_fill_group(self, fields: Fields) -> list[ListedFill]:
        return [] if self._ignores_fill_groups else read_fill_group(fields)

    def _read_grouped_report(
        self, action: Action | None, fields: Fields, fills: list[ListedFill]
    ) -> JournalEntry | None:
        """Return a report with its FillsGrp, or None if the report is to be read without its group."""
        if action == "bust" or self._read_multileg(fields, fields) == "summary":
            return None  # a bust is defined by its ExecRefID, and a spread is booked from its legs
        if action == "correction":
            return self._read_grouped_correction(fields, fills)
        exec_ids = [fill.exec_id for fill in fills if fill.exec_id]
        has_ids = self._profile.fill_exec_ids and len(exec_ids) == len(fills)
        is_unique = has_ids and len(set(exec_ids)) == len(fills)
        read_fees = partial(self._read_reported_fees, fields, fields)
        if action and Tag.EXEC_ID in fields and is_itemized(fields, fills):
            [report] = self._read_without_group(action, fields)
            if is_unique:
                report.group = FillGroup(
                    self._build_listed_fills(report, fields, fills, exec_ids),
                    is_itemized=True,
                    without_group=None,
                    read_fees=read_fees,
                )
            return report
        if has_ids and not is_unique:
            raise BookingError(f"two fills of one report have the same FillExecID(1363); {FILL_ID_REMEDY}")
        if not has_ids and action is None:
            # This is no trade report, and its fills have no IDs, so they may repeat earlier fills. Do not book them.
            # The CumQty check reveals any that the books lack.
            if not self._read_order_status(fields):
                raise BookingError("a FillsGrp(1362) has neither FillExecID(1363) nor a CumQty(14) to compare")
            return None
        if not has_ids:
            exec_id = parse_text("ExecID(17)", fields.get(Tag.EXEC_ID))
            exec_ids = [f"{exec_id}/{number}" for number in range(1, len(fills) + 1)]
        check_last_fill(fields, fills)
        without_group = None
        with suppress(BookingError):  # for example, a trade that has no LastQty
            without_group = self._read_without_group(action, fields)
        whole = self._build_entry("fill", exec_ids[0], None, fields, fields, (sum_quantities(fills), fills[0].price))
        group = FillGroup(
            self._build_listed_fills(whole, fields, fills, exec_ids),
            is_itemized=False,
            without_group=without_group,
            read_fees=read_fees,
        )
        return replace(whole, action="status", exec_id="", quantity=ZERO, group=group)

    def _read_grouped_correction(self, fields: Fields, fills: list[ListedFill]) -> JournalEntry | None:
        """Return a correction with its FillsGrp, if its ExecRefID or ExecID is the ID of a listed fill.

        Otherwise return None: the group only breaks down the corrected quantity, and can be ignored.
        """
        names = fields.get(Tag.EXEC_REF_ID), fields.get(Tag.EXEC_ID)
        named = [fill for fill in fills if fill.exec_id and fill.exec_id in names]
        is_described = Tag.LAST_QTY in fields and Tag.LAST_PX in fields
        if not is_described or not (is_itemized(fields, fills) or any(is_itemized(fields, [it]) for it in named)):
            raise BookingError("a correction has a FillsGrp(1362) that differs from its LastQty(32) and LastPx(31)")
        if not named:
            return None
        [report] = self._read_without_group("correction", fields)
        others = [fill for fill in fills if fill not in named]
        exec_ids = [parse_text("FillExecID(1363)", fill.exec_id) for fill in others]
        listed = self._build_listed_fills(report, fields, others, exec_ids)
        report.group = FillGroup(listed, is_itemized(fields, fills), None, lambda quantity: None)
        return report

    def _build_listed_fills(
        self, report: JournalEntry, fields: Fields, fills: list[ListedFill], exec_ids: list[str]
    ) -> list[JournalEntry]:
        """Build an entry for each listed fill.

        A group is in no defined order, and may repeat earlier fills. The report's CumQty and time therefore need not
        apply to a listed fill, so each entry has no CumQty and an estimated time.
        """
        report_id = parse_optional_text("ExecID(17)", fields.get(Tag.EXEC_ID))
        return [
            replace(
                report,
                action="fill",
                exec_id=parse_text("the ID of a fill", exec_id),
                ref_exec_id=None if report_id == "0" else report_id,
                quantity=fill.quantity,
                price=fill.price,
                liquidity=fill.liquidity or (report.liquidity if len(fills) == 1 else ""),
                reported_fee=None,
                trade_id=report.trade_id if len(fills) == 1 else None,
                cum_qty=None,
                is_time_estimated=True,
                is_listed=True,
            )
            for exec_id, fill in zip(exec_ids, fills, strict=True)
        ]

    def _read_status_report(self, fields: Fields) -> list[JournalEntry]:
        """Read a report whose LastQty may repeat the last fill, or be a new one. The bookkeeper decides which."""
        if Tag.MASS_STATUS_REQ_ID in fields or Tag.ORD_STATUS_REQ_ID in fields:  # it answers a status request
            return self._read_order_status(fields)
        quantity = parse_quantity("LastQty(32)", fields.get(Tag.LAST_QTY) or "0", "status")
        if quantity and fields.get(Tag.EXEC_ID, "0") != "0":
            if self._profile.fills_in_status_reports:
                entry = self._build_entry("fill", fields[Tag.EXEC_ID], None, fields, fields)
            else:
                entry = self._build_status(fields, parse_text("ExecID(17)", fields[Tag.EXEC_ID]), quantity)
            entry.may_repeat_fill = True
            return [entry]
        return self._read_order_status(fields, quantity)

    def _read_order_status(self, fields: Fields, last_qty: Decimal = ZERO) -> list[JournalEntry]:
        """Return what a report without a new fill says about its order's CumQty, if anything."""
        reporting_type = fields.get(Tag.MULTI_LEG_REPORTING_TYPE, "1")
        is_spread = reporting_type != "1" or Tag.NO_LEGS in fields or fields.get(Tag.SECURITY_TYPE) == "MLEG"
        has_side = fields.get(Tag.SIDE) in (_SPREAD_SIDES if is_spread else SIDES)
        if not (fields.get(Tag.ORDER_ID) and has_side and fields.get(self._symbol_tag) and fields.get(Tag.CUM_QTY)):
            return []
        is_unconfirmed = fields.get(Tag.EXEC_TYPE) in _UNCONFIRMED_EXEC_TYPES or fields.get(Tag.ORD_STATUS) == "8"
        if (is_unconfirmed or is_spread) and not fields[Tag.CUM_QTY].strip("0."):
            return []
        entry = self._build_status(fields, "", last_qty)
        entry.is_unconfirmed = is_unconfirmed
        entry.is_time_estimated |= is_unconfirmed
        if is_spread:
            entry.multileg = "leg" if reporting_type == "2" else "summary"
        return [entry]

    def _build_status(self, fields: Fields, exec_id: str, last_qty: Decimal) -> JournalEntry:
        side = parse_choice("Side(54)", fields.get(Tag.SIDE), _SPREAD_SIDES)
        entry = JournalEntry(
            action="status",
            exec_id=exec_id,
            side=side,
            liquidity="",
            account=self._find_account(fields),
            symbol=self._read_symbol(fields),
            quantity=last_qty,
        )
        if Tag.TRANSACT_TIME in fields:
            entry.transact_time = parse_time("TransactTime(60)", fields[Tag.TRANSACT_TIME])
        # The time of a New acknowledgement counts as estimated, because a venue may stamp it after the first fill.
        entry.is_time_estimated = Tag.TRANSACT_TIME not in fields or fields.get(Tag.EXEC_TYPE) == "0"
        entry.is_status_answer = _is_status_answer(fields)
        if fields.get(Tag.CUM_QTY):
            entry.cum_qty = parse_quantity("CumQty(14)", fields[Tag.CUM_QTY], "status")
        _read_order(entry, fields)
        return entry

    def _read_trade_capture_report(self, fields: Fields, sides: list[Fields]) -> list[JournalEntry]:
        actions = (
            parse_choice("TradeReportTransType(487)", fields.get(Tag.TRADE_REPORT_TRANS_TYPE), _AMENDMENTS),
            parse_choice("TradeReportType(856)", fields.get(Tag.TRADE_REPORT_TYPE), _TRADE_REPORT_TYPES),
            parse_choice("ExecType(150)", fields.get(Tag.EXEC_TYPE, "F"), _TRADE_EXEC_TYPES),
        )
        action: Action
        if "bust" in actions:
            action = "bust"
        elif "correction" in actions:
            action = "correction"
        else:
            action = "fill"
        if fields.get(Tag.TRD_RPT_STATUS, "0") != "0" and action != "bust":
            raise build_error("TrdRptStatus(939)", fields[Tag.TRD_RPT_STATUS], "only an accepted trade can be booked")
        if not sides or fields[Tag.NO_SIDES].lstrip("0") != str(len(sides)):
            raise build_error("NoSides(552)", fields.get(Tag.NO_SIDES), f"the group has {len(sides)} Side(54) fields")
        fills = self._read_fill_group(fields)
        if fills and action != "bust" and not is_itemized(fields, fills):
            raise BookingError("a TradeCaptureReport has a FillsGrp(1362) that differs from its LastQty(32)")
        entries = []
        own_sides = [fields] if len(sides) == 1 else self._select_own_sides(sides)
        for side in own_sides:
            tag = b"%d" % self._profile.trade_capture_id_tag
            exec_id = side.get(Tag.SIDE_EXEC_ID) or side.get(tag) or fields.get(tag)
            if not exec_id:
                remedy = "set profile.trade_capture_id_tag to the tag of the fill's ID"
                raise build_error(f"tag {tag.decode()}", None, remedy)
            # TradeReportRefID(572) holds a TradeReportID. It identifies the amended fill only at a venue that uses the
            # TradeReportID as the fill's ID.
            is_report_id = exec_id == fields.get(Tag.TRADE_REPORT_ID)
            referenced_id = fields.get(Tag.TRADE_REPORT_REF_ID, exec_id) if is_report_id else exec_id
            reference = fields.get(Tag.EXEC_REF_ID) or referenced_id
            entries.append(self._build_entry(action, exec_id, reference, fields, side))
        if len({(entry.exec_id, entry.side) for entry in entries}) < len(entries):
            raise BookingError("two sides have the same Side(54) and ExecID; expected a SideExecID(1427) for each")
        return entries

    def _select_own_sides(self, sides: list[Fields]) -> list[Fields]:
        if self._profile.both_halves:
            return sides
        if own := [side for side in sides if self._find_account(side) in self._booking.accounts]:
            return own
        accounts = ", ".join(self._find_account(side) or "none" for side in sides)
        raise build_error("the account of the sides", accounts, "add the member's account to booking.accounts")

    def _build_entry(
        self,
        action: Action,
        exec_id: str | None,
        reference: str | None,
        fields: Fields,
        side: Fields,
        amounts: tuple[Decimal, Decimal] | None = None,
    ) -> JournalEntry:
        """Build the entry for one side of a trade.

        `side` has the fields of that side. For a message with only one side, pass `fields` again. `amounts` is a
        quantity and a price to use instead of LastQty(32) and LastPx(31).
        """
        multileg = self._read_multileg(fields, side)
        exec_id = parse_text("ExecID(17)", exec_id)
        direction = parse_choice("Side(54)", side.get(Tag.SIDE), _SPREAD_SIDES if multileg == "summary" else SIDES)
        liquidity, account, symbol = _read_liquidity(side), self._find_account(side), self._read_symbol(fields)
        entry = JournalEntry(action, exec_id, direction, liquidity, account, symbol)
        entry.multileg = multileg
        if self._names_members:  # the ApplID, such as sym-1/ACME, has another tag in each dialect
            stream = fields.get(Tag.HOP_COMP_ID) or fields.get(Tag.APPL_ID) or fields.get(Tag.ON_BEHALF_OF_SUB_ID, "")
            entry.member = stream.partition("/")[2]
        _read_order(entry, side)
        self._read_time(entry, fields)
        if action != "bust":
            self._read_terms(entry, fields, side, amounts)
            if Tag.PARTY_ID in side or Tag.CLIENT_ID in side:
                entry.client, entry.trader = read_parties(zip(side.all_tags, side.all_values, strict=True))
        self._read_cum_qty(entry, side)
        if action != "fill":
            entry.ref_exec_id = parse_text("ExecRefID(19)", reference)
            if reference == exec_id:  # with its fill's ExecID, the amendment would look like a duplicate
                entry.exec_id += "/" + parse_text("TradeReportID(571)", fields.get(Tag.TRADE_REPORT_ID, action))
            return entry
        entry.client_order_id = read_label(side.get(Tag.CL_ORD_ID))
        if not entry.account:
            self._check_default_account(side)
        if self._trade_id_tag:
            entry.trade_id = parse_optional_text("the trade ID", fields.get(self._trade_id_tag))
        if multileg == "summary" and fields.get(Tag.NO_LEGS, "").isdecimal():
            entry.legs = max(entry.legs, int(fields[Tag.NO_LEGS][:4]))
        return entry

    def _read_cum_qty(self, entry: JournalEntry, side: Fields) -> None:
        if not (text := side.get(Tag.CUM_QTY)):
            return
        cum_qty = parse_quantity("CumQty(14)", text, "status")
        # Ignore a CumQty below LastQty if it is 0, as at a venue that does not track CumQty, or if it is on a leg,
        # which may carry the CumQty of its spread. In any other fill, keep it for the CumQty check.
        if cum_qty >= entry.quantity or (cum_qty and entry.action == "fill" and entry.multileg != "leg"):
            entry.cum_qty = cum_qty
        is_unexplained = entry.action == "fill" and cum_qty > entry.quantity and entry.order_id in NO_ORDER
        if is_unexplained and self._profile.cum_qty != "unchecked":
            remedy = f'without it, nothing explains CumQty(14) {cum_qty:f}; set profile.cum_qty = "unchecked"'
            raise build_error("OrderID(37)", entry.order_id, remedy)

    def _read_multileg(self, fields: Fields, side: Fields) -> Multileg | None:
        reported = fields.get(Tag.MULTI_LEG_REPORTING_TYPE)
        value = side.get(Tag.SIDE_MULTI_LEG_REPORTING_TYPE) or reported
        if value is None and not self._profile.legs_reported:
            return None
        multileg = parse_choice("MultiLegReportingType(442)", value, _MULTILEG)
        if reported is None and fields.get(Tag.SECURITY_TYPE) == "MLEG" and self._profile.legs_reported:
            return multileg or "summary"
        if multileg == "summary" and not self._profile.legs_reported:
            remedy = "if the venue also reports each leg with 442=2, set profile.legs_reported = true"
            raise build_error("MultiLegReportingType(442)", "3", remedy)
        return multileg

    def _read_symbol(self, fields: Fields) -> str:
        symbol = parse_text(self._symbol_name, fields.get(self._symbol_tag))
        if not self._symbol_suffix_tags:
            return symbol
        suffixes = [_read_contract_field(tag, fields[tag]) for tag in self._symbol_suffix_tags if fields.get(tag)]
        return parse_text("the symbol from profile.symbol_tag", " ".join([symbol, *suffixes]))

    def _read_time(self, entry: JournalEntry, fields: Fields) -> None:
        if Tag.TRANSACT_TIME in fields:
            entry.transact_time = parse_time("TransactTime(60)", fields[Tag.TRANSACT_TIME])
        elif self._profile.transact_time_optional:
            # OrigSendingTime(122) gives a resent report the time of its first transmission.
            sending_time = fields.get(Tag.ORIG_SENDING_TIME) or fields.get(Tag.SENDING_TIME)
            entry.transact_time = parse_time("SendingTime(52)", sending_time)
            entry.is_time_estimated = True
        else:
            remedy = "to use SendingTime(52) instead, set profile.transact_time_optional = true"
            raise build_error("TransactTime(60)", None, remedy)

    def _read_terms(
        self, entry: JournalEntry, fields: Fields, side: Fields, amounts: tuple[Decimal, Decimal] | None
    ) -> None:
        """Read the contract, quantity, price and fees of a fill or correction."""
        if entry.symbol == "[N/A]":
            raise build_error("Symbol(55)", entry.symbol, "set profile.symbol_tag to the tag that names the instrument")
        last_qty = side.get(Tag.SIDE_LAST_QTY) or fields.get(Tag.LAST_QTY)
        entry.quantity, entry.price = amounts or (
            parse_quantity("LastQty(32)", last_qty, entry.action),
            parse_amount("LastPx(31)", fields.get(Tag.LAST_PX)),
        )
        entry.contract = {}
        for tag in self._contract_tags.intersection(fields):
            if value := side.get(tag) or fields[tag]:
                entry.contract[tag] = _read_contract_field(tag, value)
        if Tag.SETTL_DATE in entry.contract and fields.get(Tag.SECURITY_TYPE) not in _FORWARD_TYPES:
            del entry.contract[Tag.SETTL_DATE]  # except in a forward, it changes with the trade date
        entry.reported_fee = self._read_reported_fees(fields, side, entry.quantity)
        if entry.multileg == "summary" and entry.reported_fee:
            raise BookingError(f"spread summary {entry.exec_id} has a fee that belongs to no leg; {_FEE_REMEDY}")

    def _read_reported_fees(self, fields: Fields, side: Fields, quantity: Decimal) -> Fees | None:
        has_fee = Tag.COMMISSION in side or Tag.MISC_FEE_AMT in side or Tag.COMMISSION_AMOUNT in side
        if not has_fee or self._booking.fees != "reported":
            return None
        return _read_fees(side, quantity, side.get(Tag.CURRENCY) or fields.get(Tag.CURRENCY, ""))

    def _find_account(self, side: Fields) -> str:
        """Return the reported account, or an empty string."""
        if role := self._profile.account_party_role:
            parties = side.read_group(Tag.PARTY_ID, Tag.PARTY_ROLE)
            if accounts := {party[Tag.PARTY_ID] for party in parties if party.get(Tag.PARTY_ROLE) == str(role)}:
                return parse_text(f"the PartyID(448) with PartyRole {role}", "\x01".join(accounts))
        return parse_optional_text("Account(1)", side.get(Tag.ACCOUNT)) or ""

    def _check_default_account(self, side: Fields) -> None:
        """Raise BookingError if it is unsafe to book a fill that names no account to the default account."""
        if role := self._profile.account_party_role:
            raise build_error(f"the party with PartyRole {role}", None, "check profile.account_party_role")
        if role == 0:
            return
        for reported in side.get(Tag.PARTY_ROLE, "").split("\x01"):
            if reported in _ACCOUNT_ROLES:
                remedy = f"Parties(453) names an account; set profile.account_party_role = {reported}"
                raise build_error("Account(1)", None, remedy)


def _read_settlement(fields: Fields) -> JournalEntry:
    """Read Ordinal's News of a settlement."""
    if not (terms := SETTLEMENT_TEXT.fullmatch(fields.get(Tag.TEXT, ""))):
        raise build_error("Text(58)", fields.get(Tag.TEXT), "expected SYMBOL price P exec_id ID time T")
    exec_id, symbol = parse_text("exec_id", terms["exec_id"]), parse_text("the symbol", terms["symbol"])
    price, time = parse_amount("price", terms["price"]), parse_time("time", terms["time"])
    return JournalEntry(
        action="settlement",
        exec_id=exec_id,
        side="",
        liquidity="",
        account="",
        symbol=symbol,
        price=price,
        transact_time=time,
    )


def _is_status_answer(fields: Fields) -> bool:
    return fields.get(Tag.EXEC_TYPE) == "I" or fields.get(Tag.EXEC_TRANS_TYPE) == "3"


def _read_order(entry: JournalEntry, side: Fields) -> None:
    """Read the IDs of a report's order, and the fields that show whether its CumQty may include older fills."""
    entry.order_id = parse_optional_text("OrderID(37)", side.get(Tag.ORDER_ID))
    entry.order_lifetime_ns = _LIFETIMES.get(side.get(Tag.TIME_IN_FORCE, ""), DAY_NS)
    entry.may_inherit_cum_qty = side.get(Tag.EXEC_TYPE) == "5"
    if side.get(Tag.ORD_STATUS) not in _ENDED_STATUSES and Tag.CUM_QTY in side:
        entry.cl_ord_id = parse_optional_text("ClOrdID(11)", side.get(Tag.CL_ORD_ID)) or ""
    if Tag.ORIG_CL_ORD_ID in side and Tag.CUM_QTY in side:
        entry.orig_cl_ord_id = parse_optional_text("OrigClOrdID(41)", side[Tag.ORIG_CL_ORD_ID])
    elif side.get(Tag.EXEC_TYPE) in ("5", "D"):  # the venue has replaced or restated the order, which keeps its ClOrdID
        entry.orig_cl_ord_id = parse_optional_text("ClOrdID(11)", side.get(Tag.CL_ORD_ID))


def _read_contract_field(tag: bytes, value: str) -> str:
    return format_amount(parse_amount(f"tag {tag.decode()}", value)) if tag in _DECIMAL_TAGS else value


def _read_liquidity(side: Fields) -> str:
    for tag, meanings in _LIQUIDITY:
        if tag in side:
            return meanings.get(side[tag], "")
    return ""


def _read_fees(side: Fields, quantity: Decimal, trade_currency: str) -> Fees:
    """Sum Commission(12) and every MiscFeeAmt(137) by currency. The default currency is `trade_currency`."""
    if Tag.COMMISSION_AMOUNT in side:
        raise build_error("CommissionAmount(2640)", side[Tag.COMMISSION_AMOUNT], _FEE_REMEDY)
    commission, comm_type = parse_amount("Commission(12)", side.get(Tag.COMMISSION, "0")), side.get(Tag.COMM_TYPE, "3")
    if commission and comm_type not in ("1", "3"):  # per unit, absolute
        raise build_error("CommType(13)", comm_type, _FEE_REMEDY)
    currency = parse_currency("CommCurrency(479)", side.get(Tag.COMM_CURRENCY) or trade_currency)
    fees = [(currency, EXACT.multiply(commission, quantity if comm_type == "1" else ONE))]
    for fee in side.read_group(Tag.MISC_FEE_AMT, Tag.MISC_FEE_CURR, Tag.MISC_FEE_BASIS):
        if fee.get(Tag.MISC_FEE_BASIS, "0") != "0":
            raise build_error("MiscFeeBasis(891)", fee[Tag.MISC_FEE_BASIS], _FEE_REMEDY)
        currency = parse_currency("MiscFeeCurr(138)", fee.get(Tag.MISC_FEE_CURR) or trade_currency)
        fees.append((currency, parse_amount("MiscFeeAmt(137)", fee[Tag.MISC_FEE_AMT])))
    return sum_fees(fees)
