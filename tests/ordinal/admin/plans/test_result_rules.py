"""When a result is paid, held, postponed or withdrawn, and what the partitions then receive."""

from typing import Any

import pytest
from msgspec import structs

from exchange.records.tables import InvalidKeysError
from exchange.records.trading.entities import Instrument
from exchange.records.trading.reference_data import InstrumentDelisted, PaymentHeld, ResultAnnounced
from exchange.records.trading.rules import LATEST_RULES, Rules
from exchange.reference.venue_state import VenueState
from exchange.runtime.times import SECOND_NS
from ordinal.admin.plans.notices import write_notices
from ordinal.admin.plans.plan import Wanted, find_missing_records, plan_changes
from ordinal.admin.plans.result_rules import choose_delay_s, list_doubts, plan_due_results
from ordinal.api.errors import ApiError
from ordinal.config.entity_checks import Entities
from tests.kit.configs import demo_venue

NOW_S = 1_800_000_000
"""2027-01-15 08:00:00 UTC."""
DEMO = demo_venue(clearing=True)
RAIN = Instrument(symbol="RAIN", tick="0.01", lot="1", largest_order="9", cash_settled=True)
PAID = InstrumentDelisted("RAIN", "ana", "", settlement_price="1")
WITHDRAWAL = Wanted(withdrawn_results=("RAIN",))


def at(seconds: int) -> int:
    return (NOW_S + seconds) * SECOND_NS


class Contract:
    """A venue with the contract RAIN. Times are in seconds from NOW_S."""

    def __init__(self, rules: Rules = LATEST_RULES, **keys: Any) -> None:
        self.state, self.folds = VenueState(), {"sym-1": VenueState(), "sym-2": VenueState()}
        self.apply(Wanted(DEMO.entities, DEMO.password_hashes, rules=rules))
        self.change(**keys)
        self.reconcile()

    def apply(self, wanted: Wanted) -> list[str]:
        plan = plan_changes(self.state, wanted, DEMO.facts, NOW_S, "ana")
        for record in plan.records:
            self.state.apply(record)
        return [*map(str, plan.changes), *plan.notes]

    def change(self, **keys: Any) -> list[str]:
        return self.apply(Wanted(Entities(instruments=(structs.replace(RAIN, **keys),))))

    def announce(self, delay_s: int) -> None:
        self.apply(Wanted(settled={"RAIN": "1"}, settles_at=at(delay_s), settlement_delay_s=delay_s))

    def run_timer(self, seconds: int, is_held: bool = False, up_since_s: int = 0) -> list[Any]:
        records = plan_due_results(self.state, at(seconds), is_held, at(up_since_s))
        for record in records:
            self.state.apply(record)
        return records

    def reconcile(self, partition: str = "sym-1") -> list[str]:
        records = find_missing_records(self.state, partition, self.folds[partition])
        for record in records:
            self.folds[partition].apply(record)
        assert find_missing_records(self.state, partition, self.folds[partition]) == []
        return [type(record).__name__ for record in records if "RAIN" in repr(record)]


def test_minimum_is_the_default_delay_and_no_shorter_one_is_allowed() -> None:
    guarded = structs.replace(RAIN, min_settlement_delay_s=600)
    assert [choose_delay_s(RAIN, after_s) for after_s in (0, 1)] == [0, 1]
    assert [choose_delay_s(guarded, after_s) for after_s in (0, 600, 601)] == [600, 600, 601]
    with pytest.raises(ApiError, match="after_s: 599 is below the min_settlement_delay_s of RAIN, which is 600"):
        choose_delay_s(guarded, 599)


def test_paying_at_once_is_doubtful_before_the_close_and_against_an_announcement() -> None:
    assert [*list_doubts(Contract().state, "RAIN", "1", at(0))] == ["it has no closing time"]
    rain = Contract(closes_at="2027-01-15T08:00:00Z")
    assert [*list_doubts(rain.state, "RAIN", "1", at(0) - 1)] == ["it does not close until 2027-01-15T08:00:00.000000Z"]
    rain.announce(60)
    doubts = [[*list_doubts(rain.state, "RAIN", price, at(0))] for price in ("1.0", "0")]
    assert doubts == [[], ["the announced result is 1"]]


@pytest.mark.parametrize(
    ("now_s", "expected"),
    [(3_599, []), (3_600, [PAID]), (3_660, [PAID]), (3_661, [ResultAnnounced("RAIN", "1", at(7_261), "ana")])],
)
def test_result_is_paid_on_time_or_gets_a_new_delay(now_s: int, expected: list[Any]) -> None:
    rain = Contract()
    rain.announce(3_600)
    assert rain.run_timer(now_s) == expected


