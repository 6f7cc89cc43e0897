"""Configured projections run as replica pairs and are audited like any other decoder."""

import json
import os
import re
import signal
from collections import Counter, defaultdict
from pathlib import Path

from ordinal.gateway.sessions.credentials import hashed_password
from tests.kit.configs import write_demo
from tests.kit.fix_client import FixClient, numbers, values
from tests.kit.logons import logged_on
from tests.kit.running_demo import ordinal, running_demo, wait_until_healthy
from tests.ordinal.admin.test_admin import admin
from tests.ordinal.config.test_config import config_errors
from tests.ordinal.supervisor.test_reload import trade
from tests.processes.test_drop_copies import until_open

PROJECTIONS = """
[projection.alfa]
partition = "sym-1"
instrument = "ALFA"

[projection.acme]
partition = "user-1"
fills_of = "ACME"

[projection.trades]
partition = "sym-2"
into = "user-2"
records = "trade"

[process.projector-a]
runs = ["projection:alfa:a", "projection:acme:a", "projection:trades:a"]

[process.projector-b]
runs = ["projection:alfa:b", "projection:acme:b", "projection:trades:b"]
"""


async def test_projections_filter_records_and_pass_the_audit(tmp_path: Path) -> None:
    config, data = write_demo(tmp_path, append=PROJECTIONS), tmp_path / "data"
    with running_demo(data, config) as venue:
        acme, bolt = await logged_on(venue, "ACME-1"), await logged_on(venue, "BOLT-1")
        for number, symbol in enumerate(("ALFA", "BETA", "GAMA", "ALFA")):
            await trade(acme, bolt, number, symbol)
        wait_until_healthy(venue.port_base + 80)
        for member in (acme, bolt):
            await member.log_off()
        venue.stop()

    def read_projection(partition: str, stream: str) -> list[tuple[str, int]]:
        arguments = ("tail", str(config), partition, "--stream", stream, "--data", str(data), "--json")
        lines = [json.loads(line) for line in ordinal(*arguments).stdout.splitlines()]
        return [(line["payload"]["stream"], line["stream_position"]) for line in lines]

    assert read_projection("user-1", "projection/user-1/acme") == [
        ("sym-1/ACME", 0), ("sym-1/ACME", 1), ("sym-2/ACME", 2), ("sym-1/ACME", 3),
    ]  # fmt: skip
    assert read_projection("user-2", "projection/sym-2/trades") == [("tape", 0)]
    sources = [stream for stream, _ in read_projection("sym-1", "projection/sym-1/alfa")]
    assert sources == ["orders/ACME/ACME-1", "tape", "orders/BOLT/BOLT-1", "tape", "tape"] * 2
    audit = ordinal("audit", str(config), "--data", str(data))
    assert audit.returncode == 0, audit.stdout + audit.stderr
    assert {
        "sym-1 projection/sym-1/alfa: 10 records match the replay of sym-1",
        "user-1 projection/user-1/acme: 4 records match the replay of user-1",
        "user-2 projection/sym-2/trades: 1 records match the replay of sym-2",
    } <= set(audit.stdout.splitlines())


def test_projection_requires_one_filter_and_a_process(tmp_path: Path) -> None:
    alone = PROJECTIONS.split("[process")[0]
    assert config_errors(tmp_path, append=alone) == [
        f"venue.toml: projection.{name}: no process runs projection:{name}:a or b; add at least one replica"
        for name in ("alfa", "acme", "trades")
    ]
    assert config_errors(tmp_path, append=PROJECTIONS.replace('fills_of = "ACME"\n', "")) == [
        "venue.toml: projection.acme: needs one filter; allowed: instrument, fills_of, account, records or the "
        "scope_ keys",
    ]
    wrong = PROJECTIONS.replace('partition = "user-1"', 'partition = "user-1"\ninto = "sym-1"')
    assert config_errors(tmp_path, append=wrong) == [
        'venue.toml: projection.acme.into: "sym-1" is not allowed; allowed: user-1',
    ]


