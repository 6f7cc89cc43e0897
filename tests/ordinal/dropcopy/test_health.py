"""Health keeps connected, caught up and current apart."""

from dataclasses import replace

import pytest

from exchange.runtime.times import SECOND_NS
from ordinal.dropcopy.endpoints import render_metrics
from ordinal.dropcopy.health import ConsumerFacts, Facts, OpenHole, SourceFacts, assess_health, report_outage
from tests.ordinal.dropcopy.rig import NOW, make_config

OLD = NOW - 11 * SECOND_NS
HOUR = 3600 * SECOND_NS
RESOLVE_HOLE = (
    "run `ordinal dropcopy reconcile CSV --hole 3 --by NAME`"
    " or `ordinal dropcopy accept-loss --hole 3 --by NAME --why TEXT`"
)
SOURCE = SourceFacts(
    last_position=9, updated_at=NOW, connected=True, recovering=False, in_sync_at=NOW, current_at=NOW, reason=None
)
TRADES = ConsumerFacts("trades", 9, NOW, NOW)


def assess(source=SOURCE, trades=TRADES, holes=(), now=NOW, **config):
    return assess_health(Facts(source, (trades,), holes), make_config(**config), now)


def summarize(health, index):
    check = health.checks[index]
    assert health.status == ("failed" if check.code else "ok")
    assert f"ordinal_dropcopy_ready {0 if check.code else 1}.0" in render_metrics(health).decode()
    return check.connected, check.caught_up, check.current, check.code


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({}, (True, True, True, None)),
        ({"current_at": OLD}, (True, True, False, "STALE")),
        ({"current_at": None}, (True, True, False, "STALE")),
        ({"recovering": True}, (True, False, True, "RECOVERING")),
        ({"connected": False}, (False, False, False, "DISCONNECTED")),
        ({"updated_at": OLD}, (False, False, False, "NOT_RUNNING")),
        ({"updated_at": NOW + HOUR}, (False, False, False, "NOT_RUNNING")),
    ],
)
def test_source_check(change, expected):
    assert summarize(assess(replace(SOURCE, **change)), 0) == expected


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"watermark": 8, "pending_since": NOW}, (True, True, True, None)),
        ({"watermark": 8, "pending_since": OLD}, (True, False, True, "LAGGING")),
        ({"watermark": 1, "pending_since": NOW, "current_at": OLD}, (True, True, False, "STALE")),
        ({"updated_at": OLD}, (False, False, False, "NOT_RUNNING")),
        ({"stop_code": "UNREADABLE_MESSAGE"}, (True, False, False, "UNREADABLE_MESSAGE")),
        ({"name": "other"}, (False, False, False, "NOT_RUNNING")),
    ],
)
def test_consumer_check(change, expected):
    assert summarize(assess(trades=replace(TRADES, **change)), 1) == expected


def scrape(health, *names):
    samples = (line.removeprefix("ordinal_dropcopy_") for line in render_metrics(health).decode().splitlines())
    return [sample for sample in samples if sample.startswith(names)]


def test_metrics_name_each_problem():
    assert scrape(assess(), "problem") == []
    assert scrape(assess(replace(SOURCE, connected=False)), "problem") == [
        'problem{check="source",code="DISCONNECTED"} 1.0'
    ]
    assert scrape(report_outage("refused"), "problem", "watermark", "open_holes") == [
        'problem{check="database",code="DATABASE_UNAVAILABLE"} 1.0'
    ]


@pytest.mark.parametrize(
    ("trades", "expected"),
    [
        (TRADES, ['watermark{consumer="trades"} 9.0', 'stopped{consumer="trades"} 0.0']),
        (replace(TRADES, updated_at=OLD), ['watermark{consumer="trades"} 9.0']),
        (replace(TRADES, name="reporting"), ['watermark{consumer="trades"} 0.0']),
    ],
    ids=["running", "dead", "never ran, and another is disabled"],
)
def test_only_a_running_consumer_reads_as_not_stopped(trades, expected):
    assert scrape(assess(trades=trades), "watermark", "stopped") == expected


