"""A record that takes longer than `hang_timeout_s`: it completes if it is finite, and can be quarantined if not."""

import re
from pathlib import Path

import pytest

from tests.kit.configs import LAYOUTS, write_cluster, write_demo
from tests.kit.fix_client import values
from tests.kit.operations import run_admin
from tests.kit.program import checkout, ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import wait_until
from tests.soak import soak_except

pytestmark = pytest.mark.long

CLUSTER = "cluster"
ENTERING = "        if isinstance(record, NewOrder):\n"
COMPUTING = """\
            if record.cl_ord_id.startswith("CPU-"):
                import time
                end = time.process_time() + float(record.cl_ord_id[4:])
                while time.process_time() < end:
                    pass
"""
DELIVERING = "            if type(record) is Trade:\n"
LOOPING = "            while b'PARTITIONERS' in payload:\n                pass\n"


@pytest.fixture(scope="module")
def slow(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a checkout whose matchers compute for N seconds on the ClOrdID CPU-N, with shorter limits."""
    return checkout(
        tmp_path_factory.mktemp("slow"),
        ("exchange/matching/matcher.py", ENTERING, ENTERING + COMPUTING),
        ("exchange/partitioners/user_partitioner.py", DELIVERING, LOOPING + DELIVERING),
        ("ordinal/supervisor/watchdog.py", "DECODER_FACTOR = 10", "DECODER_FACTOR = 1"),
        ("exchange/hosting/run_decoders.py", "INTERRUPTION_S = 60", "INTERRUPTION_S = 20"),
    )


def write_config(directory: Path, layout: str, hang_timeout_s: int = 600) -> Path:
    limits = f"\n[limits]\nstall_timeout_ms = 120000\nhang_timeout_s = {hang_timeout_s}\nstop_grace_ms = 2000\n"
    if layout == CLUSTER:
        return write_cluster(directory, append=limits)
    return write_demo(directory, append=limits, layout=layout)


def wait_for_record(venue: RunningVenue, kind: str) -> str:
    """Wait until `ordinal status` names the record that a decoder is applying, and return its position."""
    busy = rf"is\sbusy:\sits\s{kind}\sis\sapplying\ssym-1\sposition\s(\d+)\sof\s\S+\swait,"
    return wait_until(lambda: re.search(busy, " ".join(venue.run("status").stdout.split())))[1]


async def expect_quarantine(venue: RunningVenue, position: str) -> None:
    done = run_admin(venue, "quarantine", "sym-1", position, "--why", "never ends")
    assert done.returncode == 0, done.stderr
    assert done.stdout.startswith(f"sym-1 position {position} quarantined: ")


@pytest.mark.parametrize("layout", soak_except([("low-latency",)], [(it,) for it in (*LAYOUTS, CLUSTER)]))
async def test_an_endless_record_is_named_and_quarantined_without_a_disconnect(
    layout: str, slow: Path, tmp_path: Path
) -> None:
    with running_venue(tmp_path / "data", write_config(tmp_path, layout), slow) as venue:
        acme = await venue.logged_on("ACME-1", heart_bt_int=300)  # so that only reports arrive, also on a slow host
        await acme.order("A1", "buy 10 ALFA 9.90")
        await acme.order("CPU-inf", "buy 10 ALFA 9.90")
        await acme.order("A2", "buy 10 ALFA 9.80")
        position = wait_for_record(venue, "matcher")
        if layout != CLUSTER:
            probe = ordinal("health", str(venue.data))
            assert probe.returncode != 0
            assert f"its matcher is applying sym-1 position {position} of orders/ACME/ACME-1" in probe.stderr
            assert ordinal("health", str(venue.data), "node").stdout == "ok\n", "the liveness probe passes"
        await expect_quarantine(venue, position)
        reports = await acme.frames(3)
        assert (values(reports, 11), values(reports, 150)) == (["A1", "CPU-inf", "A2"], ["0", "8", "0"])
        assert "|58=QUARANTINED: " in reports[1]
        venue.wait_until_healthy()
        venue.output("audit", "--port-base", str(venue.port_base), sources=slow)
        venue.assert_no_events("process killed")


@pytest.mark.soak
async def test_an_endless_record_of_another_decoder_is_quarantined(slow: Path, tmp_path: Path) -> None:
    with running_venue(tmp_path / "data", write_config(tmp_path, "standard"), slow) as venue:
        acme = await venue.logged_on("ACME-1")
        await acme.order("PARTITIONERS", "buy 10 ALFA 9.90")
        await acme.order("A2", "buy 10 ALFA 9.80")
        position = wait_for_record(venue, "partitioner")
        done = run_admin(venue, "quarantine", "sym-1", position, "--decoder", "partitioner", "--why", "never ends")
        assert done.returncode == 0, done.stderr
        assert values(await acme.frames(1), 11) == ["A2"]


@pytest.mark.soak
async def test_a_venue_stops_during_an_endless_record_and_its_next_start_names_it(slow: Path, tmp_path: Path) -> None:
    config = write_config(tmp_path, "standard")
    with running_venue(tmp_path / "data", config, slow) as venue:
        acme = await venue.logged_on("ACME-1")
        await acme.order("CPU-inf", "buy 10 ALFA 9.90")
        position = wait_for_record(venue, "matcher")
        assert venue.stop() == 0
    with RunningVenue(tmp_path / "data", config, slow) as venue:
        assert wait_for_record(venue, "matcher") == position
        await expect_quarantine(venue, position)
        venue.wait_for_banner()
        venue.wait_until_healthy()


@pytest.mark.soak
async def test_a_finite_record_completes_after_kills(slow: Path, tmp_path: Path) -> None:
    with running_venue(tmp_path / "data", write_config(tmp_path, "standard", hang_timeout_s=2), slow) as venue:
        acme = await venue.logged_on("ACME-1")
        await acme.order("CPU-3.5", "buy 10 ALFA 9.90")
        killed = venue.wait_for_events("process killed")[0]
        assert killed["reason"] == "unresponsive for 2 s of CPU time; the next attempt gets 4 s"
        assert re.fullmatch(r"sym-1 position \d+ of orders/ACME/ACME-1", killed["record"])
        wait_until(lambda: "order_accepted" in venue.run("tail", "sym-1", "--stream", "tape").stdout)
        venue.wait_until_healthy()


@pytest.mark.soak
async def test_interrupted_replicas_continue_if_the_quarantine_is_refused(slow: Path, tmp_path: Path) -> None:
    with running_venue(tmp_path / "data", write_config(tmp_path, "single"), slow) as venue:
        acme = await venue.logged_on("ACME-1")
        await acme.order("CPU-8", "buy 10 ALFA 9.90")
        assert values(await acme.frames(1), 150) == ["0"]
        venue.kill("venue")  # its successor replays the record, whose output is published
        position = wait_for_record(venue, "matcher")
        refused = run_admin(venue, "quarantine", "sym-1", position, "--why", "too late")
        assert refused.returncode == 2
        assert "is already published and cannot change" in refused.stderr
        venue.wait_until_healthy()
    assert len(venue.events("decoder interrupted")) == 1
