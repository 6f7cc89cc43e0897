"""Compares each order's CumQty(14) with its booked quantity, to detect lost reports (decision 101).

A venue can omit a report without leaving a sequence gap. The order's next report reveals the loss: after fills of 3 and
3 with a CumQty of 3 and 10, a quantity of 4 is missing.

Each order has a fixed set of totals instead of a list of its reports. The cost per report therefore does not grow with
the number of fills, and the result does not depend on the order of arrival.

An order's first known report may have a CumQty that includes earlier fills. Those fills count as missing, unless
something explains them, such as that they are older than the log.
"""

from collections.abc import Iterable
from decimal import Decimal, localcontext

import msgspec
from msgspec.structs import replace
from sqlalchemy import ColumnElement, Connection, delete, select

from exchange.runtime.times import UtcNs
from ordinal.dropcopy.booking.entry import EXACT, NO_ORDER, ZERO, JournalEntry, infer_resolution_ns
from ordinal.dropcopy.booking.rules import BookingRules
from ordinal.dropcopy.database.bulk import insert_rows, is_among
from ordinal.dropcopy.database.schema import epochs, format_amount, orders

_UNBOUNDED = Decimal("Infinity")
_LOG_START = select(epochs.c.started_at).filter_by(epoch=1)
_MAX_NAMESAKES = 100
"""The most orders that a lookup by ClOrdID reads. There may be several, because ClOrdIDs are reused on other days."""
_MAX_LEGS = 100
_MAX_IDLE_GENERATIONS = 32
"""The most trade generations that are searched for the earlier fills of an order."""


