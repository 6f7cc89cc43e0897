"""The rules that a partition's decoders follow, and the history of their changes (decision 157).

A release that corrects a rule must still reproduce the output of older logs. Its decoders therefore keep the old rule
until they read a LimitSet named `rules`, which the venue publishes once every process can read what the new rules
write. A log without that record follows the rules of release 1.0.

Only the table `RuleHistory` knows which release made which change. Other code asks for a change by its name:

    if market.rules.rejected_replace_reduces_order:

The changes cannot be selected one by one. The log has a single number, which stands for all the changes up to a
release. docs/internals/decoder-versions.md says how to add one.
"""

from enum import IntEnum
from typing import Self, overload

RULES = "rules"
"""The name of the LimitSet that selects the rules."""


class RuleChange:
    """A row of `RuleHistory`: a behaviour that the venue has from the rules of a release on, such as `1.5`.

    As an attribute of a venue's rules, as in `state.rules.has_news`, it is a bool that says whether they include it.
    As an attribute of the class, as in `Rules.has_news`, it is this row.
    """

    def __init__(self, release: str) -> None:
        self._release = release

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    @overload
    def __get__(self, rules: None, owner: type) -> Self: ...
    @overload
    def __get__(self, rules: "Rules", owner: type) -> bool: ...
    def __get__(self, rules: "Rules | None", owner: type) -> Self | bool:
        if rules is None:
            return self
        is_included = rules >= self.since
        setattr(rules, self._name, is_included)  # like `cached_property`, so that later reads cost no call
        return is_included

    @property
    def since(self) -> "Rules":
        """The earliest rules that include this change."""
        return Rules["RELEASE_" + self._release.replace(".", "_")]

    @property
    def requirement(self) -> str:
        """The error for a request that needs this change; see `Rules.requirement`."""
        return self.since.requirement


