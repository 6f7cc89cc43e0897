"""A flipped bit in a sealed segment of a real venue, from the health check to the member's next order."""

import json
from pathlib import Path

import pytest

from exchange.records.registry import decode_record
from tests.exchange.streams.local.storage.bit_rot import flip_bit, locate
from tests.kit.configs import write_demo
from tests.kit.fix_client import values
from tests.kit.local_streams import open_log
from tests.kit.operations import USER, run_admin
from tests.kit.running_venue import running_venue
from tests.kit.waiting import until, wait_until


@pytest.mark.long
async def test_damage_fails_health_until_the_operator_accepts_it(tmp_path: Path) -> None:
    config, data = write_demo(tmp_path, append="\n[limits]\nsegment_blocks = 100\n"), tmp_path / "data"
    with running_venue(data, config) as venue:
        client = await venue.logged_on("ACME-1")
        for name in ("A0", "A1", "A2"):
            await client.order(name, "buy 10 ALFA 9.90")
            await client.frames(1)
        client.vanish()
        file, offset = locate(open_log(data), "user-1", "sym-1/ACME", 1)
        await until(file.with_suffix(".index").exists)
    flip_bit(file, offset)
    with running_venue(data, config) as venue:
        client = await venue.logged_on("ACME-1")
        assert "REPORTS_UNREADABLE" in (await client.until("35=5|"))[-1]
        client.vanish()
        answer = wait_until(lambda: venue.http("/health/ready"), lambda it: f"{file}: damaged" in it[1])
        assert (answer[0], json.loads(answer[1])["status"]) == (503, "failed")
        command = ("accept-damage", str(file), "--why", "rot")
        assert f"bytes in log/{file.name} accepted: command position" in run_admin(venue, *command).stdout
        assert "no unaccepted damage found" in run_admin(venue, *command).stderr
        venue.wait_until_healthy()
        client = await venue.logged_on("ACME-1")
        await client.order("new", "buy 10 ALFA 9.90")
        frames = await client.until("|11=new|")
        assert (values(frames, 11), values(frames, 58)) == (["A0", "A2", "new"], ["sym-1/ACME 2 to 2"])
        client.close()
    (record,) = open_log(data).stream_records("command", "damage")
    accepted = decode_record(record.payload)
    assert (accepted.file, accepted.who, accepted.why) == (f"log/{file.name}", USER, "rot")
