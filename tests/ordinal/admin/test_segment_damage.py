"""A flipped bit in a sealed segment of a real venue, from the health check to the member's next order."""

import asyncio
import json
from pathlib import Path

import pytest

from ordinal.exchange.records.registry import decode_record
from tests.exchange.streams.local.storage.bit_rot import flip_bit, locate
from tests.kit.configs import write_demo
from tests.kit.fix_client import values
from tests.kit.in_process_venue import until
from tests.kit.local_streams import open_log
from tests.kit.logons import logged_on
from tests.kit.running_demo import DEADLINE_S, http, ordinal, running_demo, wait_until_healthy


@pytest.mark.long
async def test_damage_fails_health_until_the_operator_accepts_it(tmp_path: Path) -> None:
    config, data = write_demo(tmp_path, append="\n[limits]\nsegment_blocks = 100\n"), tmp_path / "data"
    with running_demo(data, config) as venue:
        client = await logged_on(venue, "ACME-1")
        for name in ("A0", "A1", "A2"):
            await client.order(name, "buy 10 ALFA 9.90")
            await client.frames(1)
        client.vanish()
        file, offset = locate(open_log(data), "user-1", "sym-1/ACME", 1)
        await until(file.with_suffix(".index").exists)
    flip_bit(file, offset)
    with running_demo(data, config) as venue:
        client = await logged_on(venue, "ACME-1")
        assert "REPORTS_UNREADABLE" in (await client.until("35=5|"))[-1]
        client.vanish()
        async with asyncio.timeout(DEADLINE_S):
            while f"{file}: damaged" not in (answer := http(venue.port_base + 80, "/health/ready"))[1]:  # noqa: ASYNC110
                await asyncio.sleep(0.1)
        assert (answer[0], json.loads(answer[1])["status"]) == (503, "failed")
        command = ("admin", str(config), "accept-damage", str(file), "--data", str(data), "--by", "ada", "--why", "rot")
        assert f"bytes in log/{file.name} accepted: command position" in ordinal(*command).stdout
        assert "no unaccepted damage found" in ordinal(*command).stderr
        wait_until_healthy(venue.port_base + 80)
        client = await logged_on(venue, "ACME-1")
        await client.order("new", "buy 10 ALFA 9.90")
        frames = await client.until("|11=new|")
        assert (values(frames, 11), values(frames, 58)) == (["A0", "A2", "new"], ["sym-1/ACME 2 to 2"])
        client.close()
    (record,) = open_log(data).stream_records("command", "damage")
    accepted = decode_record(record.payload)
    assert (accepted.file, accepted.who, accepted.why) == (f"log/{file.name}", "ada", "rot")
