"""Projections by config: they run in pairs, and an audit proves them like everything else."""

import json
import os
import re
import signal
from collections import Counter, defaultdict
from pathlib import Path

from gateway.sessions.credentials import hashed_password
from tests.gateway.fix_client import FixClient, numbers, values
from tests.operations.admin.test_admin import admin
from tests.operations.config.test_config import faults
from tests.operations.members import logged_on
from tests.operations.running_demo import ordinal, running_demo, wait_until_healthy
from tests.operations.supervisor.test_reload import trade
from tests.operations.venues import write_demo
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


async def test_projections_carry_what_they_name_and_the_audit_derives_them_again(tmp_path: Path) -> None:
    config, data = write_demo(tmp_path, append=PROJECTIONS), tmp_path / "data"
    with running_demo(data, config) as venue:
        acme, bolt = await logged_on(venue, "ACME-1"), await logged_on(venue, "BOLT-1")
        for number, symbol in enumerate(("ALFA", "BETA", "GAMA", "ALFA")):
            await trade(acme, bolt, number, symbol)
        wait_until_healthy(venue.port_base + 80)
        for member in (acme, bolt):
            await member.log_off()
        venue.stop()

    def told(partition: str, stream: str) -> list[tuple[str, int]]:
        arguments = ("tail", str(config), partition, "--stream", stream, "--data", str(data), "--json")
        lines = [json.loads(line) for line in ordinal(*arguments).stdout.splitlines()]
        return [(line["payload"]["stream"], line["stream_position"]) for line in lines]

    assert told("user-1", "projection/user-1/acme") == [
        ("sym-1/ACME", 0), ("sym-1/ACME", 1), ("sym-2/ACME", 2), ("sym-1/ACME", 3),
    ]  # fmt: skip
    assert told("user-2", "projection/sym-2/trades") == [("tape", 0)]
    sources = [stream for stream, _ in told("sym-1", "projection/sym-1/alfa")]
    assert sources == ["orders/ACME/ACME-1", "tape", "orders/BOLT/BOLT-1", "tape", "tape"] * 2
    audit = ordinal("audit", str(config), "--data", str(data))
    assert audit.returncode == 0, audit.stdout + audit.stderr
    assert {
        "sym-1 projection/sym-1/alfa: 10 records equal what sym-1 derives",
        "user-1 projection/user-1/acme: 4 records equal what user-1 derives",
        "user-2 projection/sym-2/trades: 1 records equal what sym-2 derives",
    } <= set(audit.stdout.splitlines())


def test_a_projection_has_one_filter_and_processes_that_run_it(tmp_path: Path) -> None:
    alone = PROJECTIONS.split("[process")[0]
    assert faults(tmp_path, append=alone) == [
        f"venue.toml: projection.{name}: no process runs projection:{name}:a or b; allowed: one of each"
        for name in ("alfa", "acme", "trades")
    ]
    assert faults(tmp_path, append=PROJECTIONS.replace('fills_of = "ACME"\n', "")) == [
        "venue.toml: projection.acme: needs one filter; allowed: instrument, fills_of, account, records or a scope "
        "of copies_ keys",
    ]
    wrong = PROJECTIONS.replace('partition = "user-1"', 'partition = "user-1"\ninto = "sym-1"')
    assert faults(tmp_path, append=wrong) == [
        'venue.toml: projection.acme.into: "sym-1" is not allowed; allowed: user-1',
    ]


DESK = """
[projection.desk]
partition = "user-1"
copies_participants = ["CRUX"]
copies_accounts = ["HOUSE"]

[[account]]
name = "HOUSE"
participant = "ACME"

[process.desk-a]
runs = ["projection:desk:a"]

[process.desk-b]
runs = ["projection:desk:b"]
"""


def with_copies(projections: str) -> tuple[str, str]:
    return 'comp_id = "ACME-DC"', f'comp_id = "ACME-DC"\ncopies_projections = {projections}'


def test_a_drop_copy_names_projections_that_have_a_scope(tmp_path: Path) -> None:
    both = DESK + PROJECTIONS
    allowed = "is not allowed; allowed: desk"
    key = "venue.toml: session[ACME-DC].copies_projections"
    assert faults(tmp_path, with_copies('["none", "alfa", "acme"]'), append=both) == [
        f'{key}: "none" {allowed}', f'{key}: "alfa" {allowed}', f'{key}: "acme" {allowed}',
    ]  # fmt: skip
    assert faults(tmp_path, with_copies('["desk"]\ncopies_participants = ["ACME"]'), append=DESK) == [
        f"{key}: beside a scope; allowed: without copies_participants, copies_accounts and copies_sessions"
    ]
    assert faults(tmp_path, with_copies('["desk", "desk"]'), append=DESK) == [
        f"{key}: 2 of user-1; allowed: one of each user partition"
    ]


def test_a_scope_is_projected_from_where_its_participants_are_told(tmp_path: Path) -> None:
    wrong = DESK.replace('["CRUX"]', '["BOLT"]\ncopies_sessions = ["BOLT-1", "CRUX-1"]')
    assert faults(tmp_path, append=wrong) == [
        'venue.toml: projection.desk.copies_participants: "BOLT" is not allowed; allowed: ACME, CRUX',
        'venue.toml: projection.desk.copies_sessions: "BOLT-1" is not allowed; allowed: ACME-1, ACME-2, CRUX-1, CRUX-2',
    ]
    assert faults(tmp_path, append=DESK.replace('"user-1"', '"sym-1"')) == [
        'venue.toml: projection.desk.partition: "sym-1" is not allowed; allowed: user-1, user-2'
    ]
    assert faults(tmp_path, append=DESK.replace('partition = "user-1"', 'partition = "user-1"\nrecords = "fill"')) == [
        "venue.toml: projection.desk: needs one filter; allowed: instrument, fills_of, account, records or a scope "
        "of copies_ keys"
    ]


