"""Scenarios in the style of the FIX order state change matrices: each input, then the reports that it produces.

The member is ACME, which buys; BOLT sells. Inputs are D (new), F (cancel), G (replace) and H (status), followed by
ClOrdID, OrigClOrdID, quantity and @price. Report columns are ExecType(150), OrdStatus(39), ClOrdID(11),
OrigClOrdID(41), OrderQty(38), CumQty(14), LeavesQty(151), and for a trade LastQty(32) and LastPx(31). A cancel reject
shows tags 39, 11 and 41 and the reason. `kept` and `lost` refer to time priority.
"""

from typing import Any

import pytest

from exchange.records.trading.order_entry import OrderAttributes
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import (
    CancelRejected,
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderRejected,
    OrderReplaced,
    OrderRestated,
    OrderStatus,
    ReplaceRejected,
    StatusUnknown,
    Trade,
)
from tests.kit.records import day_end_at
from tests.kit.symbol_partition import BUY, DAY, FOK, GTC, IOC, LIMIT, MARKET, SELL, SymbolPartition

MATRICES = {
    "filled in two parts": """
        D A1 10 @100          | 0 0 A1 - 10 0 10
        sell 4 @100           | F 1 A1 - 10 4 6 4@100
        sell 6 @99            | F 2 A1 - 10 10 0 6@100
        H A1                  | I 2 A1 - 10 10 0
    """,
    "filled at once, one report for each maker": """
        sell 3 @98            |
        sell 3 @99            |
        D A1 10 @100          | 0 0 A1 - 10 0 10
                              | F 1 A1 - 10 3 7 3@98
                              | F 1 A1 - 10 6 4 3@99
        sell 4 @90            | F 2 A1 - 10 10 0 4@100
    """,
    "canceled before any fill": """
        D A1 10 @100          | 0 0 A1 - 10 0 10
        F C1 A1               | 4 4 C1 A1 10 0 0
        sell 1 @100           |
        H A1                  | I 4 A1 - 10 0 0
    """,
    "canceled after a partial fill": """
        D A1 10 @100          | 0 0 A1 - 10 0 10
        sell 4 @100           | F 1 A1 - 10 4 6 4@100
        F C1 A1               | 4 4 C1 A1 10 4 0
        F C2 A1               | rejected 4 C2 A1 ORDER_ENDED
    """,
    "a cancel that comes after the last fill": """
        D A1 10 @100          | 0 0 A1 - 10 0 10
        sell 10 @100          | F 2 A1 - 10 10 0 10@100
        F C1 A1               | rejected 2 C1 A1 ORDER_ENDED
    """,
    "a cancel of an unknown order": """
        F C1 A1               | rejected - C1 A1 UNKNOWN_ORDER
        D C1 10 @100          | 8 C1 DUPLICATE_CL_ORD_ID
        F C2 C1               | rejected - C2 C1 UNKNOWN_ORDER
    """,
    "quantity increase before any fill": """
        D A1 10 @100          | 0 0 A1 - 10 0 10
        G A2 A1 11 @100       | 5 0 A2 A1 11 0 11 lost
        sell 11 @100          | F 2 A2 - 11 11 0 11@100
    """,
    "quantity increase after a partial fill": """
        D A1 10 @100          | 0 0 A1 - 10 0 10
        sell 4 @100           | F 1 A1 - 10 4 6 4@100
        G A2 A1 12 @100       | 5 1 A2 A1 12 4 8 lost
        sell 8 @100           | F 2 A2 - 12 12 0 8@100
    """,
    "quantity increase after the last fill: the order is not reopened": """
        D A1 10 @100          | 0 0 A1 - 10 0 10
        sell 10 @100          | F 2 A1 - 10 10 0 10@100
        G A2 A1 12 @100       | rejected 2 A2 A1 ORDER_ENDED
        H A1                  | I 2 A1 - 10 10 0
    """,
    "quantity decrease after a partial fill": """
        D A1 10 @100          | 0 0 A1 - 10 0 10
        sell 4 @100           | F 1 A1 - 10 4 6 4@100
        G A2 A1 7 @100        | 5 1 A2 A1 7 4 3 kept
        sell 9 @100           | F 2 A2 - 7 7 0 3@100
    """,
    "quantity decrease to CumQty": """
        D A1 10 @100          | 0 0 A1 - 10 0 10
        sell 4 @100           | F 1 A1 - 10 4 6 4@100
        G A2 A1 4 @100        | 5 2 A2 A1 4 4 0 kept
        F C1 A2               | rejected 2 C1 A2 ORDER_ENDED
        sell 1 @100           |
    """,
    "quantity decrease below CumQty": """
        D A1 10 @100          | 0 0 A1 - 10 0 10
        sell 4 @100           | F 1 A1 - 10 4 6 4@100
        G A2 A1 3 @101        | 5 2 A2 A1 4 4 0 kept
        H A1                  | I 2 A2 - 4 4 0
    """,
    "a fill comes before the replacement that was meant to prevent it": """
        D A1 10 @100          | 0 0 A1 - 10 0 10
        sell 8 @100           | F 1 A1 - 10 8 2 8@100
        G A2 A1 5 @100        | 5 2 A2 A1 8 8 0 kept
    """,
    "a better price that crosses: replaced first, then filled under the new id": """
        sell 4 @101           |
        D A1 10 @100          | 0 0 A1 - 10 0 10
        G A2 A1 10 @102       | 5 0 A2 A1 10 0 10 lost
                              | F 1 A2 - 10 4 6 4@101
        sell 6 @102           | F 2 A2 - 10 10 0 6@102
    """,
    "a replacement that is filled at once ends the order": """
        sell 9 @101           |
        D A1 10 @100          | 0 0 A1 - 10 0 10
        sell 4 @100           | F 1 A1 - 10 4 6 4@100
        G A2 A1 10 @101       | 5 1 A2 A1 10 4 6 lost
                              | F 2 A2 - 10 10 0 6@101
        F C1 A1               | rejected 2 C1 A1 ORDER_ENDED
    """,
    "two replaces in flight: the second uses a superseded ClOrdID": """
        D A1 10 @100          | 0 0 A1 - 10 0 10
        G A2 A1 12 @100       | 5 0 A2 A1 12 0 12 lost
        G A3 A1 13 @100       | rejected 0 A3 A1 SUPERSEDED_CL_ORD_ID
        F C1 A1               | rejected 0 C1 A1 SUPERSEDED_CL_ORD_ID
        G A4 A2 13 @100       | 5 0 A4 A2 13 0 13 lost
        H A1                  | I 0 A4 - 13 0 13
        F C2 A4               | 4 4 C2 A4 13 0 0
    """,
    "a rejected replacement changes neither the attributes nor the ClOrdID": """
        D A1 10 @100          | 0 0 A1 - 10 0 10
        G A2 A1 12 @0         | rejected 0 A2 A1 PRICE_MALFORMED
        G A1 A1 12 @100       | rejected 0 A1 A1 DUPLICATE_CL_ORD_ID
        G A3 A1 12 @100 ioc   | rejected 0 A3 A1 UNSUPPORTED_TIME_IN_FORCE
        sell 1 @100           | F 1 A1 - 10 1 9 1@100
        G A4 A1 9 @100        | 5 1 A4 A1 9 1 8 kept
    """,
    "immediate or cancel": """
        D A1 10 @100 ioc      | 0 0 A1 - 10 0 10
                              | 4 4 A1 - 10 0 0
        sell 4 @100           |
        D A2 10 @100 ioc      | 0 0 A2 - 10 0 10
                              | F 1 A2 - 10 4 6 4@100
                              | 4 4 A2 - 10 4 0
        sell 4 @100           |
        D A3 4 @100 ioc       | 0 0 A3 - 4 0 4
                              | F 2 A3 - 4 4 0 4@100
    """,
    "fill or kill": """
        sell 4 @100           |
        sell 5 @101           |
        D A1 10 @101 fok      | 0 0 A1 - 10 0 10
                              | 4 4 A1 - 10 0 0
        D A2 5 @100 fok       | 0 0 A2 - 5 0 5
                              | 4 4 A2 - 5 0 0
        D A3 9 @101 fok       | 0 0 A3 - 9 0 9
                              | F 1 A3 - 9 4 5 4@100
                              | F 2 A3 - 9 9 0 5@101
    """,
    "a market order, and one that must be filled or killed": """
        sell 4 @100           |
        D A1 5 market fok     | 0 0 A1 - 5 0 5
                              | 4 4 A1 - 5 0 0
        D A2 5 market         | 0 0 A2 - 5 0 5
                              | F 1 A2 - 5 4 1 4@100
                              | 4 4 A2 - 5 4 0
        D A3 5 market gtc     | 0 0 A3 - 5 0 5
                              | 4 4 A3 - 5 0 0
    """,
    "the day ends": """
        D A1 10 @100          | 0 0 A1 - 10 0 10
        D A2 10 @99           | 0 0 A2 - 10 0 10
        D A3 10 @98 gtc       | 0 0 A3 - 10 0 10
        D A4 10 @97 gtc       | 0 0 A4 - 10 0 10
        G A5 A2 10 @99 gtc    | 5 0 A5 A2 10 0 10 kept
        G A6 A3 10 @98 day    | 5 0 A6 A3 10 0 10 kept
        sell 4 @100           | F 1 A1 - 10 4 6 4@100
        day end               | C C A1 - 10 4 0
                              | C C A6 - 10 0 0
                              | D 0 A5 - 10 0 10
                              | D 0 A4 - 10 0 10
        F C1 A1               | rejected C C1 A1 ORDER_ENDED
        H A5                  | I 0 A5 - 10 0 10
    """,
    "duplicate ClOrdID of a live or terminal order": """
        D A1 10 @100          | 0 0 A1 - 10 0 10
        D A1 5 @101           | 8 A1 DUPLICATE_CL_ORD_ID
        sell 4 @100           | F 1 A1 - 10 4 6 4@100
        F A1 A1               | rejected 1 A1 A1 DUPLICATE_CL_ORD_ID
        F C1 A1               | 4 4 C1 A1 10 4 0
        D A1 5 @101           | 8 A1 DUPLICATE_CL_ORD_ID
        D C1 5 @101           | 8 C1 DUPLICATE_CL_ORD_ID
    """,
    "halted: orders can only be reduced, canceled or expired": """
        sell 4 @102           |
        D A1 10 @100          | 0 0 A1 - 10 0 10
        D A2 10 @99           | 0 0 A2 - 10 0 10
        halt                  |
        D A3 10 @102          | 8 A3 INSTRUMENT_HALTED
        D A4 10 market        | 8 A4 INSTRUMENT_HALTED
        G A5 A1 10 @102       | rejected 0 A5 A1 INSTRUMENT_HALTED
        G A6 A1 11 @100       | rejected 0 A6 A1 INSTRUMENT_HALTED
        G A7 A1 9 @100        | 5 0 A7 A1 9 0 9 kept
        F C1 A7               | 4 4 C1 A7 9 0 0
        H A2                  | I 0 A2 - 10 0 10
        day end               | C C A2 - 10 0 0
        resume                |
        D A8 1 @102           | 0 0 A8 - 1 0 1
                              | F 2 A8 - 1 1 0 1@102
    """,
    "status of an unknown order": """
        H A1                  | I 8 A1 UNKNOWN_ORDER
        D A1 10 @0            | 8 A1 PRICE_MALFORMED
        H A1                  | I 8 A1 UNKNOWN_ORDER
    """,
}
STATES = {0: "0", 1: "1", 2: "2", 4: "4", 12: "C", None: "-"}
TIMES_IN_FORCE = {"day": DAY, "gtc": GTC, "ioc": IOC, "fok": FOK}
DAY_END_S = 55_800


