"""Two unmodified QuickFIX clients trade on a running venue and receive exactly the expected reports."""

import re
from pathlib import Path

import pytest

from tests.kit.configs import SINGLE
from tests.kit.running_venue import running_venue
from tests.kit.stock_quickfix import StockClient

pytestmark = pytest.mark.long

BUY, SELL, LIMIT, DAY, GTC = "1", "2", "2", "0", "1"


def stripped(report: dict[int, str]) -> dict[int, str]:
    """Remove the IDs, TransactTime and TradeDate, which depend on sequencing and are checked separately."""
    return {tag: value for tag, value in report.items() if tag not in (17, 37, 60, 75, 527)}


async def test_two_stock_clients_cross_an_order_and_cancel_the_rest(scratch: Path) -> None:
    with running_venue(scratch / "data") as venue:
        port = venue.order_entry_port
        with StockClient(scratch, port, "ACME-1") as acme, StockClient(scratch, port, "BOLT-1") as bolt:
            acme.send("D", {11: "a1", 1: "ACC", 55: "ALFA", 54: BUY, 38: "10", 40: LIMIT, 44: "100.50", 59: GTC})
            accepted = acme.report()
            bolt.send("D", {11: "b1", 55: "ALFA", 54: SELL, 38: "4", 40: LIMIT, 44: "100.25", 59: DAY})
            bolt_accepted, bolt_filled, acme_filled = bolt.report(), bolt.report(), acme.report()
            acme.send("F", {11: "a2", 41: "a1", 55: "ALFA", 54: BUY, 38: "10"})
            canceled = acme.report()
            acme.send("F", {11: "a3", 41: "a1", 55: "ALFA", 54: BUY, 38: "10"})
            too_late = acme.report()
            acme.send("D", {11: "a4", 55: "NONE", 54: BUY, 38: "10", 40: LIMIT, 44: "100.50", 59: GTC})
            rejected = acme.report()
            assert acme.rejected == []
            assert bolt.rejected == []
            assert acme.reports.empty()
            assert bolt.reports.empty()
    order = {35: "8", 1: "ACC", 55: "ALFA", 54: "1", 38: "10", 40: "2", 44: "100.50", 59: "1"}
    assert stripped(accepted) == order | {11: "a1", 150: "0", 39: "0", 151: "10", 14: "0", 6: "0"}
    assert stripped(acme_filled) == order | {
        11: "a1", 150: "F", 39: "1", 32: "4", 31: "100.50", 151: "6", 14: "4", 6: "100.5", 851: "1",
    }  # fmt: skip
    assert stripped(canceled) == order | {
        11: "a2", 41: "a1", 150: "4", 39: "4", 151: "0", 14: "4", 6: "100.5",
    }  # fmt: skip
    theirs = {35: "8", 11: "b1", 55: "ALFA", 54: "2", 38: "4", 40: "2", 44: "100.25", 59: "0"}
    assert stripped(bolt_accepted) == theirs | {150: "0", 39: "0", 151: "4", 14: "0", 6: "0"}
    assert stripped(bolt_filled) == theirs | {
        150: "F", 39: "2", 32: "4", 31: "100.50", 151: "0", 14: "4", 6: "100.5", 851: "2",
    }  # fmt: skip
    assert (too_late[35], too_late[11], too_late[41], too_late[39], too_late[434], too_late[102]) == (
        "9", "a3", "a1", "4", "1", "0",
    )  # fmt: skip
    assert (rejected[35], rejected[150], rejected[39], rejected[103], rejected[58].split(":")[0]) == (
        "8", "8", "8", "1", "UNKNOWN_SYMBOL",
    )  # fmt: skip
    check_ids_and_times(accepted, acme_filled, canceled, bolt_accepted, bolt_filled, too_late)


