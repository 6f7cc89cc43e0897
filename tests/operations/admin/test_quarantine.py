"""Records that crash decoders, on a running venue: its copies stand still, and go on behind them."""

import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any, cast

import pytest

from operations.admin.operator_peer import OperatorPeer
from operations.admin.quarantine import Place, quarantine
from operations.config.loader import load_venue
from operations.errors import UsageError
from tests.gateway.fix_client import values
from tests.operations.members import logged_on, logged_on_again
from tests.operations.running_demo import DEADLINE_S, ORDINAL, RunningVenue, checkout, http, ordinal, running_demo
from tests.operations.venues import write_demo

MATCHER, PARTITIONER = "exchange/symbol_partition/matching/matcher.py", "exchange/symbol_partition/user_partitioner.py"


@pytest.fixture(scope="module")
def faulty(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Matchers crash on the ClOrdID MATCHERS, partitioners on PARTITIONERS."""
    entering = "        participant, session, ids = entrance\n"
    delivering = "        kind = fields[0]\n        if type(kind) is not int:\n"
    return checkout(
        tmp_path_factory.mktemp("faulty"),
        (MATCHER, entering, f"{entering}        assert cl_ord_id != 'MATCHERS', 'fault'\n"),
        (PARTITIONER, delivering, f"        assert b'PARTITIONERS' not in payload, 'fault'\n{delivering}"),
    )


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory, faulty: Path) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("quarantine")
    auditor = '\n[process.auditor]\nruns = ["auditor:sym-1", "auditor:user-2"]\n'
    config = write_demo(directory, append=f"{auditor}[limits]\nstall_timeout_ms = 120000\n")
    with running_demo(directory / "data", config, faulty) as venue:
        yield venue
        venue.stop()
        audit = ordinal("audit", str(venue.config), "--data", str(venue.data), sources=faulty)
        assert audit.returncode == 0, audit.stdout + audit.stderr


def admin(venue: RunningVenue, *arguments: str) -> CompletedProcess[str]:
    return ordinal("admin", str(venue.config), *arguments, "--data", str(venue.data), "--by", "ana")


def reasons(venue: RunningVenue, said: str, *names: str) -> list[str]:
    """What health says of copies, once it says this of all of them."""
    deadline = time.monotonic() + DEADLINE_S
    while True:
        status, answer = http(venue.port_base + 80, "/health/ready")
        checks: dict[str, Any] = {check["name"]: check for check in json.loads(answer)["checks"]}
        found = [checks[name]["reason"] for name in names]
        if all(reason.startswith(said) and bool(reason) == bool(said) for reason in found):
            assert status == (503 if said else 200)
            return found
        assert time.monotonic() < deadline, answer
        time.sleep(0.05)


PROJECTION = """
[projection.acme]
partition = "user-1"
fills_of = "ACME"

[process.projector]
runs = ["projection:acme:a"]
"""


@pytest.mark.parametrize(
    ("kind", "partition", "reason"),
    [
        ("matcher", "user-1", "user-1 has no matcher; allowed: projection.acme"),
        ("projection.acme", "sym-1", "sym-1 has no projection.acme; allowed: matcher, partitioner"),
    ],
)
async def test_a_record_is_quarantined_only_for_decoders_that_its_partition_has(
    tmp_path: Path, kind: str, partition: str, reason: str
) -> None:
    venue = load_venue(write_demo(tmp_path, append=PROJECTION))
    nobody = cast(OperatorPeer, None)  # nothing is asked before
    with pytest.raises(UsageError, match=f"^--decoder: {reason}$"):
        await quarantine(venue, tmp_path, nobody, Place(kind, partition, 0), "ana", "")


async def test_a_record_that_crashes_matchers_stops_its_partition_until_it_is_quarantined(
    venue: RunningVenue, faulty: Path
) -> None:
    acme = await logged_on(venue, "ACME-1")
    await acme.order("A1", "buy 10 ALFA 9.90")
    await acme.order("MATCHERS", "buy 10 ALFA 9.90")
    await acme.order("A2", "sell 4 ALFA 9.90")
    await acme.order("A3", "buy 10 GAMA 9.90")
    assert sorted(values(await acme.frames(2), 11)) == ["A1", "A3"], "the other partition trades on"
    crash = next(event for event in venue.events() if event["event"] == "decoder crashed")
    position, pids = crash["position"], venue.pids()
    assert [crash[key] for key in ("level", "decoder", "partition", "stream", "reason")] == [
        "error", "matcher", "sym-1", "orders/ACME/ACME-1", "AssertionError: fault",
    ]  # fmt: skip
    what_to_do = f"ordinal admin CONFIG quarantine sym-1 {position} --decoder matcher --why TEXT"
    said = f"crashed by sym-1 position {position} of orders/ACME/ACME-1 (AssertionError: fault): {what_to_do}"
    assert reasons(venue, "crashed", "matcher:sym-1:a", "matcher:sym-1:b") == [said, said]
    audit = ordinal("audit", str(venue.config), "sym-1", "--data", str(venue.data), sources=faulty)
    assert (audit.returncode, audit.stderr) == (1, f"matcher {said.partition(': ordinal')[0]}\n")
    assert said in ordinal("status", str(venue.config), "--data", str(venue.data)).stdout
    book = ("book", str(venue.config), "ALFA", "--json", "--data", str(venue.data), "--as-of")
    crashed = ordinal(*book, str(position + 1), sources=faulty)
    assert (crashed.returncode, crashed.stderr) == (
        1, f"sym-1 position {position} of orders/ACME/ACME-1 crashes matchers (AssertionError: fault); "
        f"--as-of {position} shows the book before it\n",
    )  # fmt: skip
    early = admin(venue, "quarantine", "sym-1", str(position - 1), "--why", "a slip")
    assert (early.returncode, early.stdout) == (2, "")
    done = admin(venue, "quarantine", "sym-1", str(position), "--why", "crashes matchers")
    assert done.returncode == 0, done.stderr
    assert done.stdout.startswith(f"sym-1 position {position} quarantined: command position ")
    assert "rejected unread: orders/ACME/ACME-1[1] new_order " in done.stdout
    rejected, accepted, *fills = await acme.frames(4)
    assert f"|37=sym-1-{position}|17=sym-1-{position}-0|150=8|39=8|103=99|11=MATCHERS|" in rejected
    assert "|58=QUARANTINED: " in rejected
    assert (values([accepted], 11), values(fills, 150)) == (["A2"], ["F", "F"])
    bids = [{"price": "9.90", "quantity": "10", "orders": 1}]
    assert json.loads(ordinal(*book, str(position + 1), sources=faulty).stdout)["bids"] == bids
    trace = ordinal("trace", str(venue.config), f"sym-1-{position}", "--json", "--data", str(venue.data))
    assert [json.loads(line)["kind"] for line in trace.stdout.splitlines()] == [
        "new_order", "order_rejected", "order_rejected",
    ]  # fmt: skip
    again = admin(venue, "quarantine", "sym-1", str(position), "--why", "twice")
    assert again.returncode == 2
    assert "is quarantined already" in again.stderr
    after = venue.processes()
    restarted = {name for name, process in after.items() if process["pid"] != pids[name]}
    assert restarted - {"auditor"} == {"matcher-a", "matcher-b"}
    reasons(venue, "", "matcher:sym-1:a", "matcher:sym-1:b", "auditor:sym-1")
    assert [process["deaths"] for process in after.values()] == [0] * len(after)
    await acme.log_off()


async def test_a_record_that_partitioners_cannot_deliver_is_marked_where_it_is_missing(venue: RunningVenue) -> None:
    bolt = await logged_on(venue, "BOLT-1")
    await bolt.order("PARTITIONERS", "buy 10 BETA 9.90")
    await bolt.order("B2", "buy 10 BETA 9.80")
    said, _ = reasons(venue, "crashed", "partitioner:sym-1:a", "partitioner:sym-1:b")
    position = said.split()[4]
    done = admin(venue, "quarantine", "sym-1", position, "--decoder", "partitioner", "--why", "crashes partitioners")
    assert done.returncode == 0, done.stderr
    assert "rejected unread: tape[" in done.stdout
    assert "order_accepted" in done.stdout
    assert values(await bolt.frames(1), 11) == ["B2"]
    tail = ordinal("tail", str(venue.config), "user-2", "--stream", "sym-1/BOLT", "--json", "--data", str(venue.data))
    told = [line for line in map(json.loads, tail.stdout.splitlines()) if line["kind"] == "not_delivered"]
    assert [line["payload"] for line in told] == [{"symbol_position": int(position)}]
    await bolt.log_off()


@pytest.mark.long
async def test_what_has_consequences_is_not_quarantined_even_when_no_copy_runs(tmp_path: Path) -> None:
    with running_demo(tmp_path / "data") as venue:
        acme = await logged_on(venue, "ACME-1")
        await acme.order("A1", "buy 10 ALFA 9.90")
        (order_id,) = values(await acme.frames(1), 37)
        acme.close()
    position = int(order_id.removeprefix("sym-1-"))
    with alone(venue, "sequencer"):
        late = admin(venue, "quarantine", "sym-1", str(position), "--why", "too late")
        why = f"what follows from position {position} is published, and would not follow any more"
        assert (late.returncode, late.stderr.split(";")[0]) == (2, f"sym-1 position {position}: {why}")
        before = tick = last_tick(venue)
        with alone(venue, "clock-a"):  # or copies that have ended in order may have applied it
            while tick == before:
                tick = last_tick(venue)
        done = admin(venue, "quarantine", "sym-1", str(tick), "--why", "no copy runs")
        assert (done.returncode, done.stderr) == (0, "")
    with running_demo(tmp_path / "data") as venue:
        acme = await logged_on_again(venue, acme)
        await acme.order("A2", "sell 10 ALFA 9.90")
        assert values(await acme.frames(3), 150) == ["0", "F", "F"]
        acme.close()
    audit = ordinal("audit", str(venue.config), "--data", str(venue.data))
    assert audit.returncode == 0, audit.stderr


def last_tick(venue: RunningVenue) -> int:
    """The position of sym-1's last tick."""
    where = ("--data", str(venue.data))
    tape = ordinal("tail", str(venue.config), "sym-1", "--last", "1", "--stream", "clock", "--json", *where)
    position: int = json.loads(tape.stdout)["position"]
    return position


@contextmanager
def alone(venue: RunningVenue, process: str) -> Iterator[None]:
    """One process of a stopped venue."""
    command = [ORDINAL, "process", str(venue.config), process, "--data", str(venue.data)]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as running:
        try:
            deadline = time.monotonic() + DEADLINE_S
            while (
                f'"name": "{process}", "pid": {running.pid}'
                not in ordinal("status", str(venue.config), "--json", "--data", str(venue.data)).stdout
            ):
                assert time.monotonic() < deadline
            yield
        finally:
            running.terminate()