DESK = """
[projection.desk]
partition = "user-1"
scope_participants = ["CRUX"]
scope_accounts = ["HOUSE"]

[[account]]
name = "HOUSE"
participant = "ACME"

[process.desk-a]
runs = ["projection:desk:a"]

[process.desk-b]
runs = ["projection:desk:b"]
"""


def with_drop_copy_projections(projections: str) -> tuple[str, str]:
    return 'comp_id = "ACME-DC"', f'comp_id = "ACME-DC"\nscope_projections = {projections}'


def test_drop_copy_may_only_read_scope_projections(tmp_path: Path) -> None:
    both = DESK + PROJECTIONS
    allowed = "is not allowed; allowed: desk"
    key = "venue.toml: session[ACME-DC].scope_projections"
    assert config_errors(tmp_path, with_drop_copy_projections('["none", "alfa", "acme"]'), append=both) == [
        f'{key}: "none" {allowed}', f'{key}: "alfa" {allowed}', f'{key}: "acme" {allowed}',
    ]  # fmt: skip
    assert config_errors(
        tmp_path, with_drop_copy_projections('["desk"]\nscope_participants = ["ACME"]'), append=DESK
    ) == [f"{key}: cannot be combined with scope_participants, scope_accounts or scope_sessions"]
    assert config_errors(tmp_path, with_drop_copy_projections('["desk", "desk"]'), append=DESK) == [
        f"{key}: 2 projections of user-1; allowed: one per user partition"
    ]


def test_projection_scope_must_belong_to_its_user_partition(tmp_path: Path) -> None:
    wrong = DESK.replace('["CRUX"]', '["BOLT"]\nscope_sessions = ["BOLT-1", "CRUX-1"]')
    assert config_errors(tmp_path, append=wrong) == [
        'venue.toml: projection.desk.scope_participants: "BOLT" is not allowed; allowed: ACME, CRUX',
        'venue.toml: projection.desk.scope_sessions: "BOLT-1" is not allowed; allowed: ACME-1, ACME-2, CRUX-1, CRUX-2',
    ]
    assert config_errors(tmp_path, append=DESK.replace('"user-1"', '"sym-1"')) == [
        'venue.toml: projection.desk.partition: "sym-1" is not allowed; allowed: user-1, user-2'
    ]
    assert config_errors(
        tmp_path, append=DESK.replace('partition = "user-1"', 'partition = "user-1"\nrecords = "fill"')
    ) == [
        "venue.toml: projection.desk: needs one filter; allowed: instrument, fills_of, account, records or the "
        "scope_ keys"
    ]


BOLTS = """
[projection.bolts]
partition = "user-2"
scope_participants = ["BOLT"]

[process.bolts]
runs = ["projection:bolts:a"]

[[session]]
comp_id = "DESK-DC"
participant = "ACME"
purpose = "drop_copy"
home_partition = "sym-1"
scope_projections = ["desk", "bolts"]
"""


async def until_all(client: FixClient, *wanted: str) -> list[str]:
    """Read frames until each of `wanted` has appeared, and return them."""
    frames: list[str] = []
    for text in wanted:
        if not any(text in frame for frame in frames):
            frames += await client.until(text)
    return frames


async def trade_many(acme: FixClient, bolt: FixClient, name: str) -> None:
    """Trade in both symbol partitions without reading the reports. Some ACME orders use the HOUSE account."""
    for number in range(100):
        symbol, account = ("ALFA", "GAMA")[number % 2], "1=HOUSE|" if number % 3 else ""
        await acme.send(acme.order_frame(f"{name}A{number}", f"buy 2 {symbol} 9.90", account))
        await bolt.order(f"{name}B{number}", f"sell 2 {symbol} 9.90")