def send(partition: SymbolPartition, words: list[str]) -> list[Any]:
    """Send one input of a matrix and return its tape records."""
    match words:
        case ["D", cl_ord_id, quantity, price, *time_in_force]:
            order_type, limit = (MARKET, None) if price == "market" else (LIMIT, int(price[1:]))
            tif = TIMES_IN_FORCE[time_in_force[0]] if time_in_force else DAY
            return partition.order(
                "ACME-1", cl_ord_id, BUY, int(quantity), limit, order_type=order_type, time_in_force=tif
            )
        case ["G", cl_ord_id, target_id, quantity, price, *time_in_force]:
            new_tif = TIMES_IN_FORCE[time_in_force[0]] if time_in_force else None
            return partition.replace(
                "ACME-1", cl_ord_id, target_id, BUY, int(quantity), int(price[1:]), time_in_force=new_tif
            )
        case ["F", cl_ord_id, target_id]:
            return partition.cancel("ACME-1", cl_ord_id, target_id, BUY)
        case ["H", target_id]:
            return [partition.status("ACME-1", target_id, BUY)]
        case ["sell", quantity, price]:
            name = f"S{partition.next_position}"
            return partition.order("BOLT-1", name, SELL, int(quantity), int(price[1:]), time_in_force=GTC)
        case ["day", "end"]:
            partition.time_offset += 3_600_000_000_000
            return partition.tick()
        case ["halt"]:
            return [partition.halt()]
        case ["resume"]:
            return [partition.resume()]
    raise AssertionError(words)


