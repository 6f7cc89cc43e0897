"""The rules that a partition's decoders follow, and the history of their changes (decision 157).

A release that corrects a rule must still reproduce the output of older logs. Its decoders therefore keep the old rule
until they read a LimitSet named `rules`, which the venue publishes once every process can read what the new rules
write. A log without that record follows the rules of release 1.0.

Only the table `RuleHistory` knows which release made which change. Other code asks for a change by its name:

    if market.rules.refused_replace_reduces_order:

The changes cannot be selected one by one. The log has a single number, which stands for all the changes up to a
release. docs/internals/decoder-versions.md says how to add one.
"""

from enum import IntEnum
from typing import Self, overload

RULES = "rules"
"""The name of the LimitSet that selects the rules."""


class RuleChange:
    """A row of `RuleHistory`: a change of behaviour, and the release whose rules introduced it, such as `1.5`.

    This is a descriptor. `state.rules.has_close_outs` is a bool: whether the venue's rules include the change.
    `Rules.has_close_outs`, on the class, is the row itself.
    """

    def __init__(self, release: str) -> None:
        self._release = release

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    @overload
    def __get__(self, rules: None, owner: type) -> Self: ...
    @overload
    def __get__(self, rules: Rules, owner: type) -> bool: ...
    def __get__(self, rules: Rules | None, owner: type) -> Self | bool:
        if rules is None:
            return self
        is_included = rules >= self.since
        setattr(rules, self._name, is_included)  # cache the result, so that later reads skip this method
        return is_included

    def __bool__(self) -> bool:
        # `if Rules.has_close_outs:` is an easy typo for `if rules.has_close_outs:`. Without this error it would always
        # be true, and would apply the new rule to old logs too.
        raise TypeError(f"Rules.{self._name} is a row of the table; ask a venue's rules, as in `rules.{self._name}`")

    @property
    def since(self) -> Rules:
        """The earliest rules that include this change."""
        return Rules["RELEASE_" + self._release.replace(".", "_")]

    @property
    def requirement(self) -> str:
        """The error text for a request that needs this change, if the venue's rules do not include it yet."""
        return self.since.requirement