async def test_gapless_drop_copy_is_added_by_reload_and_survives_crashes(tmp_path: Path) -> None:
    config, data = write_demo(tmp_path), tmp_path / "data"
    reset = "98=0|108=30|141=Y|554=demo|"
    with running_demo(data, config) as venue:
        acme, bolt = await logged_on(venue, "ACME-1"), await logged_on(venue, "BOLT-1")
        await trade(acme, bolt, 0, "ALFA")  # before the drop copy exists
        config.write_text(config.read_text() + DESK + BOLTS)
        with (tmp_path / "demo.credentials.toml").open("a") as credentials:
            credentials.write(f'DESK-DC = "{hashed_password("demo")}"\n')
        code, output = admin(venue, "reload")
        added = "projection.desk, projection.bolts, process.desk-a, process.desk-b, process.bolts added"
        assert (code, output.splitlines()[0]) == (0, added)
        assert admin(venue, "reload") == (0, "nothing to change: the venue already matches the config\n")
        drop_copy, _ = await until_open(venue.port_base + 2, "DESK-DC", 1, reset)
        await trade_many(acme, bolt, "1")
        os.kill(venue.pids()["desk-a"], signal.SIGKILL)
        await trade_many(acme, bolt, "2")
        copied = await drop_copy.frames(200)
        os.kill(venue.pids()["gateway-1"], signal.SIGKILL)
        copied += await drop_copy.until_closed()
        reports = [*await acme.until_closed(), *await bolt.until_closed()]
        acme, _ = await until_open(venue.port_base + 1, "ACME-1", 1, reset)
        bolt, _ = await until_open(venue.port_base + 1, "BOLT-1", 1, reset)
        await trade_many(acme, bolt, "3")
        for member, name in ((bolt, "1"), (acme, "2"), (bolt, "3")):  # the other's orders may still cause fills
            for symbol in ("ALFA", "GAMA"):
                await member.send(
                    member.order_frame(f"LAST-{symbol}-{name}", f"buy 1 {symbol} 0.01", "1=HOUSE|" * (member is acme))
                )
            reports += await until_all(member, f"|11=LAST-ALFA-{name}|", f"|11=LAST-GAMA-{name}|")
        drop_copy, logon = await until_open(venue.port_base + 2, "DESK-DC", drop_copy.number, "98=0|108=30|554=demo|")
        if numbers(logon)[0] > (expected := numbers(copied)[-1] + 1):
            await drop_copy.send(drop_copy.frame("2", f"7={expected}|16=0|"))
        copied += await until_all(
            drop_copy, *(f"|11=LAST-{symbol}-{name}|" for symbol in ("ALFA", "GAMA") for name in "23")
        )
        for member in (acme, bolt, drop_copy):
            await member.log_off()
        wait_until_healthy(venue.port_base + 80)
        venue.stop()
    in_scope = [frame for frame in reports if "|1=HOUSE|" in frame or "|56=BOLT-1|" in frame]
    before = [frame for frame in in_scope if "|11=B0|" in frame]
    assert set(values(copied, 17)) == set(values(in_scope, 17)) - set(values(before, 17))
    fills = {(*values([frame], 17), *values([frame], 527)) for frame in copied if "|150=F|" in frame}
    assert set(Counter(trade for _, trade in fills).values()) == {1, 2}, "both halves where both are in scope"
    seq_nums = defaultdict(set)
    for frame in copied:
        for stream, seq_num in re.findall(r"\|628=([^|]+)\|630=(\d+)\|", frame):
            seq_nums[stream].add(int(seq_num))
    firsts = {stream: min(of_stream) for stream, of_stream in seq_nums.items()}
    assert firsts == {"sym-1/ACME/desk": 1, "sym-2/ACME/desk": 1, "sym-1/BOLT/bolts": 3, "sym-2/BOLT/bolts": 1}
    assert all(max(of_stream) - min(of_stream) + 1 == len(of_stream) > 50 for of_stream in seq_nums.values())
    audit = ordinal("audit", str(config), "--data", str(data))
    assert audit.returncode == 0, audit.stdout + audit.stderr
    proved = max(seq_nums["sym-1/ACME/desk"])
    assert f"user-1 sym-1/ACME/desk: {proved} records match the replay of user-1" in audit.stdout.splitlines()