BOLTS = """
[projection.bolts]
partition = "user-2"
copies_participants = ["BOLT"]

[process.bolts]
runs = ["projection:bolts:a"]

[[session]]
comp_id = "DESK-DC"
participant = "ACME"
purpose = "drop_copy"
home_partition = "sym-1"
copies_projections = ["desk", "bolts"]
"""


async def until_all(client: FixClient, *wanted: str) -> list[str]:
    """Every frame up to the last of these."""
    frames: list[str] = []
    for text in wanted:
        if not any(text in frame for frame in frames):
            frames += await client.until(text)
    return frames


async def trade_many(acme: FixClient, bolt: FixClient, name: str) -> None:
    """Both trade in both symbol partitions, ACME now and then for its account; nobody reads what comes of it."""
    for number in range(100):
        symbol, account = ("ALFA", "GAMA")[number % 2], "1=HOUSE|" if number % 3 else ""
        await acme.send(acme.order_frame(f"{name}A{number}", f"buy 2 {symbol} 9.90", account))
        await bolt.order(f"{name}B{number}", f"sell 2 {symbol} 9.90")


async def test_a_copy_without_gaps_joins_a_running_venue_and_outlives_its_processes(tmp_path: Path) -> None:
    config, data = write_demo(tmp_path), tmp_path / "data"
    reset = "98=0|108=30|141=Y|554=demo|"
    with running_demo(data, config) as venue:
        acme, bolt = await logged_on(venue, "ACME-1"), await logged_on(venue, "BOLT-1")
        await trade(acme, bolt, 0, "ALFA")  # before there is such a copy
        config.write_text(config.read_text() + DESK + BOLTS)
        with (tmp_path / "demo.credentials.toml").open("a") as credentials:
            credentials.write(f'DESK-DC = "{hashed_password("demo")}"\n')
        code, output = admin(venue, "reload")
        added = (
            "projection.desk, projection.bolts, process.desk-a, process.desk-b, process.bolts, session[DESK-DC] added"
        )
        assert (code, output.splitlines()[0]) == (0, added)
        assert admin(venue, "reload") == (0, "nothing to add: the venue has all that the config has\n")
        copy, _ = await until_open(venue.port_base + 2, "DESK-DC", 1, reset)
        await trade_many(acme, bolt, "1")
        os.kill(venue.pids()["desk-a"], signal.SIGKILL)
        await trade_many(acme, bolt, "2")
        copied = await copy.frames(200)
        os.kill(venue.pids()["gateway-1"], signal.SIGKILL)
        copied += await copy.until_closed()
        reports = [*await acme.until_closed(), *await bolt.until_closed()]
        acme, _ = await until_open(venue.port_base + 1, "ACME-1", 1, reset)
        bolt, _ = await until_open(venue.port_base + 1, "BOLT-1", 1, reset)
        await trade_many(acme, bolt, "3")
        for member, name in ((bolt, "1"), (acme, "2"), (bolt, "3")):  # what the other has entered may still fill orders
            for symbol in ("ALFA", "GAMA"):
                await member.send(
                    member.order_frame(f"LAST-{symbol}-{name}", f"buy 1 {symbol} 0.01", "1=HOUSE|" * (member is acme))
                )
            reports += await until_all(member, f"|11=LAST-ALFA-{name}|", f"|11=LAST-GAMA-{name}|")
        copy, logon = await until_open(venue.port_base + 2, "DESK-DC", copy.number, "98=0|108=30|554=demo|")
        if numbers(logon)[0] > (expected := numbers(copied)[-1] + 1):
            await copy.send(copy.frame("2", f"7={expected}|16=0|"))
        copied += await until_all(copy, *(f"|11=LAST-{symbol}-{name}|" for symbol in ("ALFA", "GAMA") for name in "23"))
        for member in (acme, bolt, copy):
            await member.log_off()
        wait_until_healthy(venue.port_base + 80)
        venue.stop()
    in_scope = [frame for frame in reports if "|1=HOUSE|" in frame or "|56=BOLT-1|" in frame]
    before = [frame for frame in in_scope if "|11=B0|" in frame]
    assert set(values(copied, 17)) == set(values(in_scope, 17)) - set(values(before, 17))
    fills = {(*values([frame], 17), *values([frame], 527)) for frame in copied if "|150=F|" in frame}
    assert set(Counter(trade for _, trade in fills).values()) == {1, 2}, "both halves where both are in scope"
    places = defaultdict(set)
    for frame in copied:
        for stream, place in re.findall(r"\|628=([^|]+)\|630=(\d+)\|", frame):
            places[stream].add(int(place))
    firsts = {stream: min(of_stream) for stream, of_stream in places.items()}
    assert firsts == {"sym-1/ACME/desk": 1, "sym-2/ACME/desk": 1, "sym-1/BOLT/bolts": 3, "sym-2/BOLT/bolts": 1}
    assert all(max(of_stream) - min(of_stream) + 1 == len(of_stream) > 50 for of_stream in places.values())
    audit = ordinal("audit", str(config), "--data", str(data))
    assert audit.returncode == 0, audit.stdout + audit.stderr
    proved = max(places["sym-1/ACME/desk"])
    assert f"user-1 sym-1/ACME/desk: {proved} records equal what user-1 derives" in audit.stdout.splitlines()
