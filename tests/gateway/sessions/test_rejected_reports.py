"""A rejected News counts as a rejected report only if it affects the member's books."""

import asyncio

import pytest

from exchange.records.codec import encode
from exchange.records.trading.news import NewsPublished
from exchange.records.trading.reference_data import InstrumentDelisted
from exchange.runtime.pacer import Pacer
from exchange.telemetry.status import count_rejected_reports
from tests.kit.fix_client import FixClient, numbers
from tests.kit.in_process_venue import Venue
from tests.kit.records import instrument_set
from tests.kit.waiting import until

pytestmark = pytest.mark.long


async def read_news(client: FixClient, headline: str) -> int:
    """Return the MsgSeqNum of the next News with this headline."""
    return numbers(await client.until(f"|148={headline}|"))[-1]


async def reject(running: Venue, client: FixClient, msg_seq_num: int) -> int:
    """Reject a News as an engine without a handler does, and log out. Return the count of rejected reports."""
    owned = running.session(client.comp_id).owned
    assert owned is not None
    await client.send(client.frame("j", f"45={msg_seq_num}|372=B|380=3|") + client.frame("5", ""))
    await running.released(client.comp_id)
    await until(lambda: not owned.rejects.is_busy)
    return count_rejected_reports(running.gateway.status().sessions)[client.comp_id]


async def continue_on_new_gateway(running: Venue, client: FixClient) -> FixClient:
    await client.log_off()
    await running.restart_gateway()
    return await running.reconnect(client, client.last_received() + 1)


async def test_end_of_a_subscription_counts(running: Venue) -> None:
    client = await running.logged_on("ACME-DC")
    await client.send(client.frame("AD", "568=S|569=0|263=1|"))
    await client.until("35=AQ|")
    client = await continue_on_new_gateway(running, client)
    assert await reject(running, client, await read_news(client, "SUBSCRIPTION_ENDED")) == 1


@pytest.mark.parametrize("is_late", [False, True])
async def test_settlement_counts(running: Venue, is_late: bool) -> None:
    client = await running.logged_on("ACME-DC")
    await running.publish(instrument_set("RAIN", cash_settled=True), InstrumentDelisted("RAIN", settlement_price="1"))
    news = await read_news(client, "CONTRACT_SETTLED")
    assert await reject(running, await continue_on_new_gateway(running, client) if is_late else client, news) == 1


async def test_feed_heartbeat_does_not_count(running: Venue) -> None:
    await running.configure("ACME-DC", feed_heartbeat_s=1)
    client = await running.logged_on("ACME-DC")
    earlier = await read_news(client, "BEACON")
    client = await continue_on_new_gateway(running, client)
    await client.send(client.frame("3", f"45={await read_news(client, 'BEACON')}|"))
    assert await reject(running, client, earlier) == 0


async def test_operators_news_does_not_count_whatever_its_headline(running: Venue) -> None:
    client = await running.logged_on("ACME-1")
    item = NewsPublished(
        id="1f", headline="CONTRACT_SETTLED", text="", participants=None, public_partition="user-1", who="jane", key=""
    )
    await running.command("sym-1", "emergency/operator/news", [encode(item)])
    assert await reject(running, client, await read_news(client, "CONTRACT_SETTLED")) == 0


async def test_unknown_news_counts(running: Venue) -> None:
    assert await reject(running, await running.logged_on("ACME-DC"), 99) == 1


async def test_reconnects_do_not_pile_up_lookups(running: Venue, monkeypatch: pytest.MonkeyPatch) -> None:
    client = await running.logged_on("ACME-DC")
    owned = running.session("ACME-DC").owned
    assert owned is not None
    with monkeypatch.context() as patch:  # as if resends had used up the gateway's share for background work
        patch.setattr(Pacer, "pause", lambda _: asyncio.Event().wait())
        await client.send(client.frame("j", "45=1|372=B|380=3|"))
        await client.log_off()
        await running.released("ACME-DC")
    assert owned.rejects.is_busy
    await running.reconnect(client, client.last_received() + 1)
    counted = count_rejected_reports(running.gateway.status().sessions)["ACME-DC"]
    assert (owned.rejects.is_busy, counted) == (False, 1)
