"""`ordinal surveillance`: self-trades, and how each event counts toward the order-to-trade ratios."""

from exchange.records.trading.operator_commands import CancelOnBehalf
from exchange.records.trading.order_entry import TimeInForce
from tests.kit.records import cancel_order, replace_order
from tests.ordinal.history.reporting.market import Market


async def test_ratios_count_events_as_rts_9_does(market: Market) -> None:
    async with market.running():
        await market.order("ACME-1", "A0", "BUY 7 ALFA 900")  # 1 order, volume 7
        await market.send("sym-1", "operator", CancelOnBehalf(6, "ops", "test"))  # not counted
        await market.order("ACME-1", "A1", "BUY 100 ALFA 990")  # 1, 100
        await market.order("BOLT-1", "B1", "SELL 10 ALFA 990")
        await market.order("BOLT-1", "B2", "SELL 20 ALFA 990")  # ACME's second fill is the same transaction
        replace = replace_order("A2", orig_cl_ord_id="A1", quantity=50, price=991, sequence_index=0, msg_seq_num=9)
        await market.request("ACME-1", "ALFA", replace)  # 2, 70 + 20
        await market.request(
            "ACME-1", "ALFA", cancel_order("A3", orig_cl_ord_id="A2", sequence_index=0, msg_seq_num=10)
        )  # 1, 20
        await market.order("ACME-1", "A4", "BUY 5 ALFA 990", TimeInForce.IMMEDIATE_OR_CANCEL)  # 2, 5 + 5
        await market.order("ACME-1", "A5", "BUY 2000000 ALFA 990")  # rejected
        await market.order("BOLT-1", "B3", "SELL 1500 GAMA 3")
        await market.tick("2030-01-01T22:00:00")  # the expiry is not counted
    report = await market.report("surveillance", "--day", "2030-01-01")
    assert report["self_trades"] == []
    assert [list(ratio.values()) for ratio in report["order_to_trade_ratios"]] == [
        ["ACME", "ALFA", 7, 1, "6.00", "227", "30", "6.57", "sym-1", 8, 27],
        ["BOLT", "ALFA", 2, 2, "0.00", "30", "30", "0.00", "sym-1", 16, 20],
        ["BOLT", "GAMA", 1, 0, None, "1.500", "0.000", None, "sym-2", 8, 8],
    ]


async def test_a_self_trade_is_printed_with_member_text_escaped(market: Market) -> None:
    async with market.running():
        await market.order("ACME-1", "A1", "BUY 10 ALFA 990", account="[red]\x1b[2J\n")
        await market.order("ACME-2", "A2", "SELL 4 ALFA 990")
        await market.order("BOLT-1", "B1", "BUY 1 GAMA 1")
    code, stdout, stderr = await market.run("surveillance")
    assert [line.rstrip() for line in stdout.splitlines()] == [
        "Self-trades: 1",
        "ACME  4 ALFA at 9.90  2030-01-01T10:00:00.000000Z  sym-1 position 12",
        "  buy   order sym-1-6  session ACME-1  account [red]\\x1b[2J\\n",
        "  sell  order sym-1-10  session ACME-2  account -",
        "",
        "Order-to-trade ratios: 2",
        "                             orders  count   order  traded  volume",
        "participant  symbol  orders  traded  ratio  volume  volume   ratio  positions",
        "ACME         ALFA         2       2   0.00      14       8    0.75  sym-1 8..12",
        "BOLT         GAMA         1       0      -   0.001   0.000       -  sym-2 8..8",
        "",
        "trading day: 2030-01-01 (incomplete)",
        "end cut: sym-1=13,sym-2=9",
    ]
    note = "it ends at 2030-01-01T22:00:00.000000Z, and the log ends at 2030-01-01T10:00:00.000000Z"
    assert (code, stderr) == (0, f"2030-01-01 is incomplete: {note}\n")
