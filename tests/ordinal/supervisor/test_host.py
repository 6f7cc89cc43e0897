"""Roles that share a process: what the failure of one costs the others, and operator decisions in each layout."""

import socket
from pathlib import Path

import pytest

from tests.kit.configs import PASSWORD_HASH, write_demo
from tests.kit.fix_client import summarize_reports, trade_once
from tests.kit.operations import administer, edit_config
from tests.kit.program import checkout
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.long

MATCHER = "exchange/matching/matcher.py"
_ENTERING = "        if isinstance(record, NewOrder):\n"
_PUBLISHING = "    def _publish(self) -> None:\n"
_SUBMITTING = "        service.report(status)\n"
_CHECKING = "    writer = VenueWriter(venue, data_dir)\n"
EVERY_ROLE = """
[venue]
trial = true

[partition.sym-1]
home = "all"

[partition.user-1]
home = "all"

[process.all]
runs = [
    "auditor:sym-1", "monitor", "gateway", "matcher:sym-1:a", "partitioner:sym-1:a", "clock:sym-1:b", "committer",
    "sequencer",
]
directory = "other-disk"
order_entry_port = 9001
http_port = 9080

[durability]
settle_level = 2

[limits]
tick_interval_ms = 100

[[instrument]]
symbol = "ALFA"
tick = "0.01"
lot = "1"
largest_order = 100

[[participant]]
name = "ACME"

[[session]]
comp_id = "ACME-1"
participant = "ACME"
"""


