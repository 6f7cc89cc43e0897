"""News across a crash of the venue."""

import asyncio
import signal
from contextlib import aclosing
from pathlib import Path

import pytest

from ordinal import AsyncClient
from ordinal.client import connect_admin
from tests.kit.configs import write_demo
from tests.kit.fix_client import values
from tests.kit.running_venue import running_venue
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.long


async def test_after_a_crash_nothing_is_missed_or_repeated(tmp_path: Path) -> None:
    config, data = write_demo(tmp_path, clearing=True, layout="single"), tmp_path / "data"
    with running_venue(data, config) as venue:
        url = f"http://{venue.host}:{venue.http_port}"
        session = await venue.logged_on("ACME-1")
        async with connect_admin(url, "demo") as operator, AsyncClient(url, "acme") as client:
            await operator.publish_news("seen")
            await session.until("148=seen")
            await session.log_off()
            cursor = await client.get_cursor()
            first = await operator.with_key("k").publish_news("missed", participants=["ACME"])
        processes = [Path(f"/proc/{pid}/cwd") for pid in venue.pids().values()]
        venue.stop(signal.SIGKILL)
        await asyncio.to_thread(wait_until, lambda: not any(process.exists() for process in processes))

    with running_venue(data, config) as venue:
        url = f"http://{venue.host}:{venue.http_port}"
        async with connect_admin(url, "demo") as operator, AsyncClient(url, "acme") as client:
            assert await operator.with_key("k").publish_news("missed", participants=["ACME"]) == first
            await operator.publish_news("new")
            assert [item.headline for item in await client.list_news()] == ["new", "missed", "seen"]
            async with aclosing(client.follow_news(cursor)) as items:
                assert [(await anext(items)).headline for _ in range(2)] == ["missed", "new"]
        session = await venue.logged_on_again(session)
        assert values(await session.until("148=new"), 148) == ["missed", "new"]
        venue.output("audit")