class OrderTotals(msgspec.Struct, array_like=True, gc=False):
    """The totals of one order in one symbol and side. The methods need the decimal context EXACT.

    A spread order has one more record, the *legs record*. It has no symbol or side, and counts the order's leg fills.
    """

    order_id: str
    symbol: str
    side: str
    account: str = ""
    booked: Decimal = ZERO
    """The quantity of its fills, after busts and corrections."""
    removed: Decimal = ZERO
    """The quantity that busts and corrections have taken away."""
    first_time: UtcNs | None = None
    """The time of the first report with a CumQty. Nothing is compared until there is one."""
    first_qty: Decimal = ZERO
    """The order's CumQty just before the report at `first_time`."""
    may_predate_log: bool = False
    """Whether `first_qty` may have been filled before the log began or under another OrderID, and so is not missing."""
    highest_qty: Decimal = ZERO
    last_time: UtcNs = 0
    last_qtys: tuple[Decimal, Decimal] | None = None
    """The lowest and highest CumQty of the reports at `last_time`.

    It is a range because reports with the same TransactTime are in no known order.
    """
    checksum: Decimal | None = ZERO
    """The sum of (CumQty after)² - (CumQty before)² over the order's trades. None if a trade has no CumQty.

    If no trade is missing, each trade starts at the CumQty at which another ended. The sum then telescopes to (last
    CumQty)² - (first CumQty)². For example, fills from 0 to 3 and from 3 to 10 give 9 + 91 = 10². This reveals a lost
    fill even if a bust of the same quantity was lost too, so that the quantities agree.
    """
    missing_legs: int = 0
    """In a legs record: the number of leg fills that the spread's summaries imply, but that have not arrived."""
    legs: list[str] = []
    """In a legs record: the side and symbol of each leg that has a fill."""
    leg_count: int = 0
    has_counted_fill: bool = False
    """Whether any fill was reported with a CumQty."""
    has_uncounted_fill: bool = False
    """Whether any fill was reported without a CumQty."""
    accepted: tuple[UtcNs, Decimal] | None = None
    """The time and CumQty up to which an operator has accepted the books as they are."""
    is_restarted: bool = False
    """Whether a report later than `accepted` has arrived. The totals then count only from `accepted` on."""
    cl_ord_id: str | None = None
    """The latest ClOrdID(11), while the order is open. A replace with a new OrderID finds the order by it."""
    totals_key: str | None = None
    """If a replace assigned this OrderID: the key of the original order's record, which keeps the totals for both."""

    @property
    def earlier_qty(self) -> Decimal:
        """The part of CumQty that was filled before the log or under another OrderID, which these totals may lack."""
        return self.first_qty if self.may_predate_log else ZERO

    @property
    def idle_since(self) -> UtcNs | None:
        """The time of the last report if the order ended without a trade, or else None. `prune` deletes idle orders."""
        has_traded = self.booked or self.removed or self.highest_qty or self.missing_legs or self.legs or self.accepted
        return (
            None
            if has_traded or self.totals_key or self.cl_ord_id is not None
            else max(self.last_time, self.first_time or 0)
        )

    def admit(self, time: UtcNs, cum_qty: Decimal | None) -> bool:
        """Return whether a report should be added to the totals.

        After an operator has accepted the order, the first later report restarts the totals from the accepted CumQty.
        From then on, reports from before the accepted point are ignored.
        """
        if self.accepted is None:
            return True
        if (time, cum_qty or ZERO) <= self.accepted:
            return not self.is_restarted
        if not self.is_restarted:
            self.is_restarted = self.may_predate_log = True
            self.first_time, self.first_qty = -1, self.accepted[1]
            self.booked = self.removed = self.highest_qty = self.checksum = ZERO
            self.last_qtys, self.missing_legs, self.leg_count, self.has_uncounted_fill = None, 0, 0, False
        return True

    def add_cum_qty(self, time: UtcNs, before: Decimal, after: Decimal) -> None:
        """Record the CumQty before and after a report. Call this before `add_change` for the same report."""
        if self.first_time is None:
            self.first_time, self.first_qty = time, max(ZERO, before - self.booked)
        elif time <= self.first_time:
            self.first_time, self.first_qty = time, min(self.first_qty, before)
        if after > self.highest_qty:
            self.highest_qty = after

    def add_last_qtys(self, time: UtcNs, qtys: tuple[Decimal, Decimal] | None, is_time_estimated: bool = False) -> None:
        """Update `last_time` and `last_qtys`. `qtys` is the range of CumQty after a report, or None if unknown."""
        known = self.last_qtys
        if known and qtys and (time == self.last_time or is_time_estimated):  # either report may be the later one
            self.last_time = max(self.last_time, time)
            known_low, known_high = known
            low, high = qtys
            self.last_qtys = min(known_low, low), max(known_high, high)
        elif time > self.last_time or (time == self.last_time and qtys):
            self.last_time, self.last_qtys = time, qtys

    def add_change(self, time: UtcNs, change: Decimal, cum_qty: Decimal | None) -> None:
        """Add a change of the booked quantity. `cum_qty` is the CumQty that it led to, if that is known."""
        self.booked += change
        if change < 0:
            self.removed -= change
        if cum_qty is None:
            self.checksum = None
            if self.first_time is not None and time < self.first_time:
                self.first_qty = max(ZERO, self.first_qty - change)
        elif self.checksum is not None:
            before = cum_qty - change
            self.checksum += cum_qty * cum_qty - before * before

    def find_shortfall(self) -> Decimal:
        """Return the minimum quantity that is missing from the books. It is negative if too much is booked."""
        if self.first_time is None:
            return ZERO
        total = self.earlier_qty + self.booked
        low, high = self.last_qtys or (total, total)
        # The venue sends two kinds of fill report, so one fill may be booked twice under different IDs.
        if self.has_counted_fill and self.has_uncounted_fill:
            high = min(high, self.highest_qty)
        shortfall = max(self.highest_qty - self.removed, low) - total
        return shortfall if shortfall > 0 else min(high - total, ZERO)

    def find_unexplained(self, cum_qty: Decimal) -> Decimal:
        """Return the quantity that would be missing if a report with this CumQty were not booked."""
        return max(cum_qty, self.highest_qty - self.removed) - self.earlier_qty - self.booked

    def describe_mismatch(self) -> str | None:
        """Say how the venue's reports contradict the books, if they do."""
        if self.accepted and not self.is_restarted:
            return None
        if (missing_legs := max(self.missing_legs, self.leg_count - len(self.legs))) > 0:
            return f"order {self.order_id} has a spread summary, but lacks {missing_legs} leg fills with its OrderID"
        earlier = self.earlier_qty
        total = earlier + self.booked
        if shortfall := self.find_shortfall():
            cause = (
                f"{format_amount(shortfall)} is missing" if shortfall > 0 else "a bust is missing or a fill has two IDs"
            )
            reported, explained = format_amount(total + shortfall), format_amount(total)
            problem = f"CumQty is {reported}, but the books explain {explained}, so {cause}"
        elif self.checksum is not None and self.checksum != total * total - earlier * earlier:
            problem = "the CumQty of its trades does not continue from one to the next, so reports are missing"
        else:
            return None
        return f"order {self.order_id} ({self.side} {self.symbol}): {problem}"

    def accept(self) -> None:
        """Record an operator's decision to accept the order's books as they are, up to its latest report."""
        cum_qty = self.highest_qty
        if self.last_qtys and self.last_qtys[1] != _UNBOUNDED:
            cum_qty = self.last_qtys[1]
        self.accepted, self.is_restarted = (max(self.last_time, self.first_time or 0), cum_qty), False


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(OrderTotals).decode