class RuleHistory:
    """Every change of the rules, oldest first. A row's meaning never changes once it is released.

    Each row's docstring gives the new behaviour, and then the behaviour under earlier rules. A new key of an entity
    needs no row, because it is declared with `Since` (`additions.py`). A row that only holds back a new record is
    deleted once no venue can be open without it.
    """

    # Release 1.1: the matcher

    carries_all_fee_fractions = RuleChange("1.1")
    """When a fee is rounded to minor units, the leftover fraction is always carried forward to later fills.

    Before, the fraction was carried forward only if the whole fee had been rounded to 0. Otherwise it was dropped.
    """
    counts_positions = RuleChange("1.1")
    """The matcher counts each participant's position in each instrument. Before, only the ledger knew positions."""
    publishes_contract_terms = RuleChange("1.1")
    """A contract's terms and open interest are published, and its result can be announced before it is paid.

    Before, the terms and the open interest were not published, and a result was paid without an announcement.
    """
    market_buy_requests_worst_cost = RuleChange("1.1")
    """A market buy requests funds for the worst price that it can reach.

    Before, it requested only the cost of the best offers in the book. That was too little if the order skipped some
    offers, as with self-trade prevention, or started a volatility auction.
    """
    empty_market_buy_needs_funds = RuleChange("1.1")
    """A market buy needs a minimal amount of funds even if the book has no offers.

    A blocked account has no funds, so its order is rejected. Before, a market buy that found no offers needed no funds,
    and was accepted even from a blocked account.
    """
    triggered_stop_waits_for_funds = RuleChange("1.1")
    """A triggered buy stop that lacks funds waits while the matcher requests them from the ledger.

    Before, the stop executed at once, and bought only what the partition's budget covered.
    """
    names_partition_shortfall = RuleChange("1.1")
    """A market order that runs out of budget gets a separate cancel reason if its participant has funds elsewhere.

    That reason is `INSUFFICIENT_CREDIT_IN_PARTITION`. Before, the reason was always `INSUFFICIENT_CREDIT`.
    """
    suspends_budgets = RuleChange("1.1")
    """Quarantining a record about credit suspends the budgets that it affects, until the operator resets them.

    Before, the budgets stayed in use, although the matcher and the ledger could disagree about them.
    """
    scripts_know_latest_order = RuleChange("1.1")
    """A sandbox's step can refer to the order that was entered last, as `LATEST_ORDER`.

    Before, a step had to give the order's log position.
    """

    # Release 1.1: the ledger

    blocks_accounts = RuleChange("1.1")
    """The ledger sends `BlockOrders` for an overdrawn or frozen account, and the matchers cancel its orders.

    Before, a matcher canceled the orders only when a grant said that the account had no free funds.
    """
    schedules_submissions = RuleChange("1.1")
    """A submission that waits for a recall delays only the submissions that depend on it.

    Before, it delayed all later submissions of its stream.
    """
    deduplicates_by_operations = RuleChange("1.1")
    """Only submitted operations count towards the size of the deduplication window.

    Before, all transactions counted, including trades.
    """
    returned_funds_raise_request = RuleChange("1.1")
    """If a partition returns funds while its own budget request waits, that request grows by the returned amount.

    Before, the request stayed the same. The ledger could then move the same funds back and forth between two
    partitions, until their orders timed out.
    """
    recall_waits_while_answered = RuleChange("1.1")
    """A submission keeps waiting for a recall as long as the partition is still answering earlier recalls.

    Before, the wait timed out after a fixed time, even if the partition was making progress.
    """
    tracks_holdings = RuleChange("1.1")
    """The ledger tracks what each account has paid for its holdings. Before, it kept only the balances."""
    tracks_last_trades = RuleChange("1.1")
    """The ledger records the last trade that it has booked from each partition.

    A query can thus wait until a given trade is booked. Before, the ledger did not record the last trades.
    """
    tracks_conversions = RuleChange("1.1")
    """Members are told when their positions in a settled contract are converted to cash.

    For this, the ledger records which symbol partition must deliver these reports. Before, members were not told.
    """

    # Release 1.1: market data

    publishes_marks = RuleChange("1.1")
    """Market data publishes a mark for each instrument, which valuations use as its price.

    Before, valuations used the last trade price.
    """
    publishes_halt_reasons = RuleChange("1.1")
    """Market data publishes the operator's reason for a halt. Before, the reason was only an internal note."""

    # Release 1.2

    max_notional_bounds_worst_cost = RuleChange("1.2")
    """`max_notional` applies to an order's worst possible cost. A waiting order is checked again before it trades.

    Before, the limit applied only to the order's value at its likely price, and an accepted order was not checked
    again.
    """
    rewording_cancels_orders = RuleChange("1.2")
    """Changing a contract's description cancels its orders, because they were priced for the old description.

    Before, the orders stayed in the book.
    """
    has_close_outs = RuleChange("1.2")
    """The operator can close out an overdrawn member's position. Before, the matcher rejected that command."""
    frozen_account_accepts_deposits = RuleChange("1.2")
    """A frozen account can receive deposits. Before, the ledger rejected them."""
    projection_reports_moves = RuleChange("1.2")
    """A projection gets an InstrumentMoved record when an instrument moves to another partition.

    Before, the instrument's records just stopped, without a notice.
    """
    sends_contract_notices = RuleChange("1.2")
    """Members get news when a contract's terms or its announced result change.

    Before, the venue sent no news about these changes.
    """

    # Release 1.3

    looks_up_cl_ord_ids = RuleChange("1.3")
    """A status request can find an order by its ClOrdID alone.

    Before, the request also had to give the order's symbol and side.
    """

    # Release 1.4

    waiting_sale_has_minimum_value = RuleChange("1.4")
    """The `max_notional` check assumes a minimum price for a sell order that waits for a trigger or an auction.

    That minimum is the stop price for a stop order, and the reference price for any other. Before, these orders were
    valued like any other sell order: at their limit, or at the best bid if that was higher.
    """
    counts_market_order_after_wait = RuleChange("1.4")
    """A market order that has waited for funds is checked against `max_open_orders` again.

    An auction may have begun during the wait, and in an auction a market order stays open. Before, the order was
    checked only when it arrived.
    """
    oversized_order_can_be_reduced = RuleChange("1.4")
    """A cancel/replace may reduce an order even if the new quantity is still above `largest_order`.

    Before, such a replace was rejected.
    """

    # Release 1.5

    refused_replace_reduces_order = RuleChange("1.5")
    """A cancel/replace that is rejected for time or load, such as a stale one, can still reduce or cancel its order.

    This happens if the order carries more risk than the replace asked for. Before, a rejected replace always left the
    order unchanged.
    """
    has_wide_band = RuleChange("1.5")
    """The wide band applies in auctions, and until the first trade after a listing or a halt.

    Before, any price was allowed at those times.
    """
    operator_price_moves_band = RuleChange("1.5")
    """A new `reference_price` from the operator becomes the reference price, even if the instrument has traded.

    Before, `reference_price` applied only until the instrument's first trade.
    """
    holds_band_during_stops = RuleChange("1.5")
    """With volatility auctions, the band does not move until an order and the stops that it triggers have executed.

    Before, each trade moved the band.
    """
    every_sale_valued_at_reference = RuleChange("1.5")
    """The `max_notional` check values every sell order at no less than the reference price.

    Collateralized contracts are exempt. Before, this minimum applied only to an order that waited for an auction.
    """
    counts_unconverted_positions = RuleChange("1.5")
    """When a contract is settled, its positions count as cash at once, for overdrafts and budgets.

    Before, a position counted only once the ledger had converted it to cash, which can take several clock ticks.
    """
    names_silent_partitions = RuleChange("1.5")
    """The text of an `INSUFFICIENT_FUNDS` reject names the partitions that have not answered a recall.

    Before, the text did not mention them.
    """

    # Release 2.0

    refuses_replace_for_state = RuleChange("2.0")
    """A cancel/replace that is rejected for the market's state or for a limit can still reduce or cancel its order.

    Before, only a reject for time or load could do so. Any other reject left the order unchanged.
    """
    retreat_overtakes_waiting_orders = RuleChange("2.0")
    """A cancel/replace that lowers a bid or raises an offer goes ahead of the requests that wait for funds.

    This applies only if the replace adds no quantity. Before, the replace waited behind its participant's parked
    requests, and meanwhile the order could still trade at the old price.
    """
    auction_accepts_post_only = RuleChange("2.0")
    """An auction accepts post-only orders and their replaces. Before, it rejected them with `WRONG_PHASE`."""
    publishes_band = RuleChange("2.0")
    """The price band and an auction's end time are published. Before, the tape had no record of them."""

    # Release 2.1

    day_orders_end_at_midnight = RuleChange("2.1")
    """Without `day_end`, Day orders expire at midnight, except those that were live when this rule took effect.

    Before, they never expired.
    """
    keeps_last_price = RuleChange("2.1")
    """The last trade price survives a new tick size or lot size, a move to another partition, and a delisting.

    Before, each of these made the matcher forget it.
    """
    waiting_replace_retreats = RuleChange("2.1")
    """If a cancel/replace must wait for funds, its stricter limit and its lower quantity apply at once.

    Before, the order could trade on its old terms until the wait ended.
    """
    prevents_self_trades_in_auctions = RuleChange("2.1")
    """Self-trade prevention applies to an order that joins an auction, and to every order of its group that it crosses.

    Before, it applied only to the order that started a volatility auction, and to the orders that it would then reach.
    """
    records_config_applies = RuleChange("2.1")
    """A plan from the venue's own files ends with a ConfigApplied, which distinguishes it from a command's."""


