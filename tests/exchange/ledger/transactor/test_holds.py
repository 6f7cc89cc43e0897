"""Holds. The first two examples follow TigerBeetle's documentation of two-phase transfers."""

from exchange.records.ledger.operations import Chain, PlaceHold, PostHold, ReleaseHold, Transfer
from exchange.records.ledger.transactions import Entry, ExpireHold, Status
from exchange.records.platform.venue_time import ClockAccepted
from tests.kit.clearing_partition import SECOND, funded


def hold(name: str, amount: int, timeout_s: int = 0) -> PlaceHold:
    return PlaceHold(name, source="A", target="B", asset="USD", amount=amount, timeout_s=timeout_s)


def test_hold_is_posted_partly_posted_wholly_or_released() -> None:
    partition = funded(A=1000, B=0)
    for operation, *expected in (
        (hold("h1", 123), Status.OK, 1000, 123, 0),
        (PostHold("h1", "USD", 124), Status.EXCEEDS_HOLD, 1000, 123, 0),
        (PostHold("h1", "EUR", 100), Status.ASSET_MISMATCH, 1000, 123, 0),
        (PostHold("h1", "USD", 100), Status.OK, 900, 0, 100),
        (PostHold("h1", "USD", 23), Status.HOLD_POSTED, 900, 0, 100),
        (hold("h2", 123), Status.OK, 900, 123, 100),
        (PostHold("h2", "USD", 123), Status.OK, 777, 0, 223),
        (hold("h3", 123), Status.OK, 777, 123, 223),
        (ReleaseHold("h3"), Status.OK, 777, 0, 223),
        (PostHold("h3", "USD", 123), Status.HOLD_RELEASED, 777, 0, 223),
    ):
        assert [partition.submit(operation).status, *partition.balance("A"), partition.balance("B")[0]] == expected


def test_hold_needs_available_funds() -> None:
    partition = funded(A=100, B=0)
    assert partition.submit(Transfer("A", "B", "USD", 70)).status is Status.OK
    assert partition.submit(hold("h1", 50)).status is Status.INSUFFICIENT_FUNDS
    assert (partition.balance("A"), partition.balance("B")) == ((30, 0), (70, 0))


def test_deadline_is_exact_and_the_next_tick_releases_the_funds() -> None:
    partition = funded(A=100, B=0)
    partition.submit(Chain((hold("g", 10, 5), hold("h", 20, 5))))
    partition.now += 5 * SECOND - 1
    assert partition.tick() == []
    assert partition.submit(PostHold("g")).status is Status.OK
    partition.now += 1
    assert partition.submit(PostHold("h")).status is Status.HOLD_EXPIRED
    (expiry,) = partition.tick()
    assert (expiry.operation, expiry.entries) == (
        ExpireHold("h"),
        (Entry("A", asset="USD", amount=0, total=90, held=0, previous=6),),
    )
    assert partition.submit(ReleaseHold("h")).status is Status.HOLD_EXPIRED


def test_tick_expires_a_limited_number_of_holds_in_order() -> None:
    partition = funded(A=100, B=0)
    partition.set_limit("hold_expiries_per_tick", 2)
    partition.submit(Chain((hold("c", 1, 2), hold("b", 1, 2), hold("d", 1, 1), hold("a", 1))))
    partition.restart()
    assert [[each.operation.hold for each in partition.tick(3600)] for _ in range(3)] == [["d", "b"], ["c"], []]


def test_reused_name_does_not_inherit_the_old_deadline() -> None:
    partition = funded(A=100, B=0)
    partition.set_limit("deduplication_window", 1)
    partition.submit(hold("h", 1, 5))
    partition.submit(ReleaseHold("h"))
    assert [partition.submit(hold("h", 1, 9)).status for _ in range(2)] == [Status.HOLD_EXISTS, Status.OK]
    assert (len(partition.tick(5)), len(partition.tick(4))) == (0, 1)


def test_quarantined_tick_leaves_expiry_to_the_next() -> None:
    partition = funded(A=100, B=0)
    partition.submit(hold("h", 1, 1))
    partition.now += SECOND
    assert (partition.put("clock", b"", quarantined=True), len(partition.tick())) == ([], 1)


def test_no_hold_outlasts_its_timeout_after_time_is_set_back() -> None:
    partition = funded(A=100, B=0)
    start = partition.now
    partition.submit(Chain((hold("before", 1, 7200), hold("never", 1))))
    partition.tick(3600)
    partition.submit(hold("ahead", 1, 60))
    previous_time, partition.now = partition.now, start + 10 * SECOND
    assert partition.put("_time", ClockAccepted(previous_time, "ada", ""))[0].status is Status.OK
    expired = [[each.operation.hold for each in partition.tick(seconds)] for seconds in (59, 1, 7129, 1, 10**6)]
    assert expired == [[], ["ahead"], [], ["before"], []]
