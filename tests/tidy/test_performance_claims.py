"""What the documentation concludes in words holds for the published figures. If a new run fails here, correct the text.

The claims are those of docs/performance.md, unless a test names another page.
"""

import pytest

from docs.generators.figures import PUBLISHED
from docs.generators.performance_pages import read_published
from docs.generators.performance_summaries import read_number, read_rows

PARTS = read_published()
LONE, SATURATED = "One order at a time, p50, ms", "Saturated, orders/s"
LAYOUTS = ("standard", "low-latency", "single")


def read(part: str, row: str, column: str = "standard") -> float:
    return read_number(read_rows(*PARTS[part].tables)[row][column])


def test_the_machine_has_two_cores() -> None:
    assert {part.run.machine.cores for part in PARTS.values()} == {2}


def test_latency_climbs_from_about_40_percent_of_the_saturated_rate() -> None:
    points = [it for table in PARTS["latency"].tables for it in table.points if it.target == "standard"]
    saturated = read("latency", SATURATED)
    below = [it for it in points if it.rate <= 0.4 * saturated]
    above = [it for it in points if 0.4 * saturated < it.rate < saturated]
    assert above, "bench/latency.py needs a rate between 40 % and 100 % of the saturated one"
    lowest, before, after = below[0], below[-1], above[-1]
    slope_below = (before.p50 - lowest.p50) / (before.rate - lowest.rate)
    slope_above = (after.p50 - before.p50) / (after.rate - before.rate)
    assert 0 < 2 * slope_below < slope_above


def test_an_order_costs_more_cpu_time_in_a_small_batch() -> None:
    assert read("latency", "CPU per order, one at a time, µs") > read("latency", "CPU per order, saturated, µs")


def test_quickfix_answers_sooner_unless_it_syncs_and_then_saturates_far_earlier() -> None:
    for layout in LAYOUTS:
        assert read("latency", LONE, "QuickFIX") < read("latency", LONE, layout)
        assert 2 * read("latency", SATURATED, "QuickFIX, synced") < read("latency", SATURATED, layout)


@pytest.mark.parametrize("part", ["latency", "sessions"])
@pytest.mark.parametrize("load", [LONE, "2,000 orders/s, p50, ms"])
def test_low_latency_answers_sooner_at_moderate_rates(part: str, load: str) -> None:
    assert read(part, load, "low-latency") < read(part, load, "standard")


def test_single_needs_the_least_memory() -> None:
    assert min(LAYOUTS, key=lambda layout: read("latency", "Memory after the run, MiB", layout)) == "single"


def test_the_real_venue_does_more_for_each_order() -> None:
    assert read("booking", "CPU per order, µs", "Real venue") > read("booking", "CPU per order, µs", "Bare venue")


def test_parallel_raises_the_limit_but_gains_nothing_on_two_cores() -> None:
    estimate, measured = "Orders/s with a core for each process (estimate)", "Booked orders/s on this machine"
    assert read("cores", estimate, "parallel, 4 partitions") > read("cores", estimate)
    assert read("cores", measured, "parallel, 4 partitions") < 1.05 * read("cores", measured)


@pytest.mark.parametrize("protocol", ["FIX", "WebSocket"])
@pytest.mark.parametrize("rate", ["20", "500", "2,000"])
def test_with_few_subscribers_a_trade_is_public_within_milliseconds(rate: str, protocol: str) -> None:
    assert read("market_data", f"{rate} requests/s, 10 subscribers, {protocol}") < 10


def test_many_fix_subscribers_slow_the_feed_down() -> None:
    few, many = (read("market_data", f"2,000 requests/s, {count} subscribers, FIX") for count in (10, 200))
    assert many > few


def test_orders_that_trade_cost_more_than_those_that_rest() -> None:
    trading, resting = (read("overload", "Accepted per second", f"1,500 {it}") for it in ("unanswered", "at once"))
    assert trading < resting


def test_overload_loses_no_answer_and_no_member() -> None:
    """The benchmark reports these faults without failing, and the pages do not show all of them."""
    healthy = {"Unanswered": "0", "Answered twice": "0", "Dropped members": "0", "Audit": "clean"}
    rows = [row for table in PARTS["overload"].tables for row in table.rows]
    assert [row for row in rows if row[0] in healthy and set(row[1:]) != {healthy[str(row[0])]}] == []


def test_a_cluster_answers_later_than_one_host() -> None:
    assert read("cluster", LONE, "Cluster") > read("cluster", LONE, "Local")


def test_no_figure_is_negative_but_the_lead_of_a_fill() -> None:
    tables = [table for part in PARTS.values() for table in part.tables if "fill's lead" not in table.title]
    rows = [row for table in tables for row in table.rows]
    assert [row for row in rows if any(isinstance(cell, float) and cell < 0 for cell in row)] == []


@pytest.mark.parametrize("event", ["Opening auction", "Day end", "Venue kill switch"])
def test_the_capacity_guide_plans_enough_time_for_a_large_event(event: str) -> None:
    assert read("overload", "Pause for a bystander, s", event) < 300_000 / 10_000


def test_the_capacity_guide_estimates_the_log_from_the_measured_sizes() -> None:
    guide = (PUBLISHED.parent / "venue" / "capacity.md").read_text()
    [row] = (line for line in guide.splitlines() if line.startswith("| Log of orders and clock ticks, GB a year"))
    estimates = [float(cell.replace(",", "")) for cell in row.split("|")[2:-1]]
    order_bytes = read("latency", "Log bytes per order, one at a time")
    idle_mb = read("contracts", "Idle log growth with the default `checkpoint_s`, MB per day", "1,000 of each")
    measured = [365 * (orders * order_bytes + idle_mb * 1e6) / 1e9 for orders in (10_000, 1_000_000, 10_000_000)]
    assert estimates == pytest.approx(measured, rel=0.2)
