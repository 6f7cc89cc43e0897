"""What the gateway asks of a sequencer: reference data and user partitions to read, order streams to write."""

from collections.abc import Iterable

from exchange.streams.access import Access
from operations.config.process_plan import access_table
from tests.gateway.in_process_venue import access, on_uvloop, venue
from tests.operations.venues import demo_venue


@on_uvloop
async def test_the_gateway_asks_for_what_a_session_needs_when_it_comes_and_for_nothing_else() -> None:
    async with venue() as running:
        client = await running.logged_on()
        await client.order("A1", "buy 10 ALFA 9.90")
        await client.frames(1)
        assert await client.log_off() == []
        await running.released()
        client = await running.again(client, expected=4)
        await client.send(client.frame("2", "7=1|16=0|"))
        await client.frames(3)
        asked = {entry[1:] for entry in running.access.asked if entry[0] == "gateway-1"}
        order_stream = "orders/ACME/ACME-1"
        assert asked == {
            ("write", "session", "ACME-1"),
            ("read", "session", ("ACME-1",)),
            ("write", "sym-1", order_stream),
            ("write", "sym-2", order_stream),
            ("read", "sym-1", (order_stream,)),
            ("read", "sym-1", ("operator", "refdata")),
            ("read", "sym-2", ("operator", "refdata")),
            ("read", "user-1", None),
            ("read", "user-2", None),
            ("read", "user-1", ("sym-1/ACME",)),
        }


def test_the_access_table_of_a_venue_allows_a_gateway_no_more_than_that() -> None:
    assert part_of_the_gateway(access_table(demo_venue())) == [
        ("session", ("*",), ("*",)),
        ("sym-1", ("operator", "orders/*", "refdata"), ("gateways/*", "orders/*")),
        ("sym-2", ("operator", "orders/*", "refdata"), ("gateways/*", "orders/*")),
        ("user-1", ("*",), ()),
        ("user-2", ("*",), ()),
    ]
    ours = [row for row in access() if row.partition != "user-3"]  # which the demo has not
    assert part_of_the_gateway(ours) == part_of_the_gateway(access_table(demo_venue()))


def part_of_the_gateway(rows: Iterable[Access]) -> list[tuple[str, tuple[str, ...], tuple[str, ...]]]:
    return sorted((row.partition, row.reads, row.writes) for row in rows if row.process == "gateway-1")