class Rules(RuleHistory, IntEnum):
    """The values of the LimitSet named `rules`. Each includes the changes of the earlier ones."""

    RELEASE_1_0 = 1
    RELEASE_1_1 = 2
    RELEASE_1_2 = 3
    RELEASE_1_3 = 4
    RELEASE_1_4 = 5
    RELEASE_1_5 = 6
    RELEASE_2_0 = 7
    RELEASE_2_1 = 8

    @property
    def release(self) -> str:
        """The release that introduced these rules, such as `1.1`."""
        return self.name.removeprefix("RELEASE_").replace("_", ".")

    @property
    def requirement(self) -> str:
        """The error text for an input that needs these rules. The name of the field or command goes before it."""
        steps = "`ordinal status` lists the steps"
        return f"needs the rules of release {self.release}; complete the upgrade first ({steps})"


FIRST_RULES = min(Rules)
"""The rules that apply to a log without a rules record."""
LATEST_RULES = max(Rules)


def find_rules(number: int) -> Rules:
    """Return the rules that a decoder follows after a LimitSet `rules` with the value `number`.

    If this release does not know the number, return the nearest rules that it does know.

    A decoder's snapshot must therefore store the number, and not this result. A later release that does know the number
    may restore the snapshot, and must then follow the rules that the number selects.
    """
    return Rules(min(max(number, FIRST_RULES), LATEST_RULES))