class Orders:
    """The orders that one transaction reads and changes. `add_*` need the decimal context EXACT."""

    def __init__(self, connection: Connection, rules: BookingRules) -> None:
        self._connection, self._rules = connection, rules
        self._is_checked = rules.profile.cum_qty != "unchecked"
        # A venue that reuses ExecIDs may reuse OrderIDs too, so orders are keyed by trade generation. A GTC order
        # therefore gets a new record in each generation.
        self._has_generations = rules.profile.exec_ids == "reused"
        self._log_start: UtcNs | None = connection.scalar(_LOG_START)
        self._stored: dict[str, bytes | None] = {}
        """The totals by key, with None for an order that is known to have no record."""
        self._used: dict[str, OrderTotals] = {}
        """The orders that `flush` writes."""
        self._keys_by_cl_ord_id: dict[str, str] = {}

    def load(self, reports: Iterable[JournalEntry]) -> None:
        """Load the reports' orders in one query. Any other order is loaded when it is needed."""
        if self._is_checked:
            self._load_keys({self._build_key(report, report.order_id) for report in reports if report.order_id})

    def read_mismatched(self, limit: int | None = None) -> dict[str, OrderTotals]:
        """Return copies of the stored orders whose reports contradict the books, by key."""
        return {key: _decode(totals) for key, totals in self._load(orders.c.mismatch.is_not(None), limit).items()}

    def read_accepted(self) -> dict[str, OrderTotals]:
        """Return copies of the stored orders that an operator has accepted, by key. It scans the whole table."""
        return {key: _decode(totals) for key, totals in self._load(orders.c.is_accepted).items()}

    def put(self, key: str, order: OrderTotals) -> None:
        """Replace an order's record."""
        self._load_keys({key})
        self._used[key] = order

    def find(self, report: JournalEntry, order_id: str | None) -> OrderTotals | None:
        """Return the record of a report's order, creating it if needed. Return None if its CumQty is not checked."""
        if order_id is None or order_id in NO_ORDER or not self._is_checked:
            return None
        key = self._build_key(report, order_id)
        if (order := self._find_by_key(key)) is None:
            symbol, side = ("", "") if report.multileg == "leg" else (report.symbol, report.side)
            order = self._used[key] = OrderTotals(order_id, symbol, side)
            if report.orig_cl_ord_id and (report.cum_qty or ZERO) > report.quantity:
                order.totals_key = self._find_replaced_key(report, report.orig_cl_ord_id)
        if order.totals_key:
            key = order.totals_key
            order = self._find_by_key(key) or order
        is_latest = report.transact_time >= order.last_time or report.is_time_estimated
        if report.log_position and is_latest and not report.is_unconfirmed:
            order.cl_ord_id = report.cl_ord_id
            if report.cl_ord_id:
                self._keys_by_cl_ord_id[report.cl_ord_id] = key
        return order

    def is_spread(self, record: JournalEntry) -> bool:
        """Return whether a clearing record belongs to a spread order, and so is the fill of a leg."""
        if not record.order_id or not self._rules.profile.legs_reported:
            return False
        return self._find_by_key(self._build_key(replace(record, multileg="leg"), record.order_id)) is not None

    def _find_by_key(self, key: str) -> OrderTotals | None:
        if key not in self._used:
            if key not in self._stored:
                self._load_keys({key})
            if not (totals := self._stored[key]):
                return None
            self._used[key] = _decode(totals)
        return self._used[key]

    def _find_replaced_key(self, report: JournalEntry, cl_ord_id: str) -> str | None:
        """Return the key of the order that a replace with a new OrderID continues, or None if it is unknown."""
        if cl_ord_id in self._keys_by_cl_ord_id:
            keys = [self._keys_by_cl_ord_id[cl_ord_id]]
        else:
            keys = list(self._load(orders.c.cl_ord_id == cl_ord_id, _MAX_NAMESAKES))
        candidates = [
            (order.last_time, key)
            for key in keys
            if (order := self._find_by_key(key)) and (order.symbol, order.side) == (report.symbol, report.side)
        ]
        return max(candidates)[1] if candidates else None

    def add_status(self, report: JournalEntry, last_qty: Decimal = ZERO) -> None:
        """Add the CumQty of a report that books nothing. If the report repeats a fill, `last_qty` is its quantity."""
        cum_qty, time = report.cum_qty, report.transact_time
        if cum_qty is None or report.order_id is None:
            return
        is_leg = report.multileg == "leg"
        if report.multileg:
            legs_key = self._build_key(replace(report, multileg="leg"), report.order_id)
            report = replace(report, multileg=None)
            # Some venues report only the legs of a spread. Nothing can then be compared with the spread's CumQty,
            # because the legs have other quantities.
            if self._find_by_key(legs_key) and not self._find_by_key(self._build_key(report, report.order_id or "")):
                return
        if not (order := self.find(report, report.order_id)) or not order.admit(time, cum_qty):
            return
        before = max(ZERO, cum_qty - last_qty)
        self._note_origin(order, report, before)
        order.add_cum_qty(time, before, cum_qty)
        if not report.is_time_estimated and not is_leg:
            order.add_last_qtys(time, (cum_qty, cum_qty))

    def add_trade(self, report: JournalEntry, order_id: str | None, change: Decimal, is_exact: bool = True) -> None:
        """Add a fill, bust or correction that changed the booked quantity of an order by `change`.

        Pass `is_exact=False` if the venue's CumQty may have changed by an amount other than `change`.
        """
        if report.multileg and report.action != "correction":
            self._count_legs(report, order_id)
        is_counted, is_leg = report.action == "fill" or self._rules.profile.cum_qty == "net", report.multileg == "leg"
        if not is_counted or not (order := self.find(replace(report, multileg=None) if is_leg else report, order_id)):
            return
        cum_qty, time = report.cum_qty, report.transact_time
        if not order.admit(time, cum_qty):
            return
        self._note_origin(order, report, None if cum_qty is None else cum_qty - change)
        qtys = None
        if is_leg:  # a leg may carry the spread's CumQty, which is only a lower bound for the leg's own
            if cum_qty is not None and report.action == "fill":
                order.add_cum_qty(time, max(ZERO, cum_qty - change), cum_qty)
            cum_qty = None
        elif cum_qty is not None:
            order.add_cum_qty(time, cum_qty - change, cum_qty)
            qtys = cum_qty, cum_qty
            order.has_counted_fill |= report.action == "fill"
        elif report.log_position is None or self._rules.profile.feed_heartbeats:
            # This comes from a clearing record or a trade replay, and has no CumQty. It may be the last of the reports
            # with its time, so any CumQty is possible after it.
            qtys = ZERO, _UNBOUNDED
            if 0 <= order.last_time - time < infer_resolution_ns(time):
                time = order.last_time
        elif report.action == "fill" and is_exact and not report.is_listed:
            order.has_uncounted_fill = True
        order.add_last_qtys(time, qtys, report.is_time_estimated)
        order.add_change(report.transact_time, change, cum_qty if is_exact else None)
        if not is_exact:
            order.removed += report.quantity

    def flush(self) -> None:
        """Write the orders. Do not use this object afterwards."""
        connection = self._connection
        if outdated := [key for key in self._used if self._stored.get(key)]:
            connection.execute(delete(orders).where(is_among(connection, orders.c.key, outdated)))
        with localcontext(EXACT):
            rows = [
                (
                    key,
                    _encode(order),
                    order.describe_mismatch(),
                    order.accepted is not None,
                    order.idle_since,
                    order.cl_ord_id,
                )
                for key, order in self._used.items()
            ]
        insert_rows(connection, orders, rows)

    def _note_origin(self, order: OrderTotals, report: JournalEntry, before: Decimal | None) -> None:
        """Record an order's account, and decide `may_predate_log`. `before` is the CumQty before `report`."""
        if report.account and report.cum_qty is not None:
            order.account = report.account
        if order.may_predate_log:
            return
        is_first = order.first_time is None or report.transact_time < order.first_time
        if self._rules.profile.fills_may_predate_log:
            lifetime, time = report.order_lifetime_ns, report.transact_time
            is_unbounded = lifetime is None or self._has_generations or (report.may_inherit_cum_qty and is_first)
            order.may_predate_log = is_unbounded or time - (lifetime or 0) < (self._log_start or time)
        if is_first and before is not None and before > order.booked and not order.may_predate_log:
            order.may_predate_log = self._has_known_origin(report, order.order_id, before - order.booked)

    def _has_known_origin(self, report: JournalEntry, order_id: str, earlier_qty: Decimal) -> bool:
        """Return whether `earlier_qty`, which was filled before an order's first report, is known not to be lost."""
        is_early = self._log_start is not None and report.transact_time < self._log_start
        if is_early and report.is_status_answer:
            return True  # the status is older than the log, so its fills are too
        if report.action in ("bust", "correction") and report.may_inherit_cum_qty:
            return True  # the amended fill is booked under another OrderID
        if not self._has_generations:
            return False
        _, generation, _, _ = self._rules.identify(report)
        for _ in range(_MAX_IDLE_GENERATIONS):
            generation = self._rules.find_generation(generation - 1)
            if earlier := self._find_by_key(f"{order_id} {generation} {report.side} {report.symbol}"):
                return earlier.earlier_qty + earlier.booked == earlier_qty
        return False

    def _count_legs(self, fill: JournalEntry, order_id: str | None) -> None:
        """Count a spread summary or a leg, whether fill or bust, in the order's legs record."""
        spread = self.find(replace(fill, multileg="leg"), order_id)
        if spread and spread.admit(fill.transact_time, None):
            spread.last_time = max(spread.last_time, fill.transact_time)
            if fill.multileg == "summary":
                spread.missing_legs += fill.legs
                spread.leg_count = max(spread.leg_count, fill.legs)
            else:
                spread.missing_legs -= 1
                if (leg := f"{fill.side} {fill.symbol}") not in spread.legs and len(spread.legs) < _MAX_LEGS:
                    spread.legs.append(leg)

    def _build_key(self, report: JournalEntry, order_id: str) -> str:
        _, generation, _, _ = self._rules.identify(report)
        if report.multileg == "leg":
            return f"{order_id} {generation} legs"
        return f"{order_id} {generation} {report.side} {report.symbol}"

    def _load_keys(self, keys: set[str]) -> None:
        if keys := keys.difference(self._stored):
            self._stored.update(dict.fromkeys(keys))
            self._load(is_among(self._connection, orders.c.key, keys))

    def _load(self, condition: ColumnElement[bool], limit: int | None = None) -> dict[str, bytes]:
        query = select(orders.c.key, orders.c.totals).where(condition).limit(limit)
        loaded = dict(self._connection.execute(query).all())
        self._stored.update(loaded)
        return loaded
