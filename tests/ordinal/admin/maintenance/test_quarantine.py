"""Poison records on a running venue: the replicas pause, and resume once the record is quarantined."""

import json
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from exchange.reference.venue_state import VenueState
from ordinal.admin.maintenance.quarantine import QuarantineTarget, quarantine
from ordinal.admin.operator_peer import OperatorPeer
from ordinal.admin.queries.log_queries import LogQueries
from ordinal.config.deployment import Deployment
from ordinal.config.loader import load_venue
from ordinal.errors import UsageError
from tests.kit.configs import write_demo
from tests.kit.fix_client import values
from tests.kit.operations import run_admin
from tests.kit.program import checkout, ordinal, start_ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S, wait_until

MATCHER, PARTITIONER = "exchange/matching/matcher.py", "exchange/partitioners/user_partitioner.py"


@pytest.fixture(scope="module")
def faulty(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a checkout whose matchers crash on the ClOrdID MATCHERS, and whose partitioners on PARTITIONERS."""
    entering = "        if isinstance(record, NewOrder):\n"
    delivering = "            if type(record) is Trade:\n"
    return checkout(
        tmp_path_factory.mktemp("faulty"),
        (MATCHER, entering, f"{entering}            assert record.cl_ord_id != 'MATCHERS', 'fault'\n"),
        (PARTITIONER, delivering, f"            assert b'PARTITIONERS' not in payload, 'fault'\n{delivering}"),
    )


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory, faulty: Path) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("quarantine")
    auditor = '\n[process.auditor]\nruns = ["auditor:sym-1", "auditor:user-2"]\n'
    config = write_demo(directory, append=f"{auditor}[limits]\nstall_timeout_ms = 120000\n")
    with running_venue(directory / "data", config, faulty) as venue:
        yield venue
        venue.stop()
        venue.output("audit", sources=faulty)


def wait_for_reasons(venue: RunningVenue, expected: str, *names: str) -> list[str]:
    """Wait until the reason of each named health check starts with `expected`, and return the reasons."""
    deadline = time.monotonic() + DEADLINE_S
    while True:
        status, answer = venue.http("/health/ready")
        checks: dict[str, Any] = {check["name"]: check for check in json.loads(answer)["checks"]}
        found = [checks[name]["reason"] for name in names]
        if all(reason.startswith(expected) and bool(reason) == bool(expected) for reason in found):
            assert status == (503 if expected else 200)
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
async def test_quarantine_requires_a_decoder_of_the_partition(
    tmp_path: Path, kind: str, partition: str, reason: str
) -> None:
    venue = load_venue(write_demo(tmp_path, append=PROJECTION))
    peer = OperatorPeer(venue, tmp_path)  # validation fails before it connects
    with pytest.raises(UsageError, match=f"^--decoder: {reason}$"):
        await quarantine(
            peer,
            LogQueries(Deployment(peer.venue, peer.data_dir)),
            VenueState(),
            QuarantineTarget(kind, partition, 0),
            "ana",
            "",
        )


@pytest.mark.long
async def test_poison_record_stops_its_partition_until_quarantined(venue: RunningVenue, faulty: Path) -> None:
    acme = await venue.logged_on("ACME-1")
    await acme.order("A1", "buy 10 ALFA 9.90")
    await acme.order("MATCHERS", "buy 10 ALFA 9.90")
    await acme.order("A2", "sell 4 ALFA 9.90")
    await acme.order("A3", "buy 10 GAMA 9.90")
    assert sorted(values(await acme.frames(2), 11)) == ["A1", "A3"], "the other partition keeps trading"
    crash = venue.wait_for_events("decoder crashed")[0]
    position, pids = crash["position"], venue.pids()
    assert [crash[key] for key in ("level", "decoder", "partition", "stream", "reason")] == [
        "error", "matcher", "sym-1", "orders/ACME/ACME-1", "AssertionError: fault",
    ]  # fmt: skip
    remedy = (
        f"ordinal admin {venue.config} quarantine sym-1 {position} --decoder matcher --why TEXT --data {venue.data}"
    )
    expected = f"crashed by sym-1 position {position} of orders/ACME/ACME-1 (AssertionError: fault): {remedy}"
    assert wait_for_reasons(venue, "crashed", "matcher:sym-1:a", "matcher:sym-1:b") == [expected, expected]
    audit = venue.run("audit", "sym-1", sources=faulty)
    assert (audit.returncode, audit.stderr) == (1, f"matcher {expected.partition(': ordinal')[0]}\n")
    assert expected in venue.run("status").stdout
    book = ("book", str(venue.config), "ALFA", "--json", "--data", str(venue.data), "--as-of")
    crashed = ordinal(*book, str(position + 1), sources=faulty)
    assert (crashed.returncode, crashed.stderr) == (
        1, f"sym-1 position {position} of orders/ACME/ACME-1 crashes matchers (AssertionError: fault); "
        f"--as-of {position} shows the book before it\n",
    )  # fmt: skip
    early = run_admin(venue, "quarantine", "sym-1", str(position - 1), "--why", "a slip")
    assert (early.returncode, early.stdout) == (2, "")
    done = run_admin(venue, "quarantine", "sym-1", str(position), "--why", "crashes matchers")
    assert done.returncode == 0, done.stderr
    assert done.stdout.startswith(f"sym-1 position {position} quarantined: command position ")
    assert "skipped record: orders/ACME/ACME-1[1] new_order " in done.stdout
    rejected, accepted, *fills = await acme.frames(4)
    assert f"|37=sym-1-{position}|17=sym-1-{position}-0|150=8|39=8|103=99|11=MATCHERS|" in rejected
    assert "|58=QUARANTINED: " in rejected
    assert (values([accepted], 11), values(fills, 150)) == (["A2"], ["F", "F"])
    bids = [{"price": "9.90", "quantity": "10", "orders": 1}]
    assert json.loads(ordinal(*book, str(position + 1), sources=faulty).stdout)["bids"] == bids
    trace = venue.run("trace", f"sym-1-{position}", "--json")
    assert [json.loads(line)["kind"] for line in trace.stdout.splitlines()] == [
        "new_order", "order_rejected", "order_rejected",
    ]  # fmt: skip
    again = run_admin(venue, "quarantine", "sym-1", str(position), "--why", "twice")
    assert again.returncode == 2
    assert "is already quarantined" in again.stderr
    after = venue.children()
    restarted = {name for name, process in after.items() if process.pid != pids[name]}
    assert restarted - {"auditor"} == set(), "the decoders restart within their processes"
    wait_for_reasons(venue, "", "matcher:sym-1:a", "matcher:sym-1:b", "auditor:sym-1")
    assert [process.deaths for process in after.values()] == [0] * len(after)
    await acme.log_off()


@pytest.mark.long
async def test_partitioner_quarantine_leaves_a_marker_in_the_user_stream(venue: RunningVenue) -> None:
    bolt = await venue.logged_on("BOLT-1")
    await bolt.order("PARTITIONERS", "buy 10 BETA 9.90")
    await bolt.order("B2", "buy 10 BETA 9.80")
    expected, _ = wait_for_reasons(venue, "crashed", "partitioner:sym-1:a", "partitioner:sym-1:b")
    position = expected.split()[4]
    done = run_admin(
        venue, "quarantine", "sym-1", position, "--decoder", "partitioner", "--why", "crashes partitioners"
    )
    assert done.returncode == 0, done.stderr
    assert "skipped record: tape[" in done.stdout
    assert "order_accepted" in done.stdout
    assert values(await bolt.frames(1), 11) == ["B2"]
    tail = venue.run("tail", "user-2", "--stream", "sym-1/BOLT", "--json")
    markers = [line for line in map(json.loads, tail.stdout.splitlines()) if line["kind"] == "not_delivered"]
    assert [line["payload"] for line in markers] == [{"symbol_position": int(position)}]
    await bolt.log_off()


@pytest.mark.long
@pytest.mark.parametrize(
    ("killed", "why"),
    [
        (True, r"the output of position \d+ is already published and cannot change"),
        pytest.param(False, r"a replica has already applied it and has a checkpoint at \d+", marks=pytest.mark.soak),
    ],
    ids=["killed", "stopped"],
)
async def test_applied_record_cannot_be_quarantined_with_replicas_down(tmp_path: Path, killed: bool, why: str) -> None:
    with running_venue(tmp_path / "data") as venue:
        acme = await venue.logged_on("ACME-1")
        await acme.order("A1", "buy 10 ALFA 9.90")
        (order_id,) = values(await acme.frames(1), 37)
        acme.close()
        if killed:
            venue.process.kill()
            venue.process.wait(DEADLINE_S)
    position = int(order_id.removeprefix("sym-1-"))
    with run_process(venue, "sequencer"):
        late = run_admin(venue, "quarantine", "sym-1", str(position), "--why", "too late")
        assert late.returncode == 2
        assert re.match(f"sym-1 position {position}: {why};", late.stderr)
        before = tick = last_tick(venue)
        with run_process(venue, "clock-a"):  # get a new tick: the final checkpoints may cover the last one
            while tick == before:
                tick = last_tick(venue)
        done = run_admin(venue, "quarantine", "sym-1", str(tick), "--why", "replicas down")
        assert (done.returncode, done.stderr) == (0, "")
    with running_venue(tmp_path / "data") as venue:
        if killed:  # the test client cannot recover from a sequence gap, so it resets
            acme = await venue.logged_on("ACME-1")
            assert values(await acme.frames(1), 11) == ["A1"]
        else:
            acme = await venue.logged_on_again(acme)
        await acme.order("A2", "sell 10 ALFA 9.90")
        assert values(await acme.frames(3), 150) == ["0", "F", "F"]
        acme.close()
    audit = venue.run("audit")
    assert audit.returncode == 0, audit.stderr


def last_tick(venue: RunningVenue) -> int:
    """Return the position of the last clock tick in sym-1."""
    where = ("--data", str(venue.data))
    tape = ordinal("tail", str(venue.config), "sym-1", "--last", "1", "--stream", "clock", "--json", *where)
    position: int = json.loads(tape.stdout)["position"]
    return position


@contextmanager
def run_process(venue: RunningVenue, process: str) -> Iterator[None]:
    """Run a single process of a stopped venue."""
    running = start_ordinal("process", str(venue.config), process, "--data", str(venue.data))
    try:
        wait_until(lambda: f'"name": "{process}", "pid": {running.pid}' in venue.run("status", "--json").stdout)
        yield
    finally:
        running.terminate()
        running.wait()
