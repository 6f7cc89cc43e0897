"""A session may be told at each Logon which of its orders live: behind what it is owed, and before anything newer."""

from dataclasses import replace

from exchange.records.trading.reference_data import NO_OPTIONS
from tests.gateway.fix_client import FixClient, values
from tests.gateway.in_process_venue import Venue, on_uvloop, until, venue


def wants_orders(running: Venue) -> None:
    """What the config of ACME-1 says."""
    session = running.session()
    session.entry = replace(session.entry, options=NO_OPTIONS._replace(orders_at_logon=True))


async def rest(client: FixClient, *orders: str) -> None:
    for cl_ord_id, terms in (order.split(" ", 1) for order in orders):
        await client.order(cl_ord_id, terms)
    await client.frames(len(orders))


async def back(running: Venue, client: FixClient) -> FixClient:
    """The member logs on again, and takes the answer."""
    await running.released()
    client = await running.connect(number=client.number)
    await client.log_on()
    assert (await client.frames(1))[0].startswith("35=A|")
    return client


def told(frames: list[str]) -> list[str]:
    """What each report says, in short."""
    return [
        " ".join(f"{tag}={value}" for tag in (150, 39, 11, 911, 912, 58) for value in values([frame], tag))
        for frame in frames
    ]


@on_uvloop
async def test_live_orders_are_told_behind_what_is_owed_and_then_how_many_they_are() -> None:
    async with venue() as running:
        client, other = await running.logged_on(), await running.logged_on("ACME-2")
        await rest(client, "A1 buy 10 ALFA 9.90", "A2 sell 5 GAMA 10.10", "A3 buy 7 ALFA 9.80")
        await rest(other, "B1 buy 1 ALFA 9.70")
        wants_orders(running)
        client.vanish()
        await running.released()
        await other.cancel("B3", "A3")
        await other.frames(1)
        client = await back(running, client)
        owed, *listed, last = await client.frames(4)
        assert told([owed]) == ["150=4 39=4 11=A3 58=REQUESTED: canceled by session ACME-2"]
        assert sorted(told(listed)) == ["150=I 39=0 11=A1", "150=I 39=0 11=A2"]
        assert values(listed, 17) == ["0", "0"]
        (request_id,) = set(values([*listed, last], 584))
        said = last.split("|52=T|")[1].split("|60=")[0]
        assert said == f"37=NONE|17=0|150=I|39=8|584={request_id}|911=2|912=Y|55=[N/A]|54=7|151=0|14=0|6=0"
        await until(lambda: running.session().live and running.session().in_flight == 0)
        await client.order("A4", "buy 1 ALFA 9.90")
        assert told(await client.frames(1)) == ["150=0 39=0 11=A4"]


@on_uvloop
async def test_who_has_no_live_order_is_told_so_also_after_a_reset_in_mid_session() -> None:
    async with venue() as running:
        wants_orders(running)
        client = await running.connect()
        await client.log_on("98=0|108=30|141=Y|554=demo|")
        assert told(await client.frames(2)) == ["", "150=I 39=8 911=0 912=Y 58=LISTED: live orders of the session: 0"]
        client.number = 1
        await client.log_on("98=0|108=30|141=Y|554=demo|")
        logon, again, anew = await client.frames(3)
        assert (logon[:5], told([again, anew])) == (
            "35=A|",
            ["150=I 39=8 911=0 912=Y 58=LISTED: live orders of the session: 0"] * 2,
        )
        assert ("|97=Y|" in again, "|97=Y|" in anew) == (True, False)


@on_uvloop
async def test_what_is_newer_waits_until_every_partition_has_listed_its_orders() -> None:
    async with venue(mass_answer_s=30) as running:
        client = await running.logged_on()
        await rest(client, "A1 buy 10 ALFA 9.90", "A2 sell 5 GAMA 10.10")
        wants_orders(running)
        client.vanish()
        await running.stop_client("matcher")
        running.start_matcher(("sym-1",))
        client = await back(running, client)
        assert told(await client.frames(1)) == ["150=I 39=0 11=A1"]
        reports = running.sequencer.appenders["user-1"].stream("sym-1/ACME")
        so_far = reports.end
        await client.order("A3", "buy 10 ALFA 9.80")
        await until(lambda: reports.end > so_far)
        assert told(await client.heartbeat("nothing")) == [""]
        await running.stop_client("matcher")
        running.start_matcher()
        assert told(await client.frames(3)) == [
            "150=I 39=0 11=A2",
            "150=I 39=8 911=2 912=Y 58=LISTED: live orders of the session: 2",
            "150=0 39=0 11=A3",
        ]


@on_uvloop
async def test_it_waits_no_longer_than_for_any_answer() -> None:
    async with venue(mass_answer_s=1) as running:
        client = await running.logged_on()
        await rest(client, "A1 buy 10 ALFA 9.90", "A2 sell 5 GAMA 10.10")
        wants_orders(running)
        client.vanish()
        await running.stop_client("matcher")
        running.start_matcher(("sym-1",))
        client = await back(running, client)
        await client.order("A3", "buy 10 ALFA 9.80")
        assert told(await client.frames(3)) == [
            "150=I 39=0 11=A1", "150=I 39=8 911=1 912=Y 58=PARTIAL: sym-2 pending", "150=0 39=0 11=A3",
        ]  # fmt: skip
        await running.stop_client("matcher")
        running.start_matcher()
        assert told(await client.frames(2)) == [
            "150=I 39=0 11=A2",
            "150=I 39=8 911=2 912=Y 58=LISTED: live orders of the session: 2",
        ]


@on_uvloop
async def test_whichever_gateway_answers_the_next_logon_has_the_orders_listed_anew() -> None:
    async with venue(mass_answer_s=30) as running:
        client = await running.logged_on()
        await rest(client, "A1 buy 10 ALFA 9.90", "A2 sell 5 GAMA 10.10")
        wants_orders(running)
        client.vanish()
        await running.stop_client("partitioner")
        client = await back(running, client)
        await until(lambda: running.session().in_flight == 2)
        await running.kill_gateway()
        await running.start_gateway()
        wants_orders(running)
        running.start_partitioner()
        client = await running.connect(number=client.number)
        await client.log_on()
        frames = (await client.until("|912=Y|"))[1:]
        requests = values(frames, 584)
        assert requests == sorted(requests), "what was asked for before comes as what is owed"
        assert sorted(told(frames[:-1])) == ["150=I 39=0 11=A1"] * 2 + ["150=I 39=0 11=A2"] * 2
        assert told(frames[-1:]) == ["150=I 39=8 911=2 912=Y 58=LISTED: live orders of the session: 2"]
        assert told(await client.heartbeat("no more")) == [""]