@pytest.mark.parametrize(
    ("delay_s", "up_since_s", "paid_s"), [(30, 29, 59), (600, 610, 1_210), (3_600, 3_590, 4_190), (3_600, 3_001, 3_601)]
)
def test_result_that_falls_due_soon_after_an_outage_is_postponed(delay_s: int, up_since_s: int, paid_s: int) -> None:
    rain = Contract()
    rain.announce(delay_s)
    postponed = ResultAnnounced("RAIN", "1", at(paid_s), "ana")
    assert rain.run_timer(max(delay_s, up_since_s), up_since_s=up_since_s) == [postponed]
    assert rain.run_timer(paid_s, up_since_s=up_since_s) == [PAID]


def test_result_of_release_1_1_is_postponed_after_an_outage_too() -> None:
    rain = Contract()
    rain.state.apply(ResultAnnounced("RAIN", "1", at(100), "ana"))  # without a record of its delay
    assert rain.run_timer(100, up_since_s=90) == [ResultAnnounced("RAIN", "1", at(690), "ana")]
    assert rain.run_timer(690, up_since_s=90) == [PAID]


def test_result_that_falls_due_during_a_hold_gets_a_new_delay_afterwards() -> None:
    rain = Contract()
    rain.announce(30)
    rain.reconcile()
    assert rain.run_timer(29, is_held=True) == []
    assert rain.run_timer(30, is_held=True) == [PaymentHeld("RAIN", "1", at(30), "ana")]
    assert (rain.run_timer(31, is_held=True), rain.reconcile()) == ([], ["PaymentHeld"])
    assert rain.run_timer(32) == [ResultAnnounced("RAIN", "1", at(62), "ana")]
    assert (rain.reconcile(), rain.run_timer(61), rain.run_timer(62)) == (["ResultAnnounced"], [], [PAID])


def test_result_that_fell_due_during_an_unrecorded_hold_gets_a_new_delay() -> None:
    rain = Contract()
    rain.announce(30)
    outcomes = [plan_due_results(rain.state, at(35), False, at(0), held_until=at(end_s)) for end_s in (29, 30)]
    assert outcomes == [[PAID], [ResultAnnounced("RAIN", "1", at(65), "ana")]]


@pytest.mark.parametrize(
    ("price", "due_s", "headline", "text"),
    [
        ("1.0", 60, "PAYMENT_POSTPONED", "the payment at 1.0 is postponed to 2027-01-15T08:01:00"),
        ("0", 60, "RESULT_REPLACED", "the announced result 1 is replaced by 0, to be paid at 2027-01-15T08:01:00"),
        ("1", 10, "RESULT_REPLACED", "the payment at 1 is brought forward to 2027-01-15T08:00:10"),
    ],
)
def test_members_are_told_of_a_change_of_an_announced_result(price: str, due_s: int, headline: str, text: str) -> None:
    record = ResultAnnounced("RAIN", price, settles_at=at(due_s), who="bo", why="private")
    rain, upgrading = Contract(), Contract(Rules.RELEASE_1_1)
    assert [*write_notices(rain.state, record)] == []
    rain.announce(30)
    upgrading.announce(30)
    assert [*write_notices(rain.state, record)] == [(headline, f"RAIN: {text}.000000Z.", "bo")]
    assert [*write_notices(upgrading.state, record)] == []


@pytest.mark.parametrize(("minimum_s", "next_s"), [(0, 1_600), (900, 1_900)])
def test_new_minimum_moves_no_payment_and_never_shortens_a_new_delay(minimum_s: int, next_s: int) -> None:
    rain = Contract(min_settlement_delay_s=600)
    rain.announce(600)
    note = "the announced result of RAIN keeps its time, until you announce it again"
    assert (rain.change(min_settlement_delay_s=minimum_s)[-1], rain.run_timer(599)) == (note, [])
    assert rain.run_timer(1_000) == [ResultAnnounced("RAIN", "1", at(next_s), "ana")]


def test_withdrawn_result_is_not_paid_and_reaches_each_partition_once() -> None:
    rain = Contract()
    with pytest.raises(InvalidKeysError, match="has no announced result"):
        rain.apply(WITHDRAWAL)
    for delay_s in (30, 40):  # the partition sees neither announcement
        rain.announce(delay_s)
        assert (rain.apply(WITHDRAWAL), rain.apply(WITHDRAWAL)) == (["instrument[RAIN] result 1 withdrawn"], [])
        assert (rain.reconcile(), rain.run_timer(delay_s)) == (["ResultWithdrawn"], [])
    rain.change(partition="sym-2")
    assert (rain.reconcile(), rain.reconcile("sym-2")) == (["InstrumentDelisted"], ["ResultWithdrawn", "InstrumentSet"])
    rain.announce(50)
    assert (rain.reconcile("sym-2"), rain.run_timer(50)) == (["ResultAnnounced"], [PAID])
    with pytest.raises(InvalidKeysError, match="was settled at 1, which is final"):
        rain.apply(WITHDRAWAL)
