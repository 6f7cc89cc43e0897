"""The trading counters count each event once, whatever happens to the matcher replicas."""

from decimal import Decimal

from exchange.decoding.driver import DecoderDriver
from exchange.decoding.runner import CheckpointLimits
from exchange.matching.matcher import Matcher
from exchange.streams.api import SEQUENCED, ReadRun
from exchange.telemetry.status import DecoderHostStatus, DecoderStatus
from ordinal.monitor.trading import PartitionTotals, update_totals
from tests.kit.in_process_venue import PARTITIONS, venue
from tests.kit.records import trading_status
from tests.kit.waiting import until


def replica(tag: str, tape_end: int, orders: int, started: int = 1, rewinds: int = 0) -> DecoderHostStatus:
    """Return the status of a matcher that has counted `orders` since it `started`, and a tenth of that as volume."""
    trading = trading_status(
        tape_end=tape_end,
        resting_orders=tape_end,
        phases={"ALFA": "CONTINUOUS"},
        orders={"ALFA": orders},
        volume={"ALFA": Decimal(orders) / 10},
    )
    decoder = DecoderStatus(
        kind="matcher", partition="sym-1", tag=tag, position=0, input_end=0, age_ns=0, rewinds=rewinds, trading=trading
    )
    return DecoderHostStatus(ready=True, started=started, decoders=[decoder])


def count_orders(*rounds: list[DecoderHostStatus]) -> list[Decimal | int]:
    """Return the total after each round of polls."""
    totals: dict[str, PartitionTotals] = {}
    found = []
    for statuses in rounds:
        update_totals(totals, statuses)
        found.append(totals["sym-1"].counts["orders", "ALFA"])
    return found


def test_a_pair_counts_once_whichever_replica_is_ahead() -> None:
    assert count_orders(
        [replica("a", 0, 0), replica("b", 0, 0)],
        [replica("a", 5, 5), replica("b", 3, 3)],
        [replica("a", 6, 6), replica("b", 9, 9)],
        [replica("a", 9, 9), replica("b", 9, 9)],
    ) == [0, 5, 9, 9]


def test_a_new_monitor_starts_at_zero() -> None:
    assert count_orders([replica("a", 900, 900), replica("b", 890, 40)], [replica("a", 903, 903)]) == [0, 3]


def test_failover_under_load_loses_nothing() -> None:
    assert count_orders(
        [replica("a", 100, 100), replica("b", 100, 20)],
        [replica("a", 150, 150), replica("b", 140, 60)],
        [replica("b", 145, 65)],
        [replica("b", 200, 120)],
    ) == [0, 50, 50, 100]


def test_a_restarted_replica_is_used_once_it_has_been_seen_at_the_counted_end() -> None:
    assert count_orders(
        [replica("a", 0, 0), replica("b", 0, 0)],
        [replica("a", 60, 35, started=2), replica("b", 50, 50)],
        [replica("a", 70, 45, started=2), replica("b", 70, 70)],
        [replica("a", 80, 55, started=2)],
    ) == [0, 50, 70, 80]


def test_a_replay_by_both_replicas_is_not_counted() -> None:
    assert count_orders(
        [replica("a", 1_000, 0), replica("b", 1_000, 0)],
        [replica("a", 1_010, 10), replica("b", 1_010, 10)],
        [],
        [replica("a", 1_010, 1_010, started=2), replica("b", 1_010, 1_010, rewinds=1)],
        [replica("a", 1_012, 1_012, started=2), replica("b", 1_013, 1_013, rewinds=1)],
    ) == [0, 10, 10, 10, 13]


def test_events_that_no_replica_can_place_are_left_out() -> None:
    assert count_orders(
        [replica("a", 0, 0)],
        [replica("a", 10, 10)],
        [replica("a", 14, 9, started=2)],
        [replica("a", 20, 15, started=2)],
    ) == [0, 10, 10, 16]


def test_a_total_never_falls() -> None:
    """Replica b has not yet rewound from records that a new epoch lost."""
    assert count_orders(
        [replica("a", 0, 0), replica("b", 0, 0)], [replica("b", 10, 10)], [replica("a", 11, 8)]
    ) == [0, 10, 10]  # fmt: skip


def test_volume_is_exact_and_gauges_follow_the_most_advanced_replica() -> None:
    totals: dict[str, PartitionTotals] = {}
    update_totals(totals, [replica("a", 1, 1)])
    update_totals(totals, [replica("a", 4, 4), replica("b", 2, 2)])
    assert totals["sym-1"].counts == {("orders", "ALFA"): 3, ("trades", "ALFA"): 0, ("volume", "ALFA"): Decimal("0.3")}
    assert totals["sym-1"].latest.resting_orders == 4
    update_totals(totals, [])
    assert totals["sym-1"].latest is None


async def test_a_replica_reports_no_tape_end_until_its_replay_is_complete() -> None:
    ends: list[int | None] = []

    class ObservedDriver(DecoderDriver):
        def on_records(self, run: ReadRun) -> None:
            super().on_records(run)
            if run.stream.startswith("orders/"):
                ends.append(self.live_end("tape"))

    async with venue() as running:
        acme = await running.logged_on()
        for number in range(3):
            await acme.order(f"A{number}", "buy 1 ALFA 9.90")
            await acme.frames(1)
        clients = dict.fromkeys(PARTITIONS, running._clients["matcher"])
        driver = ObservedDriver(lambda: Matcher("sym-1"), "sym-1", "b", SEQUENCED, clients, CheckpointLimits())
        assert driver.live_end("tape") is None
        await driver.start()
        await until(lambda: len(ends) == 3)
        assert ends == [None, None, 3]
