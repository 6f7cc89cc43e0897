"""Proof and recovery of holes with Ordinal's feed heartbeats and trade replay."""

from zlib import crc32

import pytest

from exchange.runtime.times import SECOND_NS
from tests.ordinal.dropcopy.recorder.harness import Harness
from tests.ordinal.dropcopy.rig import NOW


class Ordinal(Harness):
    """A session whose first fill has been verified, at log position 3."""

    def __init__(self, version: str = "FIX.4.4") -> None:
        super().__init__("ordinal", version)
        self._has_hops = version != "FIX.4.2"
        self.log_on()
        self.fill(1)
        self.beacon(1)

    def fill(self, number: int, day: int = 5) -> None:
        hops = f"627=1|628=sym-1/ACME|630={number}|" if self._has_hops else ""
        self.send("8", f"{hops}17=sym-1-{number}-1|150=F|60=2026010{day}-11:00:00.000|")

    def beacon(self, last: int, first: int = 1, day: int = 5, age: object = 0) -> None:
        numbers = range(first, last + 1)
        digest = sum(crc32(b"sym-1-%d-1" % number) for number in numbers) % 2**32
        totals = f"from {first} reports {len(numbers)} fills {len(numbers)} digest {digest:08x} tick_age_ms {age}"
        self.send("B", f"148=BEACON|33=1|58=sym-1/ACME position {last} day 2026010{day} {totals}|")

    def skip_one(self) -> None:
        self.gap_fill(self.state.next_in + 1)

    @property
    def outcome(self) -> tuple[list[str], list[str]]:
        return [it.kind for it in self.stored.holes], [it.kind for it in self.stored.resolutions]


@pytest.mark.parametrize("version", ["FIX.4.2", "FIX.4.4"])
def test_matching_totals_prove_a_hole_empty(version: str) -> None:
    venue = Ordinal(version)
    venue.skip_one()
    venue.fill(1)
    venue.fill(2)
    venue.log_on()
    assert (venue.state.recovering, venue.state.current_at) == (True, None)
    venue.beacon(2)
    assert (venue.outcome, venue.requests, venue.state.current_at) == ((["gap_fill"], ["proved_empty"]), [], NOW)


@pytest.mark.parametrize(
    "position", ["1180=sym-1/ACME|1181=2|", "116=sym-1/ACME|144=2|"], ids=["extended", "quickfixn"]
)
def test_reports_in_another_dialect_are_counted_once(position: str) -> None:
    venue = Ordinal()
    for _ in range(2):
        venue.send("8", f"{position}17=sym-1-2-1|150=F|60=20260105-11:00:00.000|")
    venue.beacon(2)
    assert (venue.outcome, venue.requests, venue.state.current_at) == (([], []), [], NOW)


def test_fix_4_2_bust_is_not_counted_as_a_fill() -> None:
    venue = Ordinal("FIX.4.2")
    venue.send("8", "17=sym-1-2-1|20=1|19=sym-1-1-1|150=1|60=20260105-11:00:00.000|")
    totals = f"from 1 reports 2 fills 1 digest {(crc32(b'sym-1-1-1') + crc32(b'sym-1-2-1')) % 2**32:08x} tick_age_ms 0"
    venue.send("B", f"148=BEACON|33=1|58=sym-1/ACME position 2 day 20260105 {totals}|")
    assert venue.outcome == ([], [])


def test_silently_omitted_fill_is_replayed_from_the_last_match() -> None:
    venue = Ordinal()
    venue.now += 60 * SECOND_NS
    venue.fill(3)
    venue.beacon(3)
    venue.answer("AQ", "748=2|750=0|")
    venue.answer("AE")
    venue.beacon(3)
    assert (venue.outcome, venue.state.current_at) == ((["totals_mismatch"], []), None)
    venue.answer("AE")
    venue.beacon(3)
    assert (venue.outcome, venue.state.current_at) == ((["totals_mismatch"], ["recovered"]), venue.now)
    assert venue.requests == ["568=5-1767614460|569=1|580=1|60=20260105-11:59:55.000000|"]


@pytest.mark.parametrize("interrupt", [Ordinal.log_on, Ordinal.skip_one])
def test_interrupted_replay_is_requested_again(interrupt) -> None:
    venue = Ordinal()
    venue.beacon(2)
    venue.answer("AQ", "748=1|750=0|")
    interrupt(venue)
    venue.now += 60 * SECOND_NS
    venue.beacon(2)
    venue.answer("AE", request=0)
    assert venue.stored.resolutions == []
    venue.answer("AQ", "750=2|58=REPLAY_UNDER_WAY|")
    venue.now += 5 * SECOND_NS
    venue.beacon(2)
    venue.answer("AQ", "748=1|750=0|")
    venue.answer("AE")
    assert [request[-16:] for request in venue.requests] == ["11:59:55.000000|"] * 3
    assert [it[:3] for it in venue.stored.resolutions] == [(4, 12, "recovered")]


