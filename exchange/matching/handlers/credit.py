"""Checks orders against budgets, parks those that must wait, and deals with the ledger (docs/internals/credit.md)."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from enum import Enum, auto
from operator import attrgetter
from typing import Final

from exchange.matching.budgets import Budget, Claim, Credit, ParkedRequest, find_spent_asset
from exchange.matching.executor import Executor
from exchange.matching.fees import find_overdue_fees
from exchange.matching.funds import estimate_price
from exchange.matching.instrument import TradedInstrument, find_price_bound
from exchange.matching.live_orders import LiveOrders
from exchange.matching.market import Market
from exchange.matching.open_lots import Pair
from exchange.matching.order_book import Order
from exchange.matching.order_types import AT_THE_CLOSE, FILL_OR_KILL, MARKET, STOP, find_minimum
from exchange.matching.refused_replaces import is_retreat
from exchange.matching.self_trade import find_prevention
from exchange.matching.tape_writer import TapeWriter
from exchange.records.amounts import pack_amount, round_up, to_exact
from exchange.records.codec import decimal_text, try_decode
from exchange.records.trading.credit import (
    CREDIT,
    BlockOrders,
    BudgetInstruction,
    BudgetRequested,
    BudgetReturned,
    BudgetsClosed,
    GrantBudget,
    PositionConverted,
    PositionReported,
    RecallBudget,
    RevokeBudget,
    decode_relayed_effect,
)
from exchange.records.trading.entities import Participant
from exchange.records.trading.order_entry import BOOK_SIDES, OrderAttributes, SelfTradeMode, Side
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reject_reasons import Reject, RejectReason
from exchange.records.trading.trade_tape import CancelReason
from exchange.runtime.times import MILLISECOND_NS, SECOND_NS, UtcNs

MAX_WAIT_NS = 5 * SECOND_NS
"""How long a request may stay parked, unless `stall_timeout_ms` is shorter."""

MAX_PARKED = 2_000
"""The most requests of one participant that may be parked."""

_TOO_MANY_PARKED = Reject(RejectReason.CREDIT_UNAVAILABLE, f"{MAX_PARKED} requests are waiting for funds already")

_SUSPENDED = Reject(RejectReason.CREDIT_UNAVAILABLE, "the budgets are suspended until the operator resets them")

_BUY = Side.BUY  # looking up an enum member is slow


class Wait(Enum):
    """A result of `CreditHandler.check`: the request is valid, but the caller must park it until it has funds."""

    FOR_FUNDS = auto()


MUST_WAIT: Final = Wait.FOR_FUNDS


class CreditHandler:
    """Requests, receives and returns budgets. LiveOrders reserves them, and the Executor spends them."""

    def __init__(self, market: Market, tape: TapeWriter, live: LiveOrders, executor: Executor) -> None:
        self._market = market
        self._funds = market.funds
        self._tape = tape
        self._live = live
        self._executor = executor

    def check(
        self, participant: str, attributes: OrderAttributes, position: int, replaced: Order | None = None
    ) -> Reject | Wait | None:
        """Check the funds for a valid order or cancel/replace of a credit-checked participant.

        Return None if the request can execute now, MUST_WAIT if the caller must park it, and a reject otherwise. A
        request that lacks funds first waits while the matcher asks the ledger for more. It is rejected if the ledger's
        answer still leaves it short. While the budgets are suspended, every request is rejected at once.

        `position` is the request's log position. For a replace, `replaced` is the live order that it changes.
        """
        credit = self._funds.credit[participant]
        if credit.is_suspended:
            return _SUSPENDED
        if replaced is not None and replaced.keeps_priority(attributes):
            return None  # this replace needs no more funds, and takes no new place in the book
        instrument = self._market.instruments[attributes.symbol]
        lots = attributes.quantity - (0 if replaced is None else replaced.cum_qty)
        asset = find_spent_asset(instrument, attributes.side)
        budget = credit.budgets[asset]
        wanted: int | None
        if instrument.max_price is not None:
            least, wanted = self._find_needs(participant, attributes, lots, replaced)
            available = budget.unused + (0 if replaced is None else self._funds.collateral.find_share(replaced))
            # A blocked account must not trade, but its empty budget would not stop an order that closes a position,
            # which needs no funds. So wait for the ledger's answer, unless a grant has already shown that the account
            # is not blocked.
            if asset not in credit.granted_since_block:
                self._request(participant, asset, max(0, wanted - available))
                return MUST_WAIT
        else:
            least, wanted = self._find_costs(participant, attributes, lots, replaced)
            available = budget.unused + (0 if replaced is None else self._funds.find_reservation(replaced))
            if attributes.side is _BUY and self._market.rules.carries_all_fee_fractions:
                overdue = find_overdue_fees(self._market, participant, instrument)
                least, wanted = least + overdue, None if wanted is None else wanted + overdue
            if wanted == 0 and self._market.rules.empty_market_buy_needs_funds:
                # A market buy that finds no offers costs nothing, so even a blocked account's empty budget would cover
                # it. Give it a minimal cost. With an empty budget, it then waits for the ledger, whose answer shows
                # whether the account is blocked.
                wanted = self._funds.find_cost(participant, attributes, 1, 1)
        if (wanted is None or wanted > available) and position > budget.refused_through:
            self._request(participant, asset, None if wanted is None else wanted - available)
            return MUST_WAIT
        is_behind_others = credit.parked_stops or (credit.parked and position > next(iter(credit.parked)))
        if is_behind_others and not self._may_overtake(replaced, attributes):
            return MUST_WAIT  # so that a participant's orders execute in the order in which it sent them
        return None if least <= available else _build_reject(budget, asset, least, available)

    def _may_overtake(self, replaced: Order | None, attributes: OrderAttributes) -> bool:
        """Return whether a request may go ahead of its participant's parked requests.

        Only a retreat may: a cancel/replace that lowers a bid or raises an offer. If it waited, its order could still
        trade at the price that the member wants to leave.
        """
        return (
            replaced is not None
            and self._market.rules.retreat_overtakes_waiting_orders
            and is_retreat(replaced, attributes)
        )

    def must_park_stop(self, order: Order, position: int) -> bool:
        """Return whether a live stop that was triggered at log position `position` must wait.

        A stop waits if an earlier stop of its participant is parked. It also waits if it may need more funds and the
        ledger has yet to refuse them. In the second case, request the funds.
        """
        participant, attributes = order.participant, order.attributes
        credit, instrument = self._funds.credit.get(participant), self._market.instruments[attributes.symbol]
        if credit is None or not self._market.rules.triggered_stop_waits_for_funds:
            return False
        if attributes.order_type != STOP or attributes.side is not _BUY or instrument.auction is not None:
            return False  # only a market buy in continuous trading can spend more than it has reserved
        if instrument.max_price is not None:
            return False  # in a collateralized contract, a stop has reserved funds for its worst price
        if credit.parked_stops and order.position != next(iter(credit.parked_stops)):
            return True
        budget, bound = self._funds.find_budget(participant, attributes), order.price or None
        if position <= budget.refused_through:
            return False
        sweep_cost = self._executor.find_sweep_cost(participant, attributes, bound, order.leaves)
        wanted = self._find_most_cost(participant, attributes, bound, order.leaves, sweep_cost)
        available = budget.unused + self._funds.find_reservation(order)
        if wanted is not None and wanted <= available:
            return False
        self._request(participant, instrument.quote_asset, None if wanted is None else wanted - available)
        return True

    def _find_needs(
        self, participant: str, attributes: OrderAttributes, lots: int, replaced: Order | None
    ) -> tuple[int, int]:
        """Return the minimum and the maximum cash that an order in a collateralized contract needs.

        The order is rejected if the minimum is not available. The two amounts differ only for a market order that
        matches at once, because such an order trades for as long as its cash lasts.
        """
        collateral, instrument = self._funds.collateral, self._market.instruments[attributes.symbol]
        overdue = find_overdue_fees(self._market, participant, instrument)

        def find_need(price: int | None, lots: int) -> int:
            claim = collateral.find_claim(participant, attributes, price, lots)
            if overdue:
                at_zero, at_max = claim
                claim = Claim(at_zero + overdue, at_max) if attributes.side is _BUY else Claim(0, at_max + overdue)
            return collateral.find_need(participant, attributes.symbol, claim, replaced)

        kept_bound = 0 if replaced is None else replaced.market_bound
        bound = attributes.price or kept_bound or find_price_bound(attributes, instrument)
        if not _sweeps_book(attributes, instrument):
            return (need := find_need(bound, lots)), need
        _, opposite = instrument.sides[attributes.side]
        best, worst = opposite.best(), opposite.worst()
        if best is None or worst is None:
            return 0, 0
        reach = worst if opposite.is_within(worst, bound) and not instrument.volatility_auction_s else bound
        least_lots = lots if attributes.time_in_force == FILL_OR_KILL else max(1, find_minimum(attributes))
        return find_need(best, least_lots), find_need(reach, lots)

    def _find_costs(
        self, participant: str, attributes: OrderAttributes, lots: int, replaced: Order | None
    ) -> tuple[int, int | None]:
        """Return the minimum and the maximum funds that an order needs.

        The order is rejected if the minimum is not available. The maximum is None if it is not known. That happens for
        a buy that reaches too many price levels, or whose price cannot be estimated.
        """
        funds, instrument = self._funds, self._market.instruments[attributes.symbol]
        kept_bound = 0 if replaced is None else replaced.market_bound
        price = attributes.price or kept_bound or find_price_bound(attributes, instrument)
        if attributes.side is _BUY and _sweeps_book(attributes, instrument):
            least_lots = lots if attributes.time_in_force == FILL_OR_KILL else max(1, find_minimum(attributes))
            sweep_cost = self._executor.find_sweep_cost(participant, attributes, price, lots)
            wanted = self._find_most_cost(participant, attributes, price, lots, sweep_cost)
            if least_lots == lots:
                return sweep_cost or 0, wanted
            return self._executor.find_sweep_cost(participant, attributes, price, least_lots) or 0, wanted
        if attributes.side is _BUY and not (price := price or estimate_price(attributes, instrument)):
            return funds.find_cost(participant, attributes, 1, lots), None
        cost = funds.find_cost(participant, attributes, price or 0, lots)
        return cost, cost

    def _find_most_cost(
        self, participant: str, attributes: OrderAttributes, bound: int | None, lots: int, sweep_cost: int | None
    ) -> int | None:
        """Return the most that a market buy could spend, or None if that is not known.

        The result is usually `sweep_cost`, the cost of buying its lots from the best offers. `sweep_cost` is None if
        the order reaches too many price levels to add them up.
        """
        instrument = self._market.instruments[attributes.symbol]
        best_offer, highest_offer = instrument.book.asks.best(), instrument.book.asks.worst()
        if best_offer is None or highest_offer is None or not self._market.rules.market_buy_requests_worst_cost:
            return sweep_cost
        has_auctions = bool(instrument.volatility_auction_s)
        is_offer_through_band = has_auctions and best_offer < instrument.band.lowest
        if has_auctions and bound is not None and (bound > instrument.band.highest or is_offer_through_band):
            price = bound  # the order may start an auction, where it would reserve funds at its bound
        elif is_offer_through_band or self._may_pass_offers(participant, attributes):
            price = highest_offer if bound is None else min(bound, highest_offer)
        else:
            return sweep_cost
        return self._funds.find_cost(participant, attributes, price, lots)

    def _may_pass_offers(self, participant: str, attributes: OrderAttributes) -> bool:
        """Return whether self-trade prevention means that a market buy must be funded at its worst price.

        CANCEL_OLDEST cancels the buyer's own offers instead of trading with them. So if the buyer has such offers, the
        order may reach higher prices. For a FOK or MinQty order, any mode of self-trade prevention counts.
        """
        prevention = find_prevention(participant, attributes, self._market.self_trade_modes)
        if prevention is not None and find_minimum(attributes):
            return True  # the budget must cover the whole FOK or MinQty minimum at the worst price
        if prevention is None or prevention.mode is not SelfTradeMode.CANCEL_OLDEST:
            return False
        own_orders = self._market.participants[participant].group_live_orders()
        return any(symbol == attributes.symbol and BOOK_SIDES[side] == Side.SELL for _, symbol, side in own_orders)

    def park(self, participant: str, parked: ParkedRequest, order: Order | None = None) -> Reject | None:
        """Park a request, or return a reject if too many are parked. For a NewOrder, `order` is the new order."""
        credit = self._funds.credit[participant]
        if len(credit.parked) >= MAX_PARKED:
            return _TOO_MANY_PARKED
        credit.park(parked)
        if order is not None:
            self._live.park(order)
        return None

    def check_release(self, credit: Credit, parked: ParkedRequest, block: BlockOrders | None) -> Reject | None:
        """Return a reject if a parked request must fail even with enough funds.

        That is so if the budgets are suspended, or if the request has waited too long. It is also so if the ledger has
        just blocked the account with `block`, and the request's log position is at most `block.request`.
        """
        if credit.is_suspended:
            return _SUSPENDED
        if block is not None and parked.position <= block.request:
            return Reject(RejectReason.INSUFFICIENT_CREDIT, block.detail)
        return self.check_wait(parked.time)  # a request that has waited too long fails, as the market may have moved

    def check_wait(self, since: UtcNs) -> Reject | None:
        """Return a reject if a wait that began at `since` has timed out.

        The wait also counts as timed out if venue time has been set back, so that `since` is in the future.
        """
        limit = min(MAX_WAIT_NS, self._market.stall_timeout_ns)
        if 0 <= self._tape.now - since < limit:
            return None
        return Reject(
            RejectReason.CREDIT_UNAVAILABLE, f"the ledger did not respond within {limit // MILLISECOND_NS} ms"
        )

    def on_participant(self, participant: Participant) -> Credit | None:
        """Apply a participant's fee rates, and turn its credit check on or off.

        If this turns the check off, return the participant's last credit state.
        """
        name, credit, ended = participant.name, self._funds.credit, None
        self._market.fees.set_participant(participant)
        if not participant.credit_check and name not in credit:
            return None
        if name not in credit:
            credit[name] = Credit(self._tape.cause, self._market.participants[name])
        elif not participant.credit_check:
            self._cancel_collateralized(name)
            ended = self._close_budgets(name)
        self.reprice(self._market.participants[name].live_positions.values())
        return ended

    def suspend(self, participant: str) -> Credit:
        """Stop using a participant's budgets, cancel its orders, and return its state.

        The ledger still counts the budgets as granted, so their funds cannot be spent elsewhere. The caller must
        release the parked requests, which are then rejected.
        """
        ids = self._market.participants[participant]
        credit = self._funds.credit.setdefault(participant, Credit(self._tape.cause, ids))
        credit.is_suspended = True
        self._cancel_open_orders(participant, CancelReason.BUDGETS_SUSPENDED)
        for budget in credit.budgets.values():
            budget.amount = 0  # the amount is in doubt, so a recall must return none of it to the ledger
        return credit

    def reset(self, participant: str) -> None:
        """Start a participant's budgets afresh, here and in the ledger.

        If the participant is credit-checked, the caller must `suspend` it first.
        """
        if participant in self._funds.credit:
            self._close_budgets(participant)
            self._funds.credit[participant] = Credit(self._tape.cause, self._market.participants[participant])
        else:  # repeat the BudgetsClosed, in case the ledger missed it when the credit check was turned off
            self._tape.write_budget_report(BudgetsClosed(participant))
        for instrument in self._market.instruments.values():
            if instrument.max_price is not None and instrument.phase is not TradingPhase.DELISTED:
                self.report_position(participant, instrument.symbol)

    @contextmanager
    def bypass_budget(self, participant: str, attributes: OrderAttributes) -> Iterator[None]:
        """Let the close-out of a blocked participant trade, although its budget is empty.

        Before the order, request a budget of 0, because the ledger deducts fills only from a budget that it knows.
        After the order, give back to the ledger whatever the fills have added to the budget. The participant could
        otherwise spend these proceeds before the ledger has used them to pay the debt.
        """
        budget = self._funds.find_budget(participant, attributes)
        asset = find_spent_asset(self._market.instruments[attributes.symbol], attributes.side)
        self._request(participant, asset, 0)
        yield
        if budget.unused > 0:
            self._return_unused(participant, asset, budget)

    def report_position(self, participant: str, symbol: str) -> None:
        """Report a participant's net position to the ledger, for when the ledger cannot derive it from trades."""
        position = self._market.positions.net[symbol].get(participant, 0)
        self._tape.write_budget_report(PositionReported(participant, symbol, pack_amount(position)))

    def follow_position(self, participant: str, symbol: str) -> None:
        """Recompute a participant's reservation in a contract after a change of its net position other than a fill.

        The cause is a bust, a correction, or the contract's move to this partition. If the budget no longer covers the
        reservation, request the difference.
        """
        credit = self._funds.credit.get(participant)
        if credit is not None and symbol in credit.exposures:
            self._funds.collateral.follow_position(participant, symbol)
            self._request_deficit(participant, self._market.instruments[symbol].quote_asset)

    def list_affected(self, payload: bytes) -> list[str]:
        """Return the credit-checked participants that a quarantined ledger instruction may concern.

        If the instruction is unreadable, return all of them.
        """
        record = try_decode(decode_relayed_effect, payload)
        if isinstance(record, PositionConverted):
            return []  # it changes no budget
        return [name for name in self._funds.credit if record is None or name == record.account]

    def _close_budgets(self, participant: str) -> Credit:
        """Drop a participant's budgets, here and in the ledger, and return its last state."""
        ended = self._funds.credit.pop(participant)
        for asset in ended.budgets:
            self._funds.changed.pop((participant, asset), None)
        self._tape.write_budget_report(BudgetsClosed(participant))
        return ended

    def reprice(self, orders: Iterable[Order]) -> None:
        """Recompute the reservations of live orders after their cost has changed, and request any missing funds."""
        funds = self._funds
        affected = sorted((each for each in orders if not self._market.is_parked(each)), key=attrgetter("position"))
        if not affected:
            return
        for order in affected:
            if order.participant in funds.credit:
                funds.reprice(order)
                self._market.recount(order)
        for participant, asset in funds.changed:
            self._request_deficit(participant, asset)

    def on_instruction(self, payload: bytes) -> BudgetInstruction | None:
        """Apply an instruction of the ledger. Return it if the caller must retry the participant's parked requests."""
        record = try_decode(decode_relayed_effect, payload)
        if isinstance(record, PositionConverted):
            self._tape.write_position_settled(record)
            return None
        if record is None or (isinstance(record, GrantBudget | RevokeBudget) and int(record.amount) < 0):
            self._tape.write_input_rejected(CREDIT)
            return None
        credit = self._funds.credit.get(record.account)
        if isinstance(record, RecallBudget):
            budget = None if credit is None else credit.budgets.get(record.asset)
            self._return_unused(record.account, record.asset, budget or Budget(), record.recall)
        # Ignore an answer to a request that was made before `credit.since`. The budgets have been closed since that
        # request, so the ledger has already dropped the budget that the answer refers to.
        elif credit is not None and record.request >= credit.since and not credit.is_suspended:
            if isinstance(record, GrantBudget):
                if record.request > credit.blocked_through and self._market.rules.blocks_accounts:
                    credit.granted_since_block[record.asset] = None
                self._apply_grant(record, credit.budgets[record.asset])
            elif isinstance(record, BlockOrders):
                credit.blocked_through, credit.granted_since_block = record.request, {}
                self._cancel_open_orders(record.account, CancelReason.INSUFFICIENT_CREDIT)
            else:
                credit.budgets[record.asset].amount -= int(record.amount)
                self._request_deficit(record.account, record.asset)
            return record
        return None

    def on_tick(self) -> None:
        """Report changed reservations to the ledger, and request funds in advance for the market buys of auctions."""
        if self._funds.credit:
            for instrument in self._market.instruments.values():
                auction = instrument.auction
                if auction is not None and auction.indicated is not None and instrument.max_price is None:
                    self._request_for_auction(instrument, auction.indicated.price)
        for participant, asset in self._funds.changed:
            credit = self._funds.credit[participant]
            budget = credit.budgets[asset]
            self._tape.write_budget_report(BudgetReturned(participant, asset, 0, pack_amount(budget.reserved), 0))
            self._request_deficit(participant, asset)
            # If the participant has waiting market buys and no unused budget, as after a recall, ask for funds again.
            # Those buys have reserved only an estimate, and may cost more.
            if credit.estimates and not budget.unused:
                self._request(participant, asset, 0)
        self._funds.changed.clear()

    def _request_for_auction(self, instrument: TradedInstrument, price: int) -> None:
        """Request the further funds that an auction's market buys would need at the indicative `price`."""
        funds, market_buys = self._funds, instrument.waiting.market_buys
        if (first := market_buys.first()) is None:
            return

        def measure(order: Order) -> Pair | None:
            return (order.leaves, funds.find_reservation(order)) if order.level.side is market_buys else None

        lacking: dict[str, int] = {}
        for (participant, is_buy), own in self._market.find_open_lots(instrument).sides.items():
            lots, reserved = own.add_up("market buys", measure) if is_buy and participant in funds.credit else (0, 0)
            if lots:
                increase = funds.find_cost(participant, first.attributes, price, lots) - reserved
                if (amount := increase - funds.find_budget(participant, first.attributes).unused) > 0:
                    lacking[participant] = amount
        # Send the requests in the order of each participant's first market buy, so that the output is deterministic.
        for order in market_buys.orders():
            if not lacking:
                break
            if order.participant in lacking:
                self._request(order.participant, instrument.quote_asset, lacking.pop(order.participant))

    def _return_unused(self, participant: str, asset: str, budget: Budget, recall: int = 0) -> None:
        if returned := max(0, budget.unused):
            budget.amount -= returned
            budget.refused_through = -1  # the ledger has free funds again, so the next order may ask for them
            if self._funds.credit[participant].estimates:
                self._funds.changed[participant, asset] = None
        report = BudgetReturned(participant, asset, pack_amount(returned), pack_amount(budget.reserved), recall)
        self._tape.write_budget_report(report)

    def _apply_grant(self, grant: GrantBudget, budget: Budget) -> None:
        budget.amount += int(grant.amount)
        budget.scale, budget.is_frozen, budget.requested_at = grant.scale, grant.is_frozen, 0
        if not grant.is_short:
            self._request_deficit(grant.account, grant.asset)
            return
        budget.refused_through = grant.request
        if budget.unused < 0:
            self._cancel_uncovered(grant.account, grant.asset, budget)

    def _cancel_uncovered(self, participant: str, asset: str, budget: Budget) -> None:
        """Cancel the orders that spend from a budget, newest first, until the budget covers the remaining ones."""
        market = self._market
        for _, order in sorted(market.participants[participant].live_positions.items(), reverse=True):
            if budget.unused >= 0:
                return
            exposure = market.credit[participant].exposures.get(order.attributes.symbol)
            if exposure is not None and not exposure.reserved:
                continue  # the orders in this contract reserve nothing, so canceling one would free no funds
            spent = find_spent_asset(market.instruments[order.attributes.symbol], order.attributes.side)
            if spent == asset and not market.is_parked(order):
                self._live.cancel(order, CancelReason.INSUFFICIENT_CREDIT, ends_event=True)

    def _cancel_collateralized(self, participant: str) -> None:
        """Cancel a participant's orders in collateralized contracts, because its credit check is being turned off.

        Parked orders in these contracts are skipped. They are rejected later, when they are released.
        """
        market = self._market
        for _, order in sorted(market.participants[participant].live_positions.items()):
            if market.instruments[order.attributes.symbol].max_price is not None and not market.is_parked(order):
                self._live.cancel(order, CancelReason.CREDIT_CHECK_ENDED, ends_event=True)

    def _cancel_open_orders(self, participant: str, reason: CancelReason) -> None:
        for _, order in sorted(self._market.participants[participant].live_positions.items()):
            if not self._market.is_parked(order):
                self._live.cancel(order, reason, ends_event=True)

    def _request_deficit(self, participant: str, asset: str) -> None:
        budget = self._funds.credit[participant].budgets[asset]
        if budget.unused < 0 and budget.reserved:
            self._request(participant, asset, -budget.unused)

    def _request(self, participant: str, asset: str, amount: int | None) -> None:
        """Ask the ledger to add `amount` to a budget. None asks for all the participant's free funds.

        Do nothing while an earlier request for this budget awaits its answer and has not timed out.
        """
        budget, tape = self._funds.credit[participant].budgets[asset], self._tape
        if not budget.requested_at or self.check_wait(budget.requested_at):
            budget.requested_at = tape.now
            stored = None if amount is None else pack_amount(amount)
            tape.write_budget_report(BudgetRequested(participant, asset, tape.cause, stored))


def _sweeps_book(attributes: OrderAttributes, instrument: TradedInstrument) -> bool:
    if attributes.order_type != MARKET:
        return False
    return instrument.phase is TradingPhase.CONTINUOUS and attributes.time_in_force != AT_THE_CLOSE


def _build_reject(budget: Budget, asset: str, required: int, available: int) -> Reject:
    if budget.is_frozen:
        return Reject(RejectReason.INSUFFICIENT_CREDIT, "the operator has frozen the ledger account")
    unit = to_exact(1, budget.scale)
    required_text = decimal_text(round_up(required, unit), budget.scale).decode()
    available_text = decimal_text(max(0, available) // unit, budget.scale).decode()
    detail = f"required {required_text} {asset}, available {available_text} {asset}"
    return Reject(RejectReason.INSUFFICIENT_CREDIT, detail)
