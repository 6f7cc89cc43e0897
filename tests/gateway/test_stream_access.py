"""The streams that a gateway reads and writes, and its entries in the access table."""

from collections.abc import Iterable

from exchange.streams.access import Access
from ordinal.config.process_plan import access_table
from tests.kit.configs import demo_venue
from tests.kit.in_process_venue import Venue, access


async def test_gateway_accesses_only_the_streams_that_a_session_needs(running: Venue) -> None:
    client = await running.logged_on()
    await client.order("A1", "buy 10 ALFA 9.90")
    await client.frames(1)
    assert await client.log_off() == []
    await running.released()
    client = await running.reconnect(client, expected=5)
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
        ("read", "sym-1", ("operator", "refdata", "_time")),
        ("read", "sym-2", ("operator", "refdata", "_time")),
        ("read", "user-1", None),
        ("read", "user-2", None),
        ("read", "user-1", ("sym-1/ACME",)),
    }


def test_access_table_grants_a_gateway_only_what_it_needs() -> None:
    assert gateway_entries(access_table(demo_venue())) == [
        ("session", ("*",), ("*",)),
        ("sym-1", ("_time", "operator", "orders/*", "refdata"), ("gateways/*", "orders/*")),
        ("sym-2", ("_time", "operator", "orders/*", "refdata"), ("gateways/*", "orders/*")),
        ("user-1", ("*",), ()),
        ("user-2", ("*",), ()),
    ]
    ours = [row for row in access() if row.partition != "user-3"]  # the demo has no user-3
    assert gateway_entries(ours) == gateway_entries(access_table(demo_venue()))


def gateway_entries(rows: Iterable[Access]) -> list[tuple[str, tuple[str, ...], tuple[str, ...]]]:
    return sorted((row.partition, row.reads, row.writes) for row in rows if row.process == "gateway-1")