@pytest.mark.parametrize(("first", "resolutions"), [(2, ["proved_empty"]), (3, [])])
def test_totals_of_a_new_day_prove_nothing_about_the_day_before(first: int, resolutions: list) -> None:
    venue = Ordinal()
    venue.skip_one()
    venue.fill(first, day=6)
    venue.beacon(first, first, day=6)
    assert venue.outcome == (["gap_fill"], resolutions)


@pytest.mark.parametrize(
    ("retained", "outcome"),
    [(2, (["totals_mismatch"], ["recovered"])), (3, (["totals_mismatch", "unrecoverable"], []))],
)
def test_replay_recovers_a_hole_only_if_its_history_is_retained(retained: int, outcome: tuple) -> None:
    venue = Ordinal()
    venue.beacon(2)
    venue.answer("AQ", f"748=0|750=1|58=HISTORY_REMOVED: sym-1/ACME is retained from {retained} on|")
    venue.beacon(2)
    assert venue.outcome == outcome


@pytest.mark.parametrize(
    ("news", "outcome"),
    [
        ("148=HISTORY_REMOVED|58=MsgSeqNum 4 to 9; sym-1/ACME 1 to 1|", (["history_removed"], ["proved_empty"])),
        ("148=HISTORY_REMOVED|58=sym-1/ACME 1 to 2|", (["unrecoverable"], [])),
        ("628=sym-1/ACME|630=2|148=NOT_DELIVERED|", (["unrecoverable"], [])),
    ],
)
def test_announced_loss_needs_an_operator_unless_it_was_received(news: str, outcome: tuple) -> None:
    venue = Ordinal()
    venue.send("B", news)
    venue.beacon(1)
    assert venue.outcome == outcome


def test_mismatch_in_fix_4_2_needs_an_operator_once() -> None:
    venue = Ordinal("FIX.4.2")
    venue.beacon(2)
    venue.beacon(2)
    assert (venue.outcome, venue.requests) == ((["unrecoverable"], []), [])


@pytest.mark.parametrize(
    "reveal", [lambda it: it.fill(1, day=6), lambda it: it.beacon(0), lambda it: it.send("B", "148=BEACON|58=none|")]
)
def test_wiped_venue_leaves_its_holes_open(reveal) -> None:
    venue = Ordinal()
    venue.log_on(1).log_on(1)
    reveal(venue)
    venue.beacon(0)
    assert venue.outcome == (["unannounced_reset", "unrecoverable"], [])


def test_announced_loss_needs_an_operator_and_positions_may_be_reused() -> None:
    venue = Ordinal()
    venue.fill(2)
    venue.beacon(2)
    text = "sym-1 lost positions 2 to 999 after 20260105-11:00:00.000000"
    for _ in range(2):
        venue.send("B", f"148=DATA_LOST|33=1|58={text}|")
    venue.send("8", "627=1|628=sym-1/ACME|630=2|17=sym-1-1000-1|150=F|60=20260105-11:30:00.000|")
    venue.beacon(1)
    assert [hole.detail for hole in venue.stored.holes if hole.kind == "unrecoverable"] == [f"DATA_LOST: {text}"]
    assert venue.requests[0].endswith("|60=20260105-10:59:55.000000|")


def test_new_database_has_lost_nothing() -> None:
    venue = Harness("ordinal", "FIX.4.4")
    venue.log_on()
    venue.send("B", "148=DATA_LOST|33=1|58=sym-1 lost positions 2 to 999 after 20260105-11:00:00.000000|")
    assert venue.stored.holes == []


@pytest.mark.parametrize(("age", "current_at"), [(40_000, NOW - 40 * SECOND_NS), ("none", None), ("?", None)])
def test_feed_is_only_as_current_as_its_last_clock_tick(age: object, current_at: int | None) -> None:
    venue = Ordinal()
    venue.beacon(1, age=age)
    assert venue.state.current_at == current_at


