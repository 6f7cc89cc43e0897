"""Instrument changes and moves: the ClOrdIDs that a move carries, and a venue that goes through all of them."""

import asyncio
import json
from pathlib import Path

import pytest

from exchange.records.codec import MAX_PAYLOAD_BYTES
from exchange.records.trading.reference_data import InstrumentDelisted
from exchange.records.trading.reject_reasons import RejectReason
from ordinal.admin.queries.replays import encode_cl_ord_ids
from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.fix_client import FixClient, values
from tests.kit.operations import administer
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.symbol_partition import BUY, SymbolPartition, outcomes
from tests.kit.waiting import DEADLINE_S
from tests.ordinal.web.public_api.api_client import open_api

ALFA = 'symbol = "ALFA"\npartition = "sym-1"\ntick = "0.01"\n'


def carry(source: SymbolPartition, target: SymbolPartition) -> list[bytes]:
    source.put("refdata", InstrumentDelisted("ALFA"))
    payloads = encode_cl_ord_ids(source.matcher, "ALFA")
    for payload in payloads:
        assert target.put_bytes("moved-orders", payload) == []
    return payloads


def is_duplicate(partition: SymbolPartition, cl_ord_id: str) -> bool:
    report = partition.order("ACME-1", cl_ord_id, BUY, 1, 100)[0]
    return getattr(report, "reject_reason", None) is RejectReason.DUPLICATE_CL_ORD_ID


def test_move_carries_every_id_that_may_belong_to_the_instrument() -> None:
    source, target = SymbolPartition(), SymbolPartition()
    source.order("ACME-1", "FIRST", BUY, 5, 100)
    source.replace("ACME-1", "REPLACED", "FIRST", BUY, 5, 101)
    source.order("ACME-1", "REJECTED", BUY, 0, 100)
    source.order("ACME-1", "BETA-OPEN", BUY, 5, 100, symbol="BETA")
    source.cancel("ACME-1", "BETA-CANCEL", "BETA-OPEN", BUY, symbol="BETA")
    carry(source, target)
    names = ("FIRST", "REPLACED", "REJECTED", "BETA-OPEN", "BETA-CANCEL")
    assert [is_duplicate(target, name) for name in names] == [True, True, True, False, False]


def test_carried_ids_fit_in_records_evict_nothing_and_are_kept_for_a_full_generation() -> None:
    source, target = SymbolPartition(), SymbolPartition(remembered_orders=3)
    names = [f"{number:é>64}" for number in range(1_000)]
    for name in names:
        source.order("ACME-1", name, BUY, 1, 100)

    def use_ids(*own: str) -> None:
        for name in own:
            assert outcomes(target.order("ACME-1", name, BUY, 0, 100)) == ["OrderRejected"]

    use_ids("OWN-1", "OWN-2")
    sizes = [len(payload) for payload in carry(source, target)]
    assert len(sizes) == 4
    assert max(sizes) < MAX_PAYLOAD_BYTES
    target.restart()
    use_ids("OWN-3", "OWN-4", "OWN-5")
    assert all(is_duplicate(target, name) for name in (*names, "OWN-1"))
    use_ids("OWN-6")
    assert not is_duplicate(target, names[0])


async def order(member: FixClient, cl_ord_id: str, terms: str) -> str:
    """Send an order and return its first report."""
    await member.order(cl_ord_id, terms)
    return (await member.until(f"|11={cl_ord_id}|"))[-1]


async def resend(member: FixClient, cl_ord_id: str, terms: str, header: str = "") -> str:
    """Send an order and return the code of the next reject."""
    await member.send(member.order_frame(cl_ord_id, terms, header))
    return values(await member.until("|150=8|"), 58)[-1].partition(":")[0]


async def trade(buyer: FixClient, seller: FixClient, name: str, terms: str) -> str:
    """Trade, and return the buyer's OrderID."""
    report = await order(buyer, f"{name}-{buyer.number}", f"buy {terms}")
    assert "|150=0|" in report
    await order(seller, name, f"sell {terms}")
    for member in (buyer, seller):
        await member.until("|150=F|")
    return values([report], 37)[0]


def write_config(directory: Path, alfa: str) -> Path:
    return write_demo(
        directory,
        (ALFA, alfa),
        DISTANT_DAY_END,
        ('name = "ACME"\n', 'name = "ACME"\ncredit_check = true\n'),
        append="\n[limits]\nstall_timeout_ms = 120_000\n",
        clearing=True,
        market_data=True,
        layout="single",
    )


