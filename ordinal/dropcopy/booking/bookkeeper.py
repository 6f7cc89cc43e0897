"""Decides what each report changes in the fill journal.

The books must not depend on the order in which reports arrive. A duplicate therefore adds any details that the first
report lacked, and a bust or correction that arrives before its fill waits as `pending`. `JournalEntry` defines the
terms report, amendment and dependent.
"""

from decimal import Decimal, getcontext, localcontext

from msgspec.structs import replace

from exchange.runtime.times import SECOND_NS, UtcNs
from ordinal.dropcopy.booking.changes import describe_amendment, find_standing
from ordinal.dropcopy.booking.entry import (
    CONFLICTING_AMENDMENT,
    CONFLICTING_DUPLICATE,
    CONFLICTING_HALVES,
    EXACT,
    FILL_ID_REMEDY,
    ZERO,
    BookingError,
    FillGroup,
    JournalEntry,
    build_sort_key,
    infer_resolution_ns,
    is_same_time,
    list_differences,
    sum_fees,
)
from ordinal.dropcopy.booking.fill_groups import is_repeat_or_total, split_fees, sum_quantities
from ordinal.dropcopy.booking.journal import Journal
from ordinal.dropcopy.booking.orders import OrderTotals
from ordinal.dropcopy.booking.rules import BookingRules
from ordinal.dropcopy.database.schema import Fees
from ordinal.dropcopy.remedies import format_accept_loss, format_reconcile

_ASK_VENUE = "ask the venue which is right"
_MAX_CANDIDATES = 1000
"""The most fills without an OrderID that `match_clearing_records` considers for one order."""


