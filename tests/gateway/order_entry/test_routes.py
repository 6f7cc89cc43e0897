"""Responses and their resends carry the request's routing fields (SubIDs, OnBehalfOf, DeliverTo), reversed."""

import re

from msgspec import structs

from gateway.sessions.delivery.mass_requests import MassRequests
from tests.gateway.drop_copy.copies import HEADER, HOP
from tests.kit.fix_client import FixClient, utc_now, values
from tests.kit.in_process_venue import Venue, venue
from tests.kit.waiting import until

HUB = "50=TRADER|57=MATCHING|115=FIRM|116=NORTH|128=POOL|"
REPLY_ROUTING = "57=TRADER|50=MATCHING|128=FIRM|129=NORTH|115=POOL|"


def strip_header(frames: list[str]) -> list[str]:
    """Return each frame's MsgType and the fields after tag 52, or after tag 122 in a resend."""
    return [f"{frame.partition('|')[0]}|{re.split('[|]52=T[|](?:43=Y[|]122=T[|])?', frame)[1]}" for frame in frames]


def has_reply_routing(frame: str) -> bool:
    return frame.partition("|")[2].startswith(REPLY_ROUTING)


async def test_reports_and_resends_carry_reply_routing_fields(running: Venue) -> None:
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    await acme.send(acme.order_frame("A1", "buy 10 ALFA 9.90", HUB))
    first = await acme.frames(1)
    assert strip_header(first) == [
        f"35=8|{REPLY_ROUTING}37=sym-1-20|17=sym-1-20-0|150=0|39=0|11=A1|55=ALFA|54=1|40=2|59=1|38=10|44=9.90|151=10|14=0|6=0|"
        "60=T|"
    ]
    await bolt.order("B1", "sell 4 ALFA 9.90")
    assert not any(map(has_reply_routing, strip_header(await bolt.frames(2))))
    first += await acme.frames(1)
    await acme.send(acme.frame("q", f"{HUB}11=M1|530=7|60={utc_now()}|"))
    first += await acme.frames(2)
    assert list(map(has_reply_routing, strip_header(first))) == [True] * 4
    assert values(first, 150) == ["0", "F", "4"]
    assert first[-1].startswith("35=r|")
    await acme.send(acme.frame("2", "7=2|16=0|"))
    assert strip_header(await acme.frames(4)) == strip_header(first)


async def test_only_the_entering_session_gets_the_routing_fields(running: Venue) -> None:
    first, second = await running.logged_on(), await running.logged_on("ACME-2")
    await first.send(first.order_frame("A1", "buy 10 ALFA 9.90", HUB))
    await first.frames(1)
    await second.cancel("C1", "A1")
    assert [has_reply_routing(*strip_header(await client.frames(1))) for client in (first, second)] == [True, False]


async def test_mass_cancel_routing_fields_survive_failover(running: Venue) -> None:
    client = await running.logged_on()
    running.hold_disk("sym-2")
    await client.send(client.frame("q", f"{HUB}11=M1|530=7|60={utc_now()}|"))
    await until(lambda: running.orders().mass_requests.state() != b"")
    state = running.orders().mass_requests.state()
    requests = MassRequests("ACME-1")
    requests.restore(state, 0)
    assert requests.state() == state
    ((msg_type, body),) = requests.overdue(10**18)
    assert (msg_type, body.startswith(REPLY_ROUTING.replace("|", "\x01").encode())) == (b"r", True)


async def test_sender_sub_id_is_returned_for_every_message_that_has_it(running: Venue) -> None:
    acme = await running.logged_on()
    orders = [acme.order_frame(f"A{number}", "buy 1 ALFA 9.90", "50=TRADER|") for number in range(9)]
    await acme.send(b"".join(orders[:6]))
    await acme.send(b"".join(orders[6:]))
    frames = await acme.frames(9)
    assert values(frames, 57) == ["TRADER"] * 9
    await acme.order("B1", "buy 1 ALFA 9.90")
    assert values(await acme.frames(1), 57) == []


async def test_drop_copy_names_the_session_and_omits_routing_fields(running: Venue) -> None:
    acme, copy = await running.logged_on(), await running.logged_on("ACME-DC")
    for is_live, cl_ord_id in ((False, "A1"), (True, "A2")):
        await until(lambda is_live=is_live: running.is_live("ACME-DC") >= is_live)
        await acme.send(acme.order_frame(cl_ord_id, "buy 10 ALFA 9.90", HUB))
        (report,), (copied,) = strip_header(await acme.frames(1)), await copy.frames(1)
        hop = HOP.match(HEADER.sub("", copied))
        assert hop is not None
        assert hop[1] == "ACME-1"
        assert HEADER.sub("", copied)[hop.end() :] == report.removeprefix(f"35=8|{REPLY_ROUTING}") + "797=Y|"


async def answer(client: FixClient, msg_type: str, body: str) -> str:
    """Send a message and return the response without its standard header."""
    await client.send(client.frame(msg_type, body))
    (reply_text,) = strip_header(await client.frames(1))
    return reply_text


async def test_rejects_carry_routing_fields_and_their_length_is_limited() -> None:
    async with venue(throttle_orders=2, throttle_burst=2, throttle_window_ms=60_000) as running:
        running.session().entry = structs.replace(running.session().entry, throttle=True)
        client = await running.logged_on()
        terms = f"55=ALFA|54=1|60={utc_now()}|38=1|40=2|44=9.90|"
        assert await answer(client, "D", f"50={'T' * 65}|11=A1|{terms}") == (
            f"35=3|57={'T' * 65}|45=2|371=50|372=D|373=5|"
            "58=VALUE_INCORRECT: value is incorrect for this tag (longer than 64 bytes)|"
        )
        assert "|150=0|" in await answer(client, "D", f"{HUB}11=A2|{terms}")
        assert (await answer(client, "D", f"{HUB}11=A3|{terms}")).startswith(
            f"35=j|{REPLY_ROUTING}45=4|372=D|379=A3|380=0|"
        )
