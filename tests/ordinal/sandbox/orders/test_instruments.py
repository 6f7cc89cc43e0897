"""Instruments that share a Symbol(55), in the book, in requests about orders, and in market data."""

import pytest

from gateway.fix.dictionary.tags import BY_BEGIN_STRING
from ordinal.sandbox.orders.instruments import Instruments, Use, parse_name
from tests.kit.dictionaries import stock_dictionaries, validate_frame
from tests.kit.fix_client import FixClient, utc_now, values
from tests.ordinal.sandbox.sandboxes import RunningSandbox, rows, rule

FUTURE = "167=FUT|200=202703"
CALL = "167=OPT|200=202703|201=1|202=5000"


def count_instruments(*names: str) -> int:
    instruments = Instruments((), lambda _: None)
    return len({instruments.resolve(parse_name(name), Use.ORDER).symbol for name in names})


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (f"ES|{FUTURE}", f"ES|{CALL}"),
        (f"ES|{FUTURE}", "ES"),
        ("ES|200=202703", "ES|200=202703|201=0|202=5000"),
        ("ES|167=FUT", "ES|167=OPT"),
        ("ES|200=202703", "ES|200=202706"),
        ("ES|200=202703", "ES|200=202703w2"),
        ("ES|200=202703|205=12", "ES|541=20270319"),
        ("ES|201=0|202=5000", "ES|201=1|202=5000"),
        ("ES|461=OPXXXX|202=5000", "ES|461=OCXXXX|202=5000"),
        ("ES|461=FXXXXX", "ES|461=OXXXXX"),
        ("ES|201=1|202=5000", "ES|201=1|202=5000.5"),
        ("ES|231=50", "ES|231=5"),
        ("T|48=1|22=4", "T|48=2|22=4"),
        ("T|223=4.5", "T|223=4.25"),
        ("RIO|207=XLON", "RIO|207=XASX"),
        ("RIO|15=GBP", "RIO|15=AUD"),
        ("BRK|65=A", "BRK"),
        ("EUR/USD|64=20270104", "EUR/USD|64=20270204"),
    ],
)
def test_orders_are_for_different_instruments(first: str, second: str) -> None:
    assert (count_instruments(first, second, first), count_instruments(second, first, second)) == (2, 2)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("AAPL", "AAPL|167=CS|207=XNAS|15=USD|48=US0378331005|22=4"),
        ("AAPL|48=037833100|22=1", "AAPL|48=US0378331005|22=4"),
        ("EUR/USD|15=EUR", "EUR/USD|15=USD"),
        (f"ES|{FUTURE}|202=0", "ES|200=202703|461=FFICSX"),
        (f"ES|{CALL}|205=19", "ES|461=OCXXXX|541=20270319|202=5000.00"),
        ("ES|200=20270305", "ES|200=202703|205=5"),
        (f"ES|48=7|22=8|{FUTURE}", "ES|48=7|22=8"),
    ],
)
def test_orders_are_for_the_same_instrument(first: str, second: str) -> None:
    assert (count_instruments(first, second), count_instruments(second, first)) == (1, 1)


def test_instrument_remembers_what_any_order_has_said() -> None:
    assert count_instruments("RIO", "RIO|207=XLON", "RIO|207=XASX") == 2


async def send(client: FixClient, msg_type: str, body: str, side: int = 1) -> None:
    await client.send(client.frame(msg_type, f"{body}|55=ES|54={side}|{f'60={utc_now()}|' * (msg_type in 'DFGq')}"))


async def rest_both(sandbox: RunningSandbox, step: str = "match", version: str = "FIX.4.4") -> FixClient:
    """Buy the future as F, and the call as C."""
    client = (await sandbox.start(rule(f'"{step}"'), version=version)).fix
    await send(client, "D", f"11=F|{FUTURE}|38=1|40=2|44=10")
    await send(client, "D", f"11=C|{CALL}|38=1|40=2|44=20")
    assert rows(await client.frames(2), 11, 39, 55, 167) == ["F 0 ES FUT", "C 0 ES OPT"]
    return client


@pytest.mark.long
async def test_future_trades_only_with_the_future(sandbox: RunningSandbox) -> None:
    copies = await sandbox.log_on("RISK", "drop_copy")
    buyer, seller = await rest_both(sandbox), await sandbox.log_on("OTHER", version="FIX.4.2")
    await send(seller, "D", f"11=S|{FUTURE}|38=2|40=2|44=5", side=2)
    assert rows(await seller.frames(2), 39, 55, 167, 31) == ["0 ES FUT 0", "1 ES FUT 10"]
    await send(seller, "D", f"11=T|{CALL}.0|38=1|40=1", side=2)
    assert rows(await buyer.frames(2), 11, 55, 167, 31) == ["F ES FUT 10", "C ES OPT 20"]
    assert set(values(await copies.frames(8), 55)) == {"ES"}
    sandbox.audit()