class RuleHistory:
    """Every change of the rules, oldest first, with what it does and what held before. A released row never changes.

    A new key of an entity has no row, because it is declared with `Since` (`additions.py`).
    """

    # Release 1.1: the matcher

    carries_all_fee_fractions = RuleChange("1.1")
    """The fraction of every fee is carried forward and charged later. Before, only a fee that was rounded to 0 was."""
    counts_positions = RuleChange("1.1")
    """The matcher counts each participant's position in each instrument. Before, only the ledger knew positions."""
    publishes_contract_terms = RuleChange("1.1")
    """A contract's terms and open interest are published, and its result can be announced. Before, it was just paid."""
    market_buy_requests_worst_cost = RuleChange("1.1")
    """A market buy that may pass offers or start an auction requests funds for that. Before, only for the book."""
    empty_market_buy_needs_funds = RuleChange("1.1")
    """A market buy that finds no offers still asks for funds. Before, even a blocked account could enter it."""
    triggered_stop_waits_for_funds = RuleChange("1.1")
    """A triggered buy stop waits for the funds that it lacks. Before, it bought only what its budget covered."""
    names_partition_shortfall = RuleChange("1.1")
    """A cancel for lack of funds says if only the partition's budget was short. Before, it always blamed the funds."""
    suspends_budgets = RuleChange("1.1")
    """A quarantined credit record suspends the budgets that it affects, until a reset. Before, they stayed in use."""
    scripts_know_latest_order = RuleChange("1.1")
    """A sandbox's step can name the order that was entered last. Before, it needed the order's position."""

    # Release 1.1: the ledger

    blocks_accounts = RuleChange("1.1")
    """An overdrawn or frozen account is blocked in the matchers. Before, only a grant of no funds stopped it."""
    schedules_submissions = RuleChange("1.1")
    """A submission that waits for a recall delays only those that depend on it. Before, its whole stream waited."""
    deduplicates_by_operations = RuleChange("1.1")
    """The deduplication window is measured in operations. Before, all transactions counted, including trades."""
    returned_funds_raise_request = RuleChange("1.1")
    """A partition's waiting request grows by what it returns. Before, two could recall the same funds in turn."""
    recall_waits_while_answered = RuleChange("1.1")
    """A wait for a recall goes on while its partition answers earlier ones. Before, it timed out regardless."""
    tracks_holdings = RuleChange("1.1")
    """The ledger keeps what each account's trades have cost. Before, it kept only the balances."""
    tracks_last_trades = RuleChange("1.1")
    """The ledger notes each partition's last booked trade, so that a read can wait for a trade. Before, it did not."""
    tracks_conversions = RuleChange("1.1")
    """The ledger notes through which partition to tell members of their settled positions. Before, it told none."""
    has_submission_options = RuleChange("1.1")
    """A submission can have options, such as its creation time or a shared reference. Before, it had none."""
    has_forced_operations = RuleChange("1.1")
    """An operation can be submitted with `force`. Before, there was no such record."""

    # Release 1.1: market data and the operator

    publishes_marks = RuleChange("1.1")
    """Market data has a mark for each instrument. Before, a valuation used the last trade price."""
    publishes_halt_reasons = RuleChange("1.1")
    """Market data has the operator's reason for a halt. Before, that was an internal note."""
    has_news = RuleChange("1.1")
    """The operator can send news to members. Before, there was no such record."""
    has_joining = RuleChange("1.1")
    """Anyone who has a join code can become a participant. Before, only the operator added participants."""
    activation_checks_rules = RuleChange("1.1")
    """`ordinal activate` refuses a venue with later rules. Before, only a FirstReleaseRetired could stop it."""

    # Release 1.2

    max_notional_bounds_worst_cost = RuleChange("1.2")
    """`max_notional` bounds the most that an order can cost. Before, it bounded its likely value, and only on entry."""
    rewording_cancels_orders = RuleChange("1.2")
    """A contract's new description cancels its orders, which were priced for the old one. Before, they stayed."""
    has_close_outs = RuleChange("1.2")
    """The operator can close out an overdrawn member's position. Before, the matcher rejected that command."""
    frozen_account_accepts_deposits = RuleChange("1.2")
    """Funds from outside can arrive in a frozen account. Before, the ledger rejected them."""
    projection_reports_moves = RuleChange("1.2")
    """A projection says when an instrument moves to another partition. Before, its records just ended."""
    has_payment_controls = RuleChange("1.2")
    """A result can be withdrawn, and the delay and any hold of its payment are recorded. Before, none of these was."""
    sends_contract_notices = RuleChange("1.2")
    """Members get news when a contract's terms or its announced result change. Before, they got none."""
    has_instrument_defaults = RuleChange("1.2")
    """The venue records defaults for new instruments. Before, there was no such record."""

    # Release 1.3

    looks_up_cl_ord_ids = RuleChange("1.3")
    """A status request can find an order by its ClOrdID alone. Before, it also needed the symbol and the side."""
    forgets_cl_ord_ids_by_age = RuleChange("1.3")
    """Matchers get the limit `remembered_order_days`. Before, only newer orders made them forget a ClOrdID."""

    # Release 1.4

    waiting_sale_valued_at_later_bid = RuleChange("1.4")
    """`max_notional` values a sale that waits at its stop or the reference price. Before, at its limit or best bid."""
    counts_market_order_after_wait = RuleChange("1.4")
    """`max_open_orders` applies again to a market order that has waited for funds. Before, only when it arrived."""
    oversized_order_can_be_reduced = RuleChange("1.4")
    """A replace may lower a total that stays above `largest_order`. Before, it was rejected."""

    # Release 1.5

    rejected_replace_reduces_order = RuleChange("1.5")
    """A replace that is rejected as stale or throttled still reduces or cancels its order. Before, the order stayed."""
    has_wide_band = RuleChange("1.5")
    """The wide band applies in auctions and before the first trade. Before, any price was allowed then."""
    operator_price_moves_band = RuleChange("1.5")
    """A new `reference_price` replaces the last trade price. Before, it counted only while there was no trade."""
    holds_band_during_stops = RuleChange("1.5")
    """With volatility auctions, the band stays while an order and its stops execute. Before, each trade moved it."""
    every_sale_valued_at_reference = RuleChange("1.5")
    """`max_notional` values every sale at no less than the reference price. Before, only a sale that waits."""
    counts_unconverted_positions = RuleChange("1.5")
    """A settled position counts as cash at once, for overdrafts and budgets. Before, only once it was converted."""
    names_silent_partitions = RuleChange("1.5")
    """`INSUFFICIENT_FUNDS` names the partitions that have not answered a recall. Before, its text left them out."""

    # Release 2.0

    replace_rejected_for_state_reduces_order = RuleChange("2.0")
    """A replace that is rejected for a state or a limit also reduces or cancels its order. Before, the order stayed."""
    retreat_overtakes_waiting_orders = RuleChange("2.0")
    """A replace that lowers a bid or raises an offer passes orders that wait for funds. Before, it waited too."""
    auction_accepts_post_only = RuleChange("2.0")
    """An auction accepts post-only orders and their replaces. Before, it rejected them with `WRONG_PHASE`."""
    publishes_band = RuleChange("2.0")
    """The price band and the end of an auction are published. Before, the tape had no record of them."""


class Rules(RuleHistory, IntEnum):
    """The values of the LimitSet named `rules`. Each includes the changes of the earlier ones."""

    RELEASE_1_0 = 1
    RELEASE_1_1 = 2
    RELEASE_1_2 = 3
    RELEASE_1_3 = 4
    RELEASE_1_4 = 5
    RELEASE_1_5 = 6
    RELEASE_2_0 = 7

    @property
    def release(self) -> str:
        """The release that introduced these rules, such as `1.1`."""
        return self.name.removeprefix("RELEASE_").replace("_", ".")

    @property
    def requirement(self) -> str:
        """The error for an input that earlier rules cannot read. It follows the name of the field or the command."""
        steps = "`ordinal status` lists the steps"
        return f"needs the rules of release {self.release}; complete the upgrade first ({steps})"


FIRST_RULES = min(Rules)
"""Those of a log that has not selected any."""
LATEST_RULES = max(Rules)


def find_rules(number: int) -> Rules:
    """Return the rules that a decoder follows after a LimitSet with this value: the nearest that it knows.

    Its snapshot must keep the number itself. A later release may have the same version of the decoder, and must then
    find its own rules in that snapshot.
    """
    return Rules(min(max(number, FIRST_RULES), LATEST_RULES))