def reports(record: Any) -> list[str]:
    """Format ACME's reports for one tape record as matrix rows."""
    match record:
        case OrderAccepted(participant="ACME", cl_ord_id=name, attributes=OrderAttributes(quantity=quantity)):
            return [f"0 0 {name} - {quantity} 0 {quantity}"]
        case Trade():
            return [
                f"F {2 if not half.leaves_qty else 1} {half.cl_ord_id} - {half.attributes.quantity} "
                f"{half.cum_qty} {half.leaves_qty} {record.quantity}@{record.price}"
                for half in (record.maker, record.taker)
                if half.participant == "ACME"
            ]
        case OrderCanceled(participant="ACME"):
            cancel_id = record.requester and record.requester.cl_ord_id
            names = f"{record.cl_ord_id} -" if cancel_id is None else f"{cancel_id} {record.cl_ord_id}"
            return [f"4 4 {names} {record.attributes.quantity} {record.cum_qty} 0"]
        case OrderReplaced(participant="ACME"):
            state = 2 if not record.leaves_qty else int(record.cum_qty > 0)
            priority = "kept" if record.keeps_priority else "lost"
            return [
                f"5 {state} {record.cl_ord_id} {record.orig_cl_ord_id} {record.attributes.quantity} {record.cum_qty} "
                f"{record.leaves_qty} {priority}"
            ]
        case OrderExpired(participant="ACME"):
            return [f"C C {record.cl_ord_id} - {record.attributes.quantity} {record.cum_qty} 0"]
        case OrderRestated(participant="ACME"):
            state = int(record.cum_qty > 0)
            return [f"D {state} {record.cl_ord_id} - {record.attributes.quantity} {record.cum_qty} {record.leaves_qty}"]
        case OrderStatus(participant="ACME"):
            state = STATES[record.ord_status]
            return [f"I {state} {record.cl_ord_id} - {record.attributes.quantity} {record.cum_qty} {record.leaves_qty}"]
        case StatusUnknown(participant="ACME"):
            return [f"I 8 {record.cl_ord_id} {RejectReason(record.reject_reason).name}"]
        case OrderRejected(participant="ACME"):
            return [f"8 {record.cl_ord_id} {RejectReason(record.reject_reason).name}"]
        case CancelRejected(participant="ACME") | ReplaceRejected(participant="ACME"):
            names = f"{record.cl_ord_id} {record.orig_cl_ord_id}"
            return [f"rejected {STATES[record.ord_status]} {names} {RejectReason(record.reject_reason).name}"]
    return []


@pytest.mark.parametrize("name", MATRICES)
def test_order_follows_the_fix_state_matrix(name: str) -> None:
    partition = SymbolPartition()
    partition.put("refdata", day_end_at(DAY_END_S))
    rows = [[part.strip() for part in line.split("|")] for line in MATRICES[name].strip().splitlines()]
    actual = []
    for at, (words, _) in enumerate(rows):
        if words:
            outputs = [report for record in send(partition, words.split()) for report in reports(record)]
            following = next((later for later in range(at + 1, len(rows)) if rows[later][0]), len(rows))
            actual += [[words if not number else "", report] for number, report in enumerate(outputs or [""])]
            assert actual == rows[:following]