@pytest.mark.long
async def test_request_finds_its_order_unless_it_names_another_instrument(sandbox: RunningSandbox) -> None:
    client = await rest_both(sandbox)
    await send(client, "H", "11=C")
    await send(client, "G", "11=C2|41=C|38=2|40=2|44=21")
    await send(client, "G", f"11=C3|41=C2|{CALL}1|38=2|40=2|44=21")
    await send(client, "F", f"11=C4|41=C2|{FUTURE}")
    await send(client, "F", "11=C5|41=C2|200=202703")
    assert rows(await client.frames(5), 35, 150, 39, 55, 202) == [
        "8 I 0 ES 5000", "8 5 0 ES 5000", "9 - 0 - -", "9 - 0 - -", "8 4 4 ES 5000",
    ]  # fmt: skip


@pytest.mark.long
@pytest.mark.parametrize(
    ("step", "named", "selected"),
    [("match", "", ["F", "C"]), ("accept", "", ["F", "C"]), ("match", "|167=OPT", ["C"]), ("match", "|200=202706", [])],
)
async def test_mass_request_covers_each_instrument_that_fits(
    sandbox: RunningSandbox, step: str, named: str, selected: list[str]
) -> None:
    client = await rest_both(sandbox, step)
    await send(client, "AF", f"584=S|585=1{named}")
    *listed, last = await client.until("|912=Y|")
    assert (sorted(values(listed, 11)), values([last], 911)) == (sorted(selected), [str(len(selected))])
    await send(client, "q", f"11=M|530=1{named}")
    *canceled, report = await client.until("35=r|")
    assert (rows(canceled, 39), rows([report], 55, 533)) == (["4"] * len(selected), [f"ES {len(selected)}"])
    assert [it["cl_ord_id"] for it in sandbox.venue.list_open_orders()] == [it for it in "FC" if it not in selected]


@pytest.mark.long
@pytest.mark.parametrize("version", ["FIX.4.2", "FIX.4.4", "FIXT.1.1"])
async def test_market_data_names_each_instrument_as_the_request_did(sandbox: RunningSandbox, version: str) -> None:
    client = await rest_both(sandbox, version=version)
    sandbox.call("POST", "/book", {"orders": ["buy 1 OTHER 1"]})  # returns once the feed has caught up
    await client.send(client.frame("V", f"262=M|263=1|264=0|265=1|267=1|269=0|146=2|55=ES|{CALL}|55=ES|{FUTURE}|"))
    assert rows(await client.frames(2), 55, 167, 201, 202, 270) == ["ES OPT 1 5000 20", "ES FUT - - 10"]
    sandbox.call("POST", "/book", {"orders": [f"buy 1 ES|{CALL} 19"]})
    assert rows(await client.frames(1), 35, 55, 167, 202, 270) == ["X ES OPT 5000 19"]
    await client.send(client.frame("e", f"324=S|55=ES|{CALL}|263=0|"))
    assert rows(await client.frames(1), 35, 55, 167, 202) == ["f ES OPT 5000"]
    if version != "FIX.4.2":
        await client.send(client.frame("x", "320=L|559=4|"))
        listed = await client.frames(1)
        assert (values(listed, 55), sorted(values(listed, 167))) == (["ES", "ES", "OTHER"], ["FUT", "OPT"])
    for frame in client.received.split(b"8=FIX")[2:]:
        validate_frame(b"8=FIX" + frame, *stock_dictionaries(BY_BEGIN_STRING[version]))


@pytest.mark.long
async def test_market_data_can_be_requested_by_security_id(sandbox: RunningSandbox) -> None:
    sandbox.venue.set_quote("GB00BH4HKS39", 72, 73)
    client = await sandbox.log_on(purpose="market_data")
    await client.send(client.frame("V", "262=M|263=0|264=0|267=1|269=0|146=1|55=[N/A]|48=GB00BH4HKS39|22=4|"))
    assert rows(await client.frames(1), 48, 22, 270) == ["GB00BH4HKS39 4 72"]


@pytest.mark.long
async def test_mass_cancel_tells_the_fix_only_orders_apart(sandbox: RunningSandbox) -> None:
    client = (await sandbox.start(rule('"accept"'))).fix
    await send(client, "D", f"11=F|{FUTURE}|38=1|40=2|44=-1")
    await send(client, "D", f"11=C|{CALL}|38=1|40=2|44=0")
    await send(client, "q", "11=M|530=1|167=OPT")
    assert rows(await client.frames(4), 11, 39, 533) == ["F 0 -", "C 0 -", "C 4 -", "M - 1"]


@pytest.mark.long
async def test_preset_book_serves_the_first_contract_that_is_named(sandbox: RunningSandbox) -> None:
    declared = {"symbol": "ES", "tick": "0.25", "lot": "1", "largest_order": 10}
    sandbox.venue.reset(instruments=[declared], book=["sell 5 ES 10"])
    client = await sandbox.log_on()
    await send(client, "D", f"11=F|{FUTURE}|38=1|40=2|44=10")
    await send(client, "D", f"11=C|{CALL}|38=1|40=2|44=10")
    await send(client, "D", f"11=T|{CALL}|38=1|40=2|44=10.1")
    assert rows(await client.frames(4), 11, 39) == ["F 0", "F 2", "C 0", "T 8"]