def test_a_hole_fails_before_a_consumer_reaches_it():
    assert assess(
        holes=(OpenHole(id=3, position=10, kind="gap_fill", detected_at=NOW, detail="gap fill"),)
    ).problems == [f"source: HOLE: hole 3 at log position 10: gap fill; {RESOLVE_HOLE}"]


def test_an_unrecoverable_hole_is_named_first():
    holes = (
        OpenHole(id=3, position=10, kind="gap_fill", detected_at=NOW, detail="gap fill"),
        OpenHole(id=4, position=12, kind="unrecoverable", detected_at=NOW, detail="history removed"),
    )
    assert assess(holes=holes).checks[0].reason.startswith("hole 4 at log position 12: history removed")


def test_a_hole_does_not_hide_the_state_of_its_recovery():
    source = replace(SOURCE, recovering=True, reason="the venue rejected the trade replay")
    health = assess(source, holes=(OpenHole(id=3, position=10, kind="gap_fill", detected_at=NOW, detail="gap fill"),))
    assert health.problems[0].endswith("(the venue rejected the trade replay)")


@pytest.mark.parametrize(
    ("profile", "kind", "change", "remedy"),
    [
        ("ordinal", "gap_fill", {"recovering": True}, "wait while the recorder tries to recover it"),
        ("ordinal", "gap_fill", {"connected": False}, "wait while the recorder tries to recover it"),
        ("ordinal", "gap_fill", {}, RESOLVE_HOLE),
        ("ordinal", "unrecoverable", {"recovering": True}, RESOLVE_HOLE),
        ("generic", "gap_fill", {"recovering": True}, RESOLVE_HOLE),
    ],
)
def test_a_hole_needs_an_operator_only_if_the_recorder_cannot_recover_it(profile, kind, change, remedy):
    holes = (OpenHole(id=3, position=10, kind=kind, detected_at=NOW, detail="skipped"),)
    health = assess(replace(SOURCE, **change), replace(TRADES, stop_code="HOLE"), holes, profile={"name": profile})
    assert health.checks[1].reason == f"hole 3 at log position 10: skipped; {remedy}"


def test_a_new_database_is_the_only_remedy_after_the_venue_lost_its_data():
    health = assess(
        holes=(
            OpenHole(id=3, position=10, kind="unrecoverable", detected_at=NOW, detail="data lost; use a new database"),
        )
    )
    assert health.problems == ["source: HOLE: hole 3 at log position 10: data lost; use a new database"]


def test_a_restore_of_the_venue_asks_for_a_review_of_the_lost_fills():
    hole = OpenHole(id=3, position=10, kind="unrecoverable", detected_at=NOW, detail="DATA_LOST: sym-1 lost positions")
    (problem,) = assess(holes=(hole,)).problems
    assert "lists the booked fills that the venue no longer has" in problem


def test_skipping_is_not_suggested_for_a_failed_reporting_write():
    reporting = replace(TRADES, name="reporting", stop_code="REPORTING_WRITE_FAILED", stop_detail="disk full")
    health = assess_health(Facts(SOURCE, (TRADES, reporting), ()), make_config(reporting={"directory": "x"}), NOW)
    assert health.problems == ["reporting: REPORTING_WRITE_FAILED: stopped at log position 10: disk full"]


def test_a_stale_reporting_copy_only_degrades():
    assert assess(reporting={"directory": "x"}).status == "degraded"


@pytest.mark.parametrize(("window_s", "outage_h", "remaining_h"), [(None, 0, 106), (None, 107, 0), (48 * 3600, 2, 46)])
def test_the_resend_window_starts_at_the_outage(window_s, outage_h, remaining_h):
    health = assess(now=NOW + outage_h * HOUR, profile={"name": "shared-exec-ids", "resend_window_s": window_s})
    assert health.resend_window.remaining_s == remaining_h * 3600