class Bookkeeper:
    """Books reports into a journal. Call `Journal.load_related` with the reports first."""

    def __init__(self, journal: Journal, rules: BookingRules) -> None:
        self._journal, self._rules, self._orders = journal, rules, journal.orders

    def book(self, report: JournalEntry, received_at: UtcNs) -> bool:
        """Book a report, and return False if it is a duplicate. Raise BookingError if it contradicts the journal."""
        if getcontext().prec != EXACT.prec:  # entering a context is slow, so the trade consumer does it once per page
            with localcontext(EXACT):
                return self.book(report, received_at)
        if group := report.group:
            entries = self._choose_entries(replace(report, group=None), group)
            results = [self.book(replace(it, log_position=report.log_position), received_at) for it in entries]
            return any(results)
        if (report.action == "status" or report.may_repeat_fill) and not self._is_new_fill(report):
            # This status follows the fills of a FillsGrp. An amendment that names their report can be applied now.
            if report.ref_exec_id:
                self._attach(self._journal.by_ref_exec_id.get(report.ref_exec_id, []))
            self._orders.add_status(report, report.quantity)
            return True
        if report.member and report.account:
            report.account = self._journal.accounts.find(report.member, report.account)
        identity = self._rules.identify(report)
        if known := self._journal.by_identity.get(identity):
            self._merge_duplicate(known, report, received_at)
            return False
        if self._is_booked_in_other_form(report):
            return False
        _, report.generation, _, _ = identity
        self._add(report, received_at)
        return True

    def _choose_entries(self, report: JournalEntry, group: FillGroup) -> list[JournalEntry]:
        """Return the entries to book for a report with a FillsGrp: its listed fills, or the report as a whole."""
        known = [self._journal.by_identity.get(self._rules.identify(fill)) for fill in group.fills]
        if report.action == "correction":
            self._check_other_fills(report, group, known)
            return [report]
        without_group = [report] if group.is_itemized else group.without_group
        if without_group is not None and not self._needs_listed_fills(report, group, known, without_group):
            for entry in without_group:
                entry.transact_time = entry.transact_time or report.transact_time
            return without_group
        report_id = group.fills[0].ref_exec_id
        # The report's fees are divided only among the fills that no other report has listed before.
        charged = [
            fill
            for fill, entry in zip(group.fills, known, strict=True)
            if entry is None or (report_id and entry.ref_exec_id == report_id)
        ]
        if not charged and any(entry.action == "fill" for entry in without_group or ()):
            # A later report arrived first and listed all these fills. Charge them anyway, so that the duplicate check
            # compares the fees.
            charged = group.fills
        if charged and (fees := group.read_fees(sum_quantities(charged))) is not None:
            for fill, share in zip(charged, split_fees(fees, charged), strict=True):
                fill.reported_fee = share
        return [*group.fills, replace(report, action="status", exec_id="", quantity=ZERO, ref_exec_id=report_id)]

    def _needs_listed_fills(
        self,
        report: JournalEntry,
        group: FillGroup,
        known: list[JournalEntry | None],
        without_group: list[JournalEntry],
    ) -> bool:
        """Return whether a FillsGrp must be booked fill by fill, instead of as the report's LastQty.

        `known` has the journal's entry for each listed fill, or None if its FillExecID is unknown. An unknown
        FillExecID does not prove that the fill is new: the fill may be booked under the ExecID of an earlier report.
        The order's CumQty then decides. Raises BookingError if nothing does.
        """
        pairs = list(zip(group.fills, known, strict=True))
        repeated = [entry for fill, entry in pairs if entry and entry.ref_exec_id and not list_differences(entry, fill)]
        if any(entry.ref_exec_id == group.fills[0].ref_exec_id for entry in repeated):
            return True  # this report has already been booked fill by fill
        total, new = sum_quantities(group.fills), sum_quantities([fill for fill, entry in pairs if entry is None])
        last_qty = sum_quantities([entry for entry in without_group if entry.action == "fill"])
        is_booked = any(self._rules.identify(entry) in self._journal.by_identity for entry in without_group)
        if is_booked and last_qty == total:
            return False
        if group.is_itemized and not any(entry.order_id == report.order_id for entry in repeated):
            return False
        order = self._orders.find(replace(report, multileg=None, log_position=None), report.order_id)
        if order and report.cum_qty is not None and not report.multileg:
            unexplained = order.find_unexplained(report.cum_qty)
            if group.is_itemized:
                return unexplained < total
            is_first = order.first_time is not None and report.transact_time < order.first_time
            # A group whose total exceeds CumQty is booked too, so that the CumQty check reports the contradiction.
            # Booking only a plausible LastQty would hide it.
            return not is_booked and (new <= unexplained or is_first or total > report.cum_qty + order.removed)
        has_other_fills = order is None or order.booked > total - new
        is_clear = new <= last_qty or not has_other_fills or not self._rules.profile.fill_exec_ids
        if is_clear and not group.is_itemized and not is_booked:
            return True
        raise BookingError(
            "no CumQty(14) that is checked shows which fills of the FillsGrp(1362) are new; if this venue lists each"
            " fill only once, set profile.fill_exec_ids = false"
        )

    def _check_other_fills(self, correction: JournalEntry, group: FillGroup, known: list[JournalEntry | None]) -> None:
        """Raise BookingError if the FillsGrp of a correction also changes fills other than the corrected one.

        A correction is applied to one fill only, so the changes to the other fills would be lost.
        """
        if self._rules.identify(correction) in self._journal.by_identity:
            return
        for fill, entry in zip(group.fills, known, strict=True):
            versions = [entry, *self._journal.load_dependents(entry)] if entry else []
            is_same = any(it.is_in_force and (it.quantity, it.price) == (fill.quantity, fill.price) for it in versions)
            if (entry is not None) if group.is_itemized else not is_same:
                raise BookingError(
                    f"correction {correction.exec_id} amends {correction.ref_exec_id}, but its FillsGrp(1362) also"
                    f" changes {fill.exec_id}; book a correction of each fill with `{format_reconcile()}`"
                )

    def _is_booked_in_other_form(self, report: JournalEntry) -> bool:
        """Return whether a report without a FillsGrp duplicates a report that was booked from its FillsGrp.

        Raises BookingError if the duplicate contradicts the booked fills.
        """
        if not (fills := self._journal.find_group(report)):
            return False
        fees = [fill.reported_fee for fill in fills if fill.reported_fee is not None]
        first = replace(fills[0], liquidity="", is_time_estimated=False)
        first.reported_fee = sum_fees(fee for each in fees for fee in each) if fees else None
        if is_repeat_or_total(report.quantity, report.price, fills):
            first.quantity, first.price = report.quantity, report.price
        if differences := list_differences(first, report):
            detail = f"ExecID {report.exec_id} was booked from its FillsGrp(1362): {'; '.join(differences)}"
            raise BookingError(f"{detail}; {_ASK_VENUE}", CONFLICTING_DUPLICATE)
        self._orders.add_status(report)
        return True

    def _add(self, report: JournalEntry, received_at: UtcNs) -> None:
        amendments = self._journal.by_ref_exec_id.get(report.exec_id, [])
        for amendment in amendments:
            if amendment.status != "pending" and self._rules.may_amend(amendment, report):
                detail = f"ExecID {report.exec_id} matches {amendment.action} {amendment.exec_id}, which was applied"
                raise BookingError(f"{detail} to another trade generation; {_ASK_VENUE}", CONFLICTING_AMENDMENT)
        self._journal.contracts.add(report, self._rules.contract_tags)
        self._journal.add(report)
        if report.action == "fill":
            if report.log_position is None and self._orders.is_spread(report):
                report.multileg = "leg"
            report.account = report.account or self._find_account(report)
            report.status = "summary" if report.multileg == "summary" else "booked"
            report.sort_key = build_sort_key(report)
            report.multiplier, fee_rate = self._rules.find_terms(report)
            report.fee = _compute_fee(report, report.reported_fee, fee_rate)
            self._orders.add_trade(report, report.order_id, report.quantity)
            if report.multileg != "summary":
                self._journal.changes.append(("fill", report.id, None))
                self._pair(report, received_at)
            if amendments:
                self._attach(amendments)
        elif report.action == "settlement":
            report.status, report.sort_key = "booked", build_sort_key(report)
            self._journal.changes.append(("settlement", report.id, None))
        else:
            self._attach([report])
        if report.account == self._rules.booking.placeholder_account:
            raise BookingError(f"account {report.account} is reserved; change booking.placeholder_account")

    def _find_account(self, fill: JournalEntry) -> str:
        """Return the account for a fill that names none: the account of its order's earlier reports, or the default."""
        order = self._orders.find(fill, fill.order_id)
        label = order.account if order else ""
        if fill.member:
            return self._journal.accounts.find(fill.member, label)
        return label or self._rules.booking.default_account

    def _is_new_fill(self, report: JournalEntry) -> bool:
        """Return whether the LastQty of a status report is a new fill, and not a repeat of a booked one.

        Raises BookingError if the fill is new, but the profile says that status reports carry no new fills.
        """
        if not report.may_repeat_fill or self._rules.identify(report) in self._journal.by_identity:
            return False
        order, cum_qty = self._orders.find(report, report.order_id), report.cum_qty
        if report.action == "fill":
            if order is None or cum_qty is None:
                return True
            if order.is_restarted and cum_qty <= order.first_qty:
                return False
            # The order lacks a fill, and this may be it. Only the fill at the highest CumQty counts as a repeat.
            if order.find_shortfall():
                return cum_qty != order.highest_qty
            repeats_booked_fill = report.quantity <= cum_qty - order.earlier_qty <= order.booked
            return not repeats_booked_fill
        if order is None or cum_qty is None or cum_qty > max(order.highest_qty, order.earlier_qty + order.booked):
            raise BookingError(
                f"status report {report.exec_id} has a LastQty(32) of {report.quantity:f} that is not booked; if the"
                " venue reports fills with ExecType(150) I, set profile.fills_in_status_reports = true"
            )
        return False

    def match_clearing_records(self, order: OrderTotals) -> None:
        """Explain an order's missing quantity with fills that were booked from clearing records without an OrderID.

        A fill is assigned to the order if its symbol, side, account, time and quantity fit.
        """
        with localcontext(EXACT):
            if order.first_time is None or (shortfall := order.find_shortfall()) <= 0:
                return
            # Search only between the order's first and last reports, because a fill at another time may belong to any
            # order. The margin of a second allows for a file with times in whole seconds.
            since, until = (
                order.first_time - SECOND_NS,
                min(max(order.first_time, order.last_time) + SECOND_NS, 2**63 - 1),
            )
            fills = self._journal.load_fills_without_order(order.symbol, order.side, since, until, _MAX_CANDIDATES)
            fills = [fill for fill in fills if order.account in ("", fill.account)]
            for fill in sorted(fills, key=lambda fill: fill.quantity != shortfall):
                # A busted fill counts with its original quantity, because a CumQty from before the bust includes it.
                if (self._find_quantity(fill) or fill.quantity) <= order.find_shortfall():
                    order = self._assign_order(fill, order.order_id) or order

    def book_placeholder(self, fill: JournalEntry) -> None:
        """Book the opposite of a lone half to the placeholder account."""
        side, account = "sell" if fill.side == "buy" else "buy", self._rules.booking.placeholder_account
        placeholder = JournalEntry(
            "placeholder", fill.exec_id, side, "", account, fill.symbol, transact_time=fill.transact_time
        )
        placeholder.generation, placeholder.fill_id = fill.generation, fill.id
        self._journal.add(placeholder)
        self._journal.load_dependents(fill).append(placeholder)
        self._journal.edit(fill)
        fill.pairing, fill.waiting_since = "placeholder", None
        self._derive_state(fill)

    def _merge_duplicate(self, known: JournalEntry, report: JournalEntry, received_at: UtcNs) -> None:
        """Copy into the known entry any details that only its duplicate has, such as a fee or a more precise time.

        Raises BookingError if the duplicate contradicts the known entry.
        """
        if differences := list_differences(known, report):
            remedy = f"{_ASK_VENUE}, or {FILL_ID_REMEDY}" if report.is_listed else _ASK_VENUE
            raise BookingError(f"ExecID {report.exec_id}: {'; '.join(differences)}; {remedy}", CONFLICTING_DUPLICATE)
        self._journal.contracts.add(report, self._rules.contract_tags)
        self._count_duplicate(known, report)
        # Only a pending amendment can lack its account.
        for name in ("liquidity", "order_id", "account", "client_order_id", "client", "trader"):
            if not getattr(known, name) and (value := getattr(report, name)):
                self._journal.edit(known)
                setattr(known, name, value)
        if report.trade_id and not known.trade_id:
            self._journal.edit(known)
            known.trade_id = report.trade_id
            self._journal.by_trade_id[report.trade_id].append(known)
            self._pair(known, received_at)
        timed = known if known.transact_time == report.transact_time else min(known, report, key=_rank_time)
        fee = report.reported_fee if known.reported_fee is None else known.reported_fee
        if timed.transact_time != known.transact_time or fee != known.reported_fee:
            self._journal.edit(known)
            known.transact_time, known.is_time_estimated = timed.transact_time, timed.is_time_estimated
            known.reported_fee = fee
            if known.status not in ("pending", "discarded") and known.action != "settlement":
                self._derive_state(self._journal.load_fill(known))

    def _count_duplicate(self, known: JournalEntry, report: JournalEntry) -> None:
        """Update an order's totals with the OrderID and CumQty of a duplicate fill.

        These may be new: a fill that was booked from a clearing record has no CumQty until its FIX report arrives.
        """
        if known.action == "fill" and report.order_id and report.order_id != known.order_id:
            self._assign_order(known, report.order_id, report)
        elif report.cum_qty != known.cum_qty and known.action == "fill":
            self._orders.add_status(report)

    def _assign_order(
        self, fill: JournalEntry, order_id: str, report: JournalEntry | None = None
    ) -> OrderTotals | None:
        """Move a fill's quantity to the order `order_id`, and return that order's totals.

        Either a later report has named the order, or the fill explains a quantity that the order lacks.
        """
        quantity = self._find_quantity(fill)
        self._orders.add_trade(replace(fill, cum_qty=None), fill.order_id, -quantity, is_exact=False)
        self._orders.add_trade(report or fill, order_id, quantity, is_exact=fill.is_in_force)
        if order := self._orders.find(fill, order_id):
            order.removed += sum(it.quantity for it in self._journal.load_dependents(fill) if it.action == "correction")
        self._journal.edit(fill)
        fill.order_id = order_id
        return order

    def _find_quantity(self, fill: JournalEntry) -> Decimal:
        """Return a fill's quantity after its amendments."""
        entries = [fill, *self._journal.load_dependents(fill)]
        return next((entry.quantity for entry in entries if entry.is_in_force), ZERO)

    def _pair(self, fill: JournalEntry, received_at: UtcNs) -> None:
        profile, find_generation = self._rules.profile, self._rules.find_generation
        if profile.pairing == "exec_id":
            candidates = self._journal.by_exec_id[fill.exec_id]
        elif fill.trade_id:
            candidates = self._journal.by_trade_id[fill.trade_id]
        elif profile.both_halves:
            raise BookingError(f"ExecID {fill.exec_id} has no trade ID; check profile.trade_id_tag")
        else:
            return
        for other in candidates:
            if other is fill or other.action != "fill" or other.symbol != fill.symbol:
                continue
            if find_generation(other.transact_time) != find_generation(fill.transact_time):
                continue
            if other.side == fill.side or other.quantity != fill.quantity or other.price != fill.price:
                halves = " and ".join(f"{e.exec_id} ({e.side} {e.quantity} at {e.price})" for e in (other, fill))
                raise BookingError(f"ExecIDs {halves} are halves of one trade; {_ASK_VENUE}", CONFLICTING_HALVES)
            self._journal.edit(other)
            had_placeholder = other.pairing == "placeholder"
            fill.pairing, other.pairing, other.waiting_since = "paired", "paired", None
            if had_placeholder:
                self._derive_state(other)
        if profile.both_halves and not fill.pairing:
            fill.pairing, fill.waiting_since = "waiting", received_at

    def _attach(self, amendments: list[JournalEntry]) -> None:
        """Apply each pending amendment whose fill is known, followed by any amendments of that amendment."""
        remaining = list(amendments)
        while remaining:
            amendment = remaining.pop()
            if amendment.status == "pending" and (target := self._find_target(amendment) or self._split(amendment)):
                fill = self._journal.load_fill(target)
                if amendment.order_id and not fill.order_id:
                    self._assign_order(fill, amendment.order_id)
                before, is_next_version = self._find_quantity(fill), target.is_in_force
                self._journal.load_dependents(fill).append(amendment)
                self._journal.edit(amendment)
                amendment.fill_id, amendment.account = fill.id, amendment.account or target.account
                amendment.multileg = fill.multileg
                if target is not fill:  # readers fall back to the fill's labels, which a duplicate may still add
                    amendment.client = amendment.client or target.client
                    amendment.trader = amendment.trader or target.trader
                entries = [fill, *self._journal.load_dependents(fill)]
                standing = find_standing(entries)
                self._derive_state(fill)
                self._journal.changes += describe_amendment(amendment, standing, find_standing(entries))
                self._count_amendment(amendment, fill, self._find_quantity(fill) - before, is_next_version)
                remaining += self._journal.by_ref_exec_id.get(amendment.exec_id, ())

    def _split(self, amendment: JournalEntry) -> JournalEntry | None:
        """Return the fill to amend if an amendment names a report with a FillsGrp, or None if it must stay pending.

        If the report was booked as one fill, that fill is the target. If it was booked as several:

        - A bust removes them all. This method busts all but the last fill with entries of their own, and returns the
          last. The venue might have meant only the report's LastQty, so the bust must have a net CumQty, which would
          reveal that mistake.
        - A correction stays pending, because it does not say what each of the fills becomes.
        """
        fills = [
            fill
            for fill in self._journal.list_group(amendment.ref_exec_id or "")
            if self._rules.may_amend(amendment, fill) and (fill.side, fill.symbol) == (amendment.side, amendment.symbol)
        ]
        is_verified = amendment.cum_qty is not None and self._rules.profile.cum_qty == "net" and not amendment.multileg
        if len(fills) != 1 and not (amendment.action == "bust" and is_verified):
            return None
        if len({generation for _, generation, _, _ in map(self._rules.identify, fills)}) != 1:
            return None
        *others, last = sorted(fills, key=build_sort_key)
        for fill in others:
            exec_id = f"{amendment.exec_id}/{fill.exec_id}"
            part = replace(amendment, exec_id=exec_id, ref_exec_id=fill.exec_id, cum_qty=None, identity=None)
            self._journal.add(part)
            self._attach([part])
        return last

    def _count_amendment(self, amendment: JournalEntry, fill: JournalEntry, change: Decimal, is_exact: bool) -> None:
        # Count the amendment under its own OrderID, because a replace may have given the order a new one since the
        # fill. Ignore the OrderID of a clearing record, because a clearing file may number orders differently.
        order_id = amendment.order_id if amendment.log_position else None
        report = replace(amendment, may_inherit_cum_qty=order_id not in (None, fill.order_id))
        if is_same_time(amendment.transact_time, fill.transact_time):  # the trade's time, not the amendment's
            report.is_time_estimated = True
        self._orders.add_trade(report, order_id or fill.order_id, change, is_exact)

    def _find_target(self, amendment: JournalEntry) -> JournalEntry | None:
        candidates = self._journal.by_exec_id[amendment.ref_exec_id or ""]
        targets = [entry for entry in candidates if entry is not amendment and self._rules.may_amend(amendment, entry)]
        if not targets:
            return None
        target = targets[0]
        if len(targets) > 1:
            remedy = f"book the amendment with `{format_reconcile()}` and a ref_time"
            problem = f"exists in several trade generations; {remedy}"
        elif target.action == "bust" or (target.side, target.symbol) != (amendment.side, amendment.symbol):
            problem = f"is a {target.action} of a {target.side} of {target.symbol}; {_ASK_VENUE}"
        else:
            return None if target.status == "pending" else target
        detail = f"{amendment.action} {amendment.exec_id} refers to ExecID {target.exec_id}, which {problem}"
        if amendment.id < target.id:
            detail += f"; to discard the {amendment.action}, run `{format_accept_loss(f'--amendment {amendment.id}')}`"
        raise BookingError(detail, CONFLICTING_AMENDMENT)

    def _derive_state(self, fill: JournalEntry) -> None:
        """Recompute the status, sort key and amounts of a fill and its dependents, from all their reports."""
        entries = [fill, *self._journal.load_dependents(fill)]
        versions = {entry.exec_id: entry for entry in entries if entry.action in ("fill", "correction")}
        latest = _find_latest(list(versions.values()), fill)
        if fill.ref_exec_id:
            versions[fill.ref_exec_id] = fill
        busted_at = max((entry.transact_time for entry in entries if entry.action == "bust"), default=None)
        if busted_at is not None and latest is not fill and _is_later(latest.transact_time, busted_at):
            detail = f"correction {latest.exec_id} follows the bust of ExecID {fill.exec_id}; {_ASK_VENUE}"
            raise BookingError(detail, CONFLICTING_AMENDMENT)
        sort_key, was_in_force = build_sort_key(fill), latest.is_in_force
        for entry in entries:
            self._journal.edit(entry)
            entry.sort_key, entry.multiplier = sort_key, fill.multiplier
            counts = entry is latest
            if entry.action == "placeholder":
                entry.quantity, entry.price, counts = latest.quantity, latest.price, fill.pairing == "placeholder"
            if busted_at is not None:
                entry.status = "busted"
            elif counts:
                entry.status = "summary" if fill.multileg == "summary" else "booked"
            else:
                entry.status = "replaced"
        version = latest
        while version.reported_fee is None and version is not fill and version.ref_exec_id in versions:
            version = versions.pop(version.ref_exec_id)
        if version.reported_fee is not None:
            latest.fee = version.reported_fee
        elif latest is not fill and not was_in_force:
            _, fee_rate = self._rules.find_terms(fill)
            latest.fee = _compute_fee(latest, None, fee_rate)


