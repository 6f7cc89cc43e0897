"""Queries about an old order read little of the history after it, miss no change, and say what they have left out."""

import json
import re
from collections.abc import Iterator

import pytest

from exchange.hosting.engine import open_local_history
from exchange.records.trading.order_entry import TimeInForce
from exchange.streams.local.history import LocalHistory
from ordinal.errors import UsageError
from ordinal.history.order_search import Reach, find_orders, parse_until
from ordinal.history.trace import trace_order
from tests.kit.configs import demo_venue
from tests.kit.records import amend_trade, cancel_order, replace_order
from tests.ordinal.history.reporting.market import Market

pytestmark = pytest.mark.long

DAY_RECORDS = 4_000
OVERDUE = Reach(is_overdue=lambda: True)


@pytest.fixture
def scanned(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Return a list that gets the number of positions in each range that is scanned."""
    sizes: list[int] = []
    read = LocalHistory._blocks

    def note(history: LocalHistory, partition: str, first: int, end: int, *needed: object) -> Iterator[object]:
        sizes.append(end - first)
        return read(history, partition, first, end, *needed)

    monkeypatch.setattr(LocalHistory, "_blocks", note)
    return sizes


async def pass_days(market: Market, first: int, last: int) -> None:
    """Fill and end these days of January 2030."""
    for day in range(first, last + 1):
        await market.tick(f"2030-01-{day:02}T12:00:00")
        for _ in range(4):
            await market.publish("sym-1", "filler", [b"x" * 20] * (DAY_RECORDS // 4))
        await market.tick(f"2030-01-{day:02}T22:00:00")
    market.set_time(f"2030-01-{last + 1:02}T10:00:00")


async def trace(market: Market, *arguments: str) -> tuple[str, str]:
    """Return the kinds of the records, and the notices."""
    code, stdout, stderr = await market.run("trace", *arguments, "--json")
    assert code == 0, stderr
    return " ".join(json.loads(line)["kind"] for line in stdout.splitlines()), stderr


def find_id(market: Market, cl_ord_id: str) -> str:
    return find_orders(demo_venue(), open_local_history(market.data), {}, cl_ord_id, lambda *_: None)[-1].order_id


async def test_ended_orders_cost_no_later_history_and_show_amendments(market: Market, scanned: list[int]) -> None:
    async with market.running():
        await market.order("ACME-1", "maker", "SELL 5 ALFA 1000")
        await market.order("BOLT-1", "taker", "BUY 5 ALFA 1000")
        await market.order("ACME-1", "rejected", "BUY 0 ALFA 900")
        await market.order("ACME-1", "expired", "BUY 1 ALFA 900")
        await market.order("ACME-1", "replaced", "BUY 1 ALFA 900")
        request = replace_order("R", orig_cl_ord_id="replaced", quantity=2, price=900, sequence_index=0, msg_seq_num=20)
        await market.request("ACME-1", "ALFA", request)
        await market.request("ACME-1", "ALFA", cancel_order("C", orig_cl_ord_id="R", sequence_index=0, msg_seq_num=21))
        ids = {name: find_id(market, name) for name in ("maker", "taker", "rejected", "expired", "replaced")}
        cause = int(ids["taker"].removeprefix("sym-1-"))
        for day, quantity in ((1, "3"), (4, "0"), (7, "0")):
            await pass_days(market, day, day + 2)
            await market.send("sym-1", "operator", amend_trade(cause, quantity=quantity, who="ops", why="error"))
    amended = "amend_trade trade_amended amend_trade trade_amended amend_trade command_rejected"
    for identifier, kinds in {
        ids["maker"]: f"new_order order_accepted trade {amended}",
        f"{ids['taker']}-2": f"new_order order_accepted trade {amended}",
        ids["rejected"]: "new_order order_rejected",
        ids["expired"]: "new_order order_accepted order_expired",
        ids["replaced"]: "new_order order_accepted replace_order order_replaced cancel_order order_canceled",
    }.items():
        scanned.clear()
        assert (await trace(market, identifier))[0] == kinds
        assert sum(scanned) < 2 * DAY_RECORDS
        assert await trace(market, identifier, "--all") == (kinds, "")


async def test_late_request_is_found_by_its_own_id_or_by_reading_all(market: Market) -> None:
    async with market.running():
        await market.order("ACME-1", "A", "BUY 1 ALFA 900", TimeInForce.IMMEDIATE_OR_CANCEL)
        await pass_days(market, 1, 2)
        await market.request(
            "ACME-1", "ALFA", cancel_order("late", orig_cl_ord_id="A", sequence_index=0, msg_seq_num=21)
        )
    kinds, notice = await trace(market, "sym-1-6")
    assert kinds == "new_order order_accepted order_canceled"
    assert notice.startswith("sym-1-6: not searched for status requests and rejected requests after 2030-01-01T12:00")
    for arguments in (["late"], ["sym-1-6", "--all"]):
        assert (await trace(market, *arguments))[0] == f"{kinds} cancel_order cancel_rejected"


async def test_resting_order_costs_only_the_days_on_which_it_changed(market: Market, scanned: list[int]) -> None:
    async with market.running():
        await market.order("ACME-1", "A", "BUY 5 ALFA 900", TimeInForce.GOOD_TILL_CANCEL)
        await pass_days(market, 1, 11)
        await market.order("BOLT-1", "B", "SELL 2 ALFA 900")
        await pass_days(market, 12, 25)
        await market.order("BOLT-1", "C", "SELL 3 ALFA 900")
        await pass_days(market, 26, 28)
    kinds, notice = await trace(market, "sym-1-6")
    assert kinds == "new_order order_accepted order_restated trade order_restated trade"
    assert re.findall(r"from (.{10})\S+ to (.{10})", notice) == [
        ("2030-01-01", "2030-01-11"),
        ("2030-01-12", "2030-01-25"),
    ]
    assert sum(scanned) < 3 * DAY_RECORDS
    assert (await trace(market, "sym-1-6", "--all"))[0].count("order_restated") == 25
    notices: list[str] = []
    trace_order(demo_venue(), open_local_history(market.data), {}, "sym-1-6", lambda *_: None, notices.append, OVERDUE)
    assert notices[0].startswith("sym-1-6: not searched for fills or any other events after 2030-01-01T12:00")


async def test_request_that_precedes_the_restatement_of_its_order_is_not_skipped(market: Market) -> None:
    async with market.running():
        await market.order("ACME-1", "A", "BUY 5 ALFA 900", TimeInForce.GOOD_TILL_CANCEL)
        await pass_days(market, 1, 2)
        market.is_lagging = True
        await market.tick("2030-01-03T22:00:00")
        market.is_lagging = False
        request = replace_order("R", orig_cl_ord_id="A", quantity=2, price=900, sequence_index=0, msg_seq_num=20)
        await market.request("ACME-1", "ALFA", request)
        await market.request("ACME-1", "ALFA", cancel_order("C", orig_cl_ord_id="R", sequence_index=0, msg_seq_num=21))
    kinds, _ = await trace(market, "sym-1-6")
    assert kinds == "new_order order_accepted replace_order order_restated order_replaced cancel_order order_canceled"


async def test_cl_ord_id_is_searched_newest_first_and_can_be_continued(market: Market, scanned: list[int]) -> None:
    async with market.running():
        await market.order("ACME-1", "A", "BUY 0 ALFA 900")
        await market.order("ACME-1", "only", "BUY 0 ALFA 900")
        await pass_days(market, 1, 5)
        await market.order("BOLT-1", "A", "BUY 1 ALFA 900")
    kinds, notice = await trace(market, "A")
    assert (kinds, sum(scanned) < DAY_RECORDS) == ("new_order order_accepted", True)
    assert notice.startswith("A: older orders may have had this ClOrdID; the search went back to 2030-01-05T12:00")
    assert (await trace(market, "A", "--until", "2030-01-01"))[0] == "new_order order_rejected"
    assert await trace(market, "A", "--all") == ("new_order order_rejected new_order order_accepted", "")
    assert (await market.run("trace", "A", "--until", "Monday"))[2].startswith("until: 'Monday' is not allowed; ")

    log, reach = open_local_history(market.data), OVERDUE
    for day in (5, 4, 3, 2, 1):
        with pytest.raises(UsageError, match=f"only: not found yet; the search went back to 2030-01-0{day}T") as caught:
            find_orders(demo_venue(), log, {}, "only", lambda *_: None, reach=reach)
        reach = reach._replace(until=parse_until(re.findall(r"2030\S+Z", str(caught.value))[0]))
    assert find_orders(demo_venue(), log, {}, "only", lambda *_: None, reach=reach)[0].order_id == "sym-1-9"


async def test_tail_of_a_quiet_stream_scans_no_other_records(market: Market, scanned: list[int]) -> None:
    async with market.running():
        await market.order("ACME-1", "A", "BUY 1 ALFA 900")
        await pass_days(market, 1, 1)
    for options in (["--last", "5"], ["--from", "6"]):
        _, stdout, _ = await market.run("tail", "sym-1", "--stream", "orders/ACME/ACME-1", "--json", *options)
        assert (json.loads(stdout)["position"], scanned) == (6, [])
