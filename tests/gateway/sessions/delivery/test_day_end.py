"""End-of-day reports to connected and disconnected members."""

from exchange.records.codec import encode
from exchange.records.trading.clock import TICK_PAYLOAD
from tests.exchange.matching.random_programs import A_DAY
from tests.gateway.drop_copy.copies import original, report
from tests.kit.fix_client import values
from tests.kit.in_process_venue import Venue
from tests.kit.records import day_end_at

TERMS = "55=ALFA|54=1|40=2|59=1|38=10|44=9.90|"


async def test_restatements_reach_disconnected_sessions_and_drop_copies(running: Venue) -> None:
    await running.command("sym-1", "refdata", [encode(day_end_at(0))])
    client, other = await running.logged_on(), await running.logged_on("ACME-2")
    accepted = []
    for member, cl_ord_id in ((client, "A1"), (other, "A2")):
        await member.order(cl_ord_id, "buy 10 ALFA 9.90")
        accepted += await member.frames(1)
    client.vanish()
    await running.released()
    running.passed_ns = A_DAY
    await running.command("sym-1", "clock", [TICK_PAYLOAD])
    (seen,) = await other.frames(1)
    client = await running.reconnect(client, expected=3)
    (missed,) = await client.frames(1)
    first, second = values(accepted, 37)
    cause = values([missed], 17)[0].removesuffix("-0")
    assert [report(missed), report(seen)] == [
        f"35=8|37={first}|17={cause}-0|150=D|39=0|11=A1|{TERMS}151=10|14=0|6=0|60=T|378=1|",
        f"35=8|37={second}|17={cause}-1|150=D|39=0|11=A2|{TERMS}151=10|14=0|6=0|60=T|378=1|",
    ]
    copy = await running.logged_on("ACME-DC")
    copied = await copy.frames(4)
    assert [original(frame) for frame in copied[2:]] == [("ACME-1", report(missed)), ("ACME-2", report(seen))]