def change(venue: RunningVenue, alfa: str) -> None:
    administer(venue, "instrument", "halt", "ALFA")
    write_config(venue.config.parent, alfa)
    venue.output("apply")
    administer(venue, "instrument", "resume", "ALFA")


@pytest.mark.long
async def test_instrument_is_changed_moved_and_delisted_while_the_venue_runs(tmp_path: Path) -> None:
    nickel = ALFA.replace("0.01", "0.05")
    with running_venue(tmp_path / "data", write_config(tmp_path, ALFA)) as venue:
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        venue.output("ledger", "deposit", "ACME", "1000", "USD")
        first = await trade(acme, bolt, "T1", "10 ALFA 9.91")
        (resting,) = values([await order(bolt, "S1", "sell 5 ALFA 10.01")], 37)
        async with open_api(venue) as api:
            stream = await api.connect()
            await api.wait_for("book", lambda book: book["asks"], symbol="ALFA")
            book = await stream.subscribe("ALFA", 0)
            change(venue, nickel)
            assert "|58=INSTRUMENT_CHANGED:" in (await bolt.until("|150=4|"))[-1]
            second = await trade(acme, bolt, "T2", "10 ALFA 9.95")
            while len(book.trades) < 2:
                book.apply(await stream.receive())
            assert book.list_levels() == {"bids": [], "asks": []}
            assert [*book.latest["statistics"].values()] == ["9.91", "9.95", "9.91", "9.95", "20", 2]

            change(venue, nickel.replace("sym-1", "sym-2"))
            while (message := await stream.receive())["type"] != "snapshot":
                book.apply(message)
            assert (message["trades"], message["statistics"]) == ([], None)
        assert await resend(bolt, "T2", "sell 10 ALFA 9.95", "97=Y|") == "DUPLICATE_CL_ORD_ID"
        assert (await trade(acme, bolt, "T3", "70 ALFA 10.00")).startswith("sym-2-")  # needs the budget of sym-1
        for member in (acme, bolt):
            await member.log_off()

    with running_venue(venue.data, venue.config) as venue:
        bolt = await venue.logged_on("BOLT-1")
        assert await resend(bolt, "T1", "sell 10 ALFA 9.91") == "DUPLICATE_CL_ORD_ID"
        assert "|37=sym-2-" in await order(bolt, "S2", "sell 5 ALFA 10.05")
        administer(venue, "instrument", "halt", "ALFA")
        administer(venue, "instrument", "delist", "ALFA")
        assert "|11=S2|" in (await bolt.until("|58=DELISTED:"))[-1]
        async with open_api(venue) as api:
            await api.wait_for("book", lambda book: book["status"] == "delisted", symbol="ALFA")
        administer(
            venue,
            "instrument",
            "add",
            "ALFA",
            "--partition",
            "sym-1",
            "--tick",
            "0.05",
            "--lot",
            "1",
            "--largest-order",
            "10",
        )
        assert await resend(bolt, "S2", "sell 5 ALFA 10.05") == "DUPLICATE_CL_ORD_ID"
        await bolt.log_off()
        async with asyncio.timeout(DEADLINE_S):
            while True:
                balances = json.loads(venue.output("ledger", "balance", "BOLT", "--json"))["balances"]
                if balances["ALFA"]["total"] == "-90":
                    break
                await asyncio.sleep(0.05)
        assert balances["USD"]["total"] == "898.60"

    assert "last_px=9.91" in venue.output("trace", first)
    assert "quantity=10 price=9.95" in venue.output("trace", second)
    past = json.loads(venue.output("book", "ALFA", "--json", "--as-of", str(int(resting.rpartition("-")[2]) + 1)))
    assert past["asks"] == [{"price": "10.01", "quantity": "5", "orders": 1}]
    assert json.loads(venue.output("book", "ALFA", "--json", "--partition", "sym-2"))["delisted"]
    ratios = json.loads(venue.output("surveillance", "--json"))["order_to_trade_ratios"]
    assert [(row["partition"], row["traded_volume"]) for row in ratios if row["participant"] == "BOLT"] == [
        ("sym-1", "10"), ("sym-1", "10"), ("sym-2", "70"),
    ]  # fmt: skip
    venue.output("audit")