@pytest.mark.parametrize("version", ["FIX.4.2", "FIX.4.4"])
@pytest.mark.parametrize("times_received", [0, 1, 2])
def test_settlement_counts_once_in_the_totals(version: str, times_received: int) -> None:
    venue, hops = Ordinal(version), "627=1|628=sym-1/ACME|630=2|" if version == "FIX.4.4" else ""
    for _ in range(times_received):
        text = "BIG RAIN price 1 exec_id sym-1-2-1 time 20260105-11:30:00.000000"
        venue.send("B", f"{hops}148=CONTRACT_SETTLED|33=1|58={text}|")
    totals = f"from 1 reports 2 fills 1 digest {(crc32(b'sym-1-1-1') + crc32(b'sym-1-2-1')) % 2**32:08x} tick_age_ms 0"
    venue.send("B", f"148=BEACON|33=1|58=sym-1/ACME position 2 day 20260105 {totals}|")
    assert len(venue.stored.holes) == (0 if times_received else 1)


def start_after_uncopied_records(version: str = "FIX.4.4") -> Harness:
    """Return a new database whose first report has position 3, as after the console's status request."""
    venue = Harness("ordinal", version)
    venue.log_on()
    hops = "" if version == "FIX.4.2" else "627=1|628=sym-1/ACME|630=3|"
    venue.send("8", f"{hops}17=sym-1-3-1|150=F|60=20260105-11:00:00.000|")
    Ordinal.beacon(venue, 3, first=3)
    return venue


def test_new_database_checks_earlier_days_without_a_hole() -> None:
    venue = start_after_uncopied_records()
    venue.log_on()
    Ordinal.beacon(venue, 3, first=3)
    assert (venue.state.recovering, venue.state.current_at, len(venue.requests)) == (True, None, 2)
    venue.answer("AQ", "748=1|750=0|")
    venue.answer("AE")
    Ordinal.beacon(venue, 3, first=3)
    assert (venue.state.recovering, venue.state.current_at) == (False, NOW)
    assert (venue.stored.holes, venue.stored.resolutions) == ([], [])


def test_venue_that_is_wiped_just_after_the_check_of_earlier_days_needs_an_operator() -> None:
    venue = Harness("ordinal", "FIX.4.4")
    venue.log_on()
    venue.send("8", "627=1|628=sym-1/ACME|630=3|17=sym-1-3-1|150=F|60=20260105-11:00:00.000|")
    totals = f"from 3 reports 1 fills 1 digest {crc32(b'sym-1-3-1'):08x} tick_age_ms 0"
    venue.send("B", f"148=BEACON|33=1|58=sym-1/ACME position 4 day 20260105 {totals}|")
    venue.now += SECOND_NS
    venue.log_on(1).log_on(1)
    venue.send("8", "627=1|628=sym-1/ACME|630=3|17=sym-1-3-1|150=F|60=20260105-12:00:01.000|")
    assert [hole.kind for hole in venue.stored.holes] == ["unannounced_reset", "unrecoverable"]


def test_mismatch_during_the_check_of_earlier_days_is_a_hole() -> None:
    venue = start_after_uncopied_records()
    Ordinal.beacon(venue, 4, first=3)
    assert [(hole.kind, hole.position) for hole in venue.stored.holes] == [("totals_mismatch", 4)]


def test_earlier_days_that_cannot_be_checked_need_an_operator() -> None:
    venue = start_after_uncopied_records()
    venue.answer("AQ", "748=0|750=1|58=HISTORY_REMOVED: sym-1/ACME is retained from 3 on|")
    assert [hole.kind for hole in venue.stored.holes] == ["unrecoverable"]
    (hole,) = start_after_uncopied_records("FIX.4.2").stored.holes
    assert "does not confirm the reports of earlier days from sym-1, and FIX 4.2 has no trade replay" in hole.detail


def test_only_a_new_fix_4_2_database_says_when_its_hole_is_empty() -> None:
    (hole,) = start_after_uncopied_records("FIX.4.2").stored.holes
    assert hole.detail.endswith("; if no other client or database has ever used this session, this hole is empty")
    venue = Harness("ordinal", "FIX.4.2")
    venue.log_on()
    Ordinal.beacon(venue, 3, first=3)
    assert venue.stored.holes[0].detail.endswith("FIX 4.2 has no trade replay")


BEGINNING = (
    "148=BEACON|33=1|58=sym-1/ACME position 0 day none from 0 reports 0 fills 0 digest 00000000 tick_age_ms none|"
)


def test_beginning_of_a_fix_4_2_feed_is_neither_current_nor_a_data_loss() -> None:
    venue = Harness("ordinal", "FIX.4.2")
    for _ in range(2):  # the second time, the venue has lost the session's journal
        venue.log_on()
        venue.send("B", BEGINNING)
        assert venue.state.current_at is None
        venue.send("8", "17=sym-1-3-1|150=F|60=20260105-11:00:00.000|")
        Ordinal.beacon(venue, 3, first=3)
        assert (venue.state.current_at, venue.stored.holes) == (NOW, [])