async def test_quickfix_replace_status_and_fill_or_kill(scratch: Path) -> None:
    with running_venue(scratch / "data", SINGLE) as venue:
        port = venue.order_entry_port
        with StockClient(scratch, port, "ACME-1") as first, StockClient(scratch, port, "ACME-2") as second:
            first.send("D", {11: "a1", 55: "GAMA", 54: BUY, 38: "10", 40: LIMIT, 44: "100.50", 59: GTC})
            order_id = first.report()[37]
            first.send("G", {11: "a2", 41: "a1", 55: "GAMA", 54: BUY, 38: "8", 40: LIMIT, 44: "100.50"})
            replaced = first.report()
            second.send("G", {11: "a3", 37: order_id, 55: "GAMA", 54: BUY, 38: "8", 40: LIMIT, 44: "100.25"})
            answered, unsolicited = second.report(), first.report()
            second.send("H", {11: "a3", 55: "GAMA", 54: BUY, 790: "q1"}, timed=False)
            second.send("H", {11: "a9", 55: "GAMA", 54: BUY}, timed=False)
            status, unknown = second.report(), second.report()
            second.send("D", {11: "a4", 55: "GAMA", 54: SELL, 38: "9", 40: LIMIT, 44: "100.00", 59: "4"})
            accepted, killed = second.report(), second.report()
            first.send("G", {11: "a5", 41: "a2", 55: "GAMA", 54: BUY, 38: "8", 40: LIMIT, 44: "100.50"})
            first.send("G", {11: "a6", 41: "a3", 55: "GAMA", 54: BUY, 38: "8", 40: LIMIT, 44: "100.505"})
            superseded, off_tick = first.report(), first.report()
            for client in (first, second):
                assert (client.rejected, client.reports.empty()) == ([], True)
    order = {35: "8", 55: "GAMA", 54: "1", 38: "8", 40: "2", 59: "1", 151: "8", 14: "0", 6: "0", 39: "0"}
    assert stripped(replaced) == order | {150: "5", 11: "a2", 41: "a1", 44: "100.50", 638: "0"}
    assert stripped(answered) == order | {150: "5", 11: "a3", 41: "a2", 44: "100.25", 638: "1"}
    assert unsolicited == answered | {58: "REQUESTED: replaced by session ACME-2"}
    assert stripped(status) == order | {150: "I", 11: "a3", 44: "100.25", 790: "q1"}
    assert (status[17], status[37]) == ("0", order_id)
    assert (unknown[150], unknown[39], unknown[103], unknown[37], unknown[17]) == ("I", "8", "5", "NONE", "0")
    assert (accepted[150], killed[150], killed[39], killed[14], killed[151]) == ("0", "4", "4", "0", "0")
    assert killed[58].split(":")[0] == "FILL_OR_KILL"
    for rejected, code in ((superseded, "SUPERSEDED_CL_ORD_ID"), (off_tick, "PRICE_OFF_TICK")):
        assert (rejected[35], rejected[434], rejected[39], rejected[102], rejected[37]) == (
            "9",
            "2",
            "0",
            "99",
            order_id,
        )
        assert rejected[58].split(":")[0] == code


def check_ids_and_times(
    accepted: dict[int, str],
    acme_filled: dict[int, str],
    canceled: dict[int, str],
    bolt_accepted: dict[int, str],
    bolt_filled: dict[int, str],
    too_late: dict[int, str],
) -> None:
    """Check that IDs derive from partition, position and ordinal, and that both fills have their cause's time."""
    assert re.fullmatch(r"sym-1-\d+", accepted[37])
    assert accepted[37] == acme_filled[37] == canceled[37] == too_late[37]
    cause = bolt_accepted[37]
    assert accepted[17] == f"{accepted[37]}-0"
    assert bolt_accepted[17] == f"{cause}-0"
    assert (acme_filled[17], bolt_filled[17]) == (f"{cause}-1", f"{cause}-2")
    assert acme_filled[527] == bolt_filled[527] == f"{cause}-T1"
    assert bolt_accepted[60] == acme_filled[60] == bolt_filled[60]
    assert accepted[60] < bolt_accepted[60] < canceled[60]
