"""The optional list of live orders at Logon follows the backlog and precedes newer reports."""

from msgspec import structs

from tests.kit.fix_client import FixClient, values
from tests.kit.in_process_venue import Venue, venue
from tests.kit.waiting import until


def enable_order_list(running: Venue) -> None:
    """Enable `orders_at_logon` for ACME-1."""
    session = running.session()
    session.entry = structs.replace(session.entry, orders_at_logon=True)


async def rest(client: FixClient, *orders: str) -> None:
    for cl_ord_id, terms in (order.split(" ", 1) for order in orders):
        await client.order(cl_ord_id, terms)
    await client.frames(len(orders))


async def reconnect(running: Venue, client: FixClient) -> FixClient:
    """Log on again and consume the reply."""
    await running.released()
    client = await running.logging_on(number=client.number)
    assert (await client.frames(1))[0].startswith("35=A|")
    return client


def summarize(frames: list[str]) -> list[str]:
    """Reduce each report to its main fields."""
    return [
        " ".join(f"{tag}={value}" for tag in (150, 39, 11, 911, 912, 58) for value in values([frame], tag))
        for frame in frames
    ]


async def test_order_list_follows_the_backlog_and_ends_with_the_count(running: Venue) -> None:
    client, other = await running.logged_on(), await running.logged_on("ACME-2")
    await rest(client, "A1 buy 10 ALFA 9.90", "A2 sell 5 GAMA 10.10", "A3 buy 7 ALFA 9.80")
    await rest(other, "B1 buy 1 ALFA 9.70")
    enable_order_list(running)
    client.vanish()
    await running.released()
    await other.cancel("B3", "A3")
    await other.frames(1)
    client = await reconnect(running, client)
    missed, *listed, last = await client.frames(4)
    assert summarize([missed]) == ["150=4 39=4 11=A3 58=REQUESTED: canceled by session ACME-2"]
    assert sorted(summarize(listed)) == ["150=I 39=0 11=A1", "150=I 39=0 11=A2"]
    assert values(listed, 17) == ["0", "0"]
    (request_id,) = set(values([*listed, last], 584))
    reply_text = last.split("|52=T|")[1].split("|60=")[0]
    assert reply_text == f"37=NONE|17=0|150=I|39=8|584={request_id}|911=2|912=Y|55=[N/A]|54=7|151=0|14=0|6=0"
    await until(running.is_live)
    await client.order("A4", "buy 1 ALFA 9.90")
    assert summarize(await client.frames(1)) == ["150=0 39=0 11=A4"]


async def test_empty_list_is_sent_at_logon_and_after_a_mid_session_reset(running: Venue) -> None:
    enable_order_list(running)
    client = await running.logging_on(body="98=0|108=30|141=Y|554=demo|")
    assert summarize(await client.frames(2)) == [
        "",
        "150=I 39=8 911=0 912=Y 58=LISTED: live orders of the session: 0",
    ]
    client.number = 1
    await client.log_on("98=0|108=30|141=Y|554=demo|")
    logon, again, fresh = await client.frames(3)
    assert (logon[:5], summarize([again, fresh])) == (
        "35=A|",
        ["150=I 39=8 911=0 912=Y 58=LISTED: live orders of the session: 0"] * 2,
    )
    assert ("|97=Y|" in again, "|97=Y|" in fresh) == (True, False)


async def test_newer_reports_wait_for_every_partitions_list() -> None:
    async with venue(mass_timeout_s=30) as running:
        client = await running.logged_on()
        await rest(client, "A1 buy 10 ALFA 9.90", "A2 sell 5 GAMA 10.10")
        enable_order_list(running)
        client.vanish()
        await running.stop_client("matcher")
        running.start_matcher(("sym-1",))
        client = await reconnect(running, client)
        assert summarize(await client.frames(1)) == ["150=I 39=0 11=A1"]
        reports = running.sequencer.appenders["user-1"].stream("sym-1/ACME")
        so_far = reports.end
        await client.order("A3", "buy 10 ALFA 9.80")
        await until(lambda: reports.end > so_far)
        assert summarize(await client.heartbeat("nothing")) == [""]
        await running.stop_client("matcher")
        running.start_matcher()
        assert summarize(await client.frames(3)) == [
            "150=I 39=0 11=A2",
            "150=I 39=8 911=2 912=Y 58=LISTED: live orders of the session: 2",
            "150=0 39=0 11=A3",
        ]


async def test_wait_for_the_list_ends_at_the_mass_request_timeout() -> None:
    async with venue(mass_timeout_s=1) as running:
        client = await running.logged_on()
        await rest(client, "A1 buy 10 ALFA 9.90", "A2 sell 5 GAMA 10.10")
        enable_order_list(running)
        client.vanish()
        await running.stop_client("matcher")
        running.start_matcher(("sym-1",))
        client = await reconnect(running, client)
        await client.order("A3", "buy 10 ALFA 9.80")
        assert summarize(await client.frames(3)) == [
            "150=I 39=0 11=A1", "150=I 39=8 911=1 912=Y 58=PARTIAL: sym-2 pending", "150=0 39=0 11=A3",
        ]  # fmt: skip
        await running.stop_client("matcher")
        running.start_matcher()
        assert summarize(await client.frames(2)) == [
            "150=I 39=0 11=A2",
            "150=I 39=8 911=2 912=Y 58=LISTED: live orders of the session: 2",
        ]


async def test_orders_are_listed_again_after_failover() -> None:
    async with venue(mass_timeout_s=30) as running:
        client = await running.logged_on()
        await rest(client, "A1 buy 10 ALFA 9.90", "A2 sell 5 GAMA 10.10")
        enable_order_list(running)
        client.vanish()
        await running.stop_client("partitioner")
        client = await reconnect(running, client)
        await until(lambda: running.orders().mass_requests.awaits_order_list)
        await running.fail_over()
        enable_order_list(running)
        running.start_partitioner()
        client = await running.logging_on(number=client.number)
        frames = (await client.until("|912=Y|"))[1:]
        requests = values(frames, 584)
        assert requests == sorted(requests), "the earlier list arrives first, as backlog"
        assert sorted(summarize(frames[:-1])) == ["150=I 39=0 11=A1"] * 2 + ["150=I 39=0 11=A2"] * 2
        assert summarize(frames[-1:]) == ["150=I 39=8 911=2 912=Y 58=LISTED: live orders of the session: 2"]
        assert summarize(await client.heartbeat("no more")) == [""]