@pytest.fixture(scope="module")
def faulty(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a checkout with four faults.

    The ClOrdID POISON crashes matchers. Replica a of sym-2's matcher fails outside its decoder once the file `replica`
    exists in the checkout. The ledger service crashes at its start while the file `ledger` does. If the file `refuse`
    exists, the start-up checks take a second and then fail.
    """
    root = tmp_path_factory.mktemp("faulty")
    fail_replica = (
        '        if (self.decoder.kind, self.partition, self._tag) == ("matcher", "sym-2", "a"):\n'
        f'            assert not __import__("os").path.exists("{root}/replica"), "fault"\n'
    )
    refuse = (
        f'    if Path("{root}/refuse").exists():\n'
        '        await __import__("asyncio").sleep(1)\n'
        '        raise ConfigError(["refused"])\n'
    )
    return checkout(
        root,
        ("ordinal/admin/start.py", _CHECKING, refuse + _CHECKING),
        (MATCHER, _ENTERING, f"{_ENTERING}            assert record.cl_ord_id != 'POISON', 'fault'\n"),
        ("exchange/decoding/driver.py", _PUBLISHING, _PUBLISHING + fail_replica),
        (
            "ordinal/web/ledger_api/run_ledger.py",
            _SUBMITTING,
            f'        assert not Path("{root}/ledger").exists(), "fault"\n{_SUBMITTING}',
        ),
    )


async def test_an_exception_in_one_replica_stops_only_that_role(tmp_path: Path, faulty: Path) -> None:
    with running_venue(tmp_path / "data", write_demo(tmp_path, layout="low-latency"), faulty) as venue:
        acme, bolt, pids = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1"), venue.pids()
        (faulty / "replica").touch()
        reason = wait_until(lambda: venue.reasons()["matcher:sym-2:a"], lambda it: it.startswith("failed"))
        (faulty / "replica").unlink()
        assert reason == "failed with AssertionError: fault; restart its process"
        await trade_once(acme, bolt, 1, "ALFA")
        await trade_once(acme, bolt, 2, "GAMA")
        assert (wait_until(venue.health, lambda it: it["status"] != "failed")["status"], venue.pids()) == (
            "degraded",
            pids,
        )


async def test_a_failed_service_restarts_while_the_others_continue(tmp_path: Path, faulty: Path) -> None:
    limits = "[limits]\ncrashes_per_minute = 100\n"
    config = write_demo(tmp_path, append=limits, clearing=True, layout="single")
    with running_venue(tmp_path / "data", config, faulty) as venue:
        (faulty / "ledger").touch()
        venue.kill("venue")
        venue.wait_for_events("service failed")
        failing = "the ledger service of venue is restarting: service crashed: AssertionError: fault"
        wait_until(lambda: venue.http("/health/ready")[1], lambda document: failing in document)
        wait_until(lambda: venue.reasons()["venue gateway"] == "")
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        await trade_once(acme, bolt, 1, "ALFA")
        (faulty / "ledger").unlink()
        venue.wait_until_healthy()
        await trade_once(acme, bolt, 2, "ALFA")
        assert venue.children()["venue"].deaths == 1


def test_a_service_that_never_starts_fails_the_start(tmp_path: Path, faulty: Path) -> None:
    config = write_demo(tmp_path, append="[limits]\ncrashes_per_minute = 2\n", clearing=True, layout="single")
    (faulty / "ledger").touch()
    try:
        with RunningVenue(tmp_path / "data", config, faulty) as venue:
            assert venue.process.wait(DEADLINE_S) == 1
    finally:
        (faulty / "ledger").unlink()
    assert venue.log_tail().endswith(
        "venue: failed before the venue was open: service crashed: AssertionError: fault\n"
    )


def test_a_refused_start_opens_no_port(tmp_path: Path, faulty: Path) -> None:
    config = write_demo(tmp_path, layout="single")
    with running_venue(tmp_path / "data", config, faulty):
        pass
    (faulty / "refuse").touch()
    open_ports = set()

    def probe_until_exit() -> bool:
        for port in (venue.order_entry_port, venue.http_port):
            with socket.socket() as probe:
                if probe.connect_ex((venue.host, port)) == 0:
                    open_ports.add(port)
        return venue.process.poll() is not None

    try:
        with RunningVenue(tmp_path / "data", config, faulty) as venue:
            wait_until(probe_until_exit)
    finally:
        (faulty / "refuse").unlink()
    assert (venue.log_tail().splitlines()[-1], open_ports) == ("refused", set())


async def test_members_are_logged_out_before_any_decoder_stops(tmp_path: Path) -> None:
    config = write_demo(
        tmp_path, append="[limits]\nstop_grace_ms = 600000\nhang_timeout_s = 600\n", layout="low-latency"
    )
    with running_venue(tmp_path / "data", config) as venue:
        acme = await venue.logged_on("ACME-1")
        with venue.paused("matcher-b"):
            venue.process.terminate()
            await acme.until("35=5|")
            acme.close()
        assert venue.process.wait(DEADLINE_S) == 0
    stopped = [(event["child"], event["how"]) for event in venue.events("process stopped")]
    assert stopped[-1] == ("order-path", "exit code 0")


async def test_quarantine_keeps_the_sessions_and_activation_restarts_the_process(tmp_path: Path, faulty: Path) -> None:
    config = write_demo(tmp_path, append="[limits]\nstall_timeout_ms = 120000\n", layout="single")
    with running_venue(tmp_path / "data", config, faulty) as venue:
        acme, bolt, pids = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1"), venue.pids()
        await acme.order("POISON", "sell 1 ALFA 9.90")
        (crash,) = venue.wait_for_events("decoder crashed")
        administer(venue, "quarantine", "sym-1", str(crash["position"]), "--why", "crashes", sources=faulty)
        assert summarize_reports(await acme.frames(1)) == [("8", "QUARANTINED")]
        await trade_once(acme, bolt, 1, "ALFA")
        assert venue.pids() == pids

        source = (faulty / MATCHER).read_text()
        (faulty / MATCHER).write_text(source.replace("\nVERSION = ", "\nVERSION = 99 or "))
        try:
            administer(venue, "activate", "matcher", "sym-1", "--version", "99", "--why", "release", sources=faulty)
            venue.wait_until_healthy()
            await trade_once(await venue.logged_on("CRUX-1"), await venue.logged_on("ACME-2"), 2, "ALFA")
            assert venue.pids() != pids
        finally:
            (faulty / MATCHER).write_text(source)


async def test_every_kind_of_role_can_share_one_process(tmp_path: Path) -> None:
    config = tmp_path / "venue.toml"
    config.write_text(EVERY_ROLE)
    config.with_suffix(".credentials.toml").write_text(f'[passwords]\nACME-1 = "{PASSWORD_HASH}"\n')
    with running_venue(tmp_path / "data", config) as venue:
        acme = await venue.logged_on("ACME-1")
        await acme.order("A1", "sell 1 ALFA 9.90")
        assert summarize_reports(await acme.frames(1)) == [("0", "")]
        venue.wait_until_healthy()
        assert [name for name in venue.reasons() if name.startswith(("all", "auditor"))] == [
            "auditor:sym-1",
            "all gateway",
            "all committer",
        ]
        assert venue.stop() == 0
    assert [event for event in venue.events() if event["level"] == "error"] == []


async def test_a_venue_can_change_its_layout_at_a_restart(tmp_path: Path) -> None:
    config = write_demo(tmp_path, clearing=True, layout="single")
    steps = [("single", "single", "ACME-1"), ("single", "parallel", "BOLT-1"), ("parallel", "low-latency", "CRUX-1")]
    for before, after, session in steps:
        edit_config(config, (f'layout = "{before}"', f'layout = "{after}"'))
        with running_venue(tmp_path / "data", config) as venue:
            member = await venue.logged_on(session)
            if after == "single":
                await member.order("S", "sell 2 ALFA 9.90")
                assert summarize_reports(await member.frames(1)) == [("0", "")]
            else:
                await member.order("B", "buy 1 ALFA 9.90")
                assert summarize_reports(await member.frames(2)) == [("0", ""), ("F", "")]
            member.close()
            venue.wait_until_healthy()
            processes = venue.report("status")["processes"]
    assert [row["roles"] for row in processes if row["name"] == "matcher-b"] == [
        [f"{kind}:sym-{number}:b" for kind in ("matcher", "partitioner", "clock") for number in (1, 2)]
    ]
    assert venue.output("audit").splitlines()[-1].startswith("no difference in")