def _find_latest(versions: list[JournalEntry], fill: JournalEntry) -> JournalEntry:
    """Return the current version of a fill: the fill itself, or its latest correction.

    A version that another correction names is superseded. Among the rest, the latest TransactTime wins. Raises
    BookingError if two different corrections tie.
    """
    # A correction may name a fill by the ExecID of the report that listed it.
    references = (entry.ref_exec_id for entry in versions if entry is not fill)
    corrected = {fill.exec_id if reference == fill.ref_exec_id else reference for reference in references}
    *others, latest = sorted([it for it in versions if it.exec_id not in corrected] or versions, key=build_sort_key)
    for other in others:
        if other.transact_time == latest.transact_time and list_differences(other, latest):
            detail = f"corrections {other.exec_id} and {latest.exec_id} of one fill have the same TransactTime"
            remedy = f"{_ASK_VENUE}, and book a later correction with `{format_reconcile()}`"
            raise BookingError(f"{detail}; {remedy}", CONFLICTING_AMENDMENT)
    return latest


def _is_later(time: UtcNs, other: int) -> bool:
    return time > other and not is_same_time(time, other)


def _rank_time(report: JournalEntry) -> tuple[bool, int]:
    """Return a key that is lowest for the duplicate with the best time.

    Exact times come first, the most precise one first. Estimated times follow, the earliest one first.
    """
    time = report.transact_time
    return report.is_time_estimated, time if report.is_time_estimated else infer_resolution_ns(time)


def _compute_fee(entry: JournalEntry, reported: Fees | None, rate: Decimal) -> Fees:
    if reported is not None or not rate:
        return reported or ()
    multiply = EXACT.multiply
    fee = multiply(multiply(entry.quantity, entry.price.copy_abs()), multiply(entry.multiplier, rate))
    return (("", fee),) if fee else ()
