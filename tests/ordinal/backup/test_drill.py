"""The guide's daily job on a real venue that shares its disk with the backups, with faults on random nights."""

import asyncio
import os
import random
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from exchange.telemetry.status_socket import fetch_status
from tests.kit.configs import DISTANT_DAY_END, write_cluster, write_demo
from tests.kit.disks import small_file_system
from tests.kit.fix_client import values
from tests.kit.guide import Terminal
from tests.kit.operations import administer, edit_config
from tests.kit.running_venue import RunningVenue, call, http, running_venue
from tests.kit.waiting import wait_for, wait_until
from tests.ordinal.backup.nights import remove_parity, rot

pytestmark = pytest.mark.long

MIB = 1024 * 1024
RESERVE = 64 * MIB
LIMITS = f"\n[limits]\nlog_free_bytes = {RESERVE}\ncheckpoint_s = 2\ncrashes_per_minute = 100\n"
SMALL_SEGMENTS = "segment_blocks = 100\n"
TRADES_PER_DAY = 3


async def trade(venue: RunningVenue, day: int) -> list[str]:
    """Return the ExecIDs of ACME's fills."""
    acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
    fills = []
    for name in (f"DAY-{day}-{number}" for number in range(TRADES_PER_DAY)):
        await acme.order(name, "sell 1 ALFA 10.00")
        await acme.until(f"|11={name}|")
        await bolt.order(name, "buy 1 ALFA 10.00")
        fills += values((await acme.until("|150=F|"))[-1:], 17)
    await acme.log_off()
    await bolt.log_off()
    return fills


class Nights:
    """Each public method is one kind of night."""

    def __init__(self, venue: RunningVenue, chance: random.Random, is_cluster: bool) -> None:
        self.folder = venue.data.with_name("backups")
        self._venue = venue
        self._chance = chance
        self._node_dirs = [venue.data / node for node in (("n1", "n2", "n3") if is_cluster else ("",))]
        wait_for(self._read_metrics, {0})

    def run_well(self) -> str:
        began, earlier = time.time(), list_complete(self.folder)
        code, output = self._run_job()
        assert (code, "warning" in output) == (0, False), output
        assert (f"continues the audit of backups/{earlier[-1].name}" if earlier else "a full backup") in output
        assert len(list_complete(self.folder)) == len(list(self.folder.glob("*/config"))) == len(earlier) + 1
        wait_until(self._read_metrics, lambda times: min(times) > began)
        return output

    def add_stray_files(self) -> None:
        for directory in list(self.folder.glob("**/")):
            (directory / self._chance.choice([".DS_Store", "Thumbs.db", "._sym-1.messages"])).write_text("stray")
        self.run_well()

    def kill_job(self) -> None:
        self._run_job(lambda job: job.kill())

    def kill_node(self) -> None:
        node = asyncio.run(fetch_status(self._chance.choice(self._node_dirs) / "run/node.sock"))

        def kill(_: object) -> None:
            for child in node.processes:
                os.kill(child.pid, signal.SIGKILL)

        code, output = self._run_job(kill)
        assert code == 0 or output.endswith("no backup was taken\n"), output
        wait_until(self._read_metrics, lambda times: -1 not in times)

    def flip_bit(self) -> None:
        file = self._chance.choice(sorted(list_complete(self.folder)[-1].glob("*log*/[a-z]*")))
        rot(file, self._chance.randrange(file.stat().st_size))
        file.touch()  # so that it is found tonight, and not in its turn
        assert f"{file.name}: does not match its checksum; repaired it" in self.run_well()

    def fill_disk(self) -> None:
        # The first run usually stops halfway. It may succeed, if the venue or a killed backup releases space.
        for free, codes in ((RESERVE + MIB + 16 * 1024, (0, 1)), (RESERVE // 2, (1,))):
            ballast, before = self.folder.with_name("ballast"), set(self.folder.glob("*"))
            ballast.write_bytes(bytes(shutil.disk_usage(self.folder).free - free))
            code, output = self._run_job()
            ballast.unlink()
            assert code in codes, output
            assert code == 0 or ("limits.log_free_bytes" in output and set(self.folder.glob("*")) <= before), output

    def _run_job(self, interfere: Callable[[subprocess.Popen[str]], None] | None = None) -> tuple[int, str]:
        line = "ordinal backup --add backups"
        second = time.strftime("%FT%H%M%SZ", time.gmtime())
        if any(self.folder.glob(second)):  # the name is taken
            time.sleep(1)
        stage = self._chance.choice(["*/config", "*/*log*/*", "*/audit.json"])
        before = set(self.folder.glob(stage))
        with subprocess.Popen(
            ["sh", "-c", f"exec {line} --data {self._venue.data} --port-base {self._venue.port_base}"],
            cwd=self.folder.parent,
            env=Terminal(self.folder.parent).environment | {"ORDINAL_CONFIG": str(self._venue.config)},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as job:
            if interfere is not None:
                while job.poll() is None and not self._has_new_file(stage, before):
                    time.sleep(0.005)
                interfere(job)
            output = job.communicate()[0]
        print(f"exit code {job.returncode}")
        return job.returncode, output

    def _has_new_file(self, pattern: str, before: set[Path]) -> bool:
        try:
            return not before.issuperset(self.folder.glob(pattern))
        except FileNotFoundError:  # the job is removing a killed backup
            return False

    def _read_metrics(self) -> set[float]:
        """Return the time of the last backup at each monitor, or -1."""
        pages = (http(self._venue.http_port + node, "/metrics")[1] for node in range(len(self._node_dirs)))
        matches = (re.search(r"\nordinal_last_backup_time_seconds (.*)", page) for page in pages)
        return {float(match[1]) if match else -1 for match in matches}


def list_complete(folder: Path) -> list[Path]:
    return sorted(manifest.parent for manifest in folder.glob("*/manifest.json"))


def read_fills(venue: RunningVenue) -> list[str]:
    url = f"http://{venue.host}:{venue.http_port}/api/v1/fills?limit=100"
    status, page = wait_until(lambda: call(url, "acme"), lambda reply: reply[0] != 503)
    assert status == 200, page
    return [fill["exec_id"] for fill in page["fills"]]


@pytest.mark.parametrize("engine", ["local", pytest.param("jetstream", marks=pytest.mark.soak)])
@pytest.mark.parametrize("days", [5, pytest.param(30, marks=pytest.mark.soak)])
def test_last_backup_restores_every_fill(tmp_path: Path, engine: str, days: int) -> None:
    chance, is_cluster = random.Random(int(os.environ.get("SEED", "0"))), engine == "jetstream"
    if is_cluster:
        config = write_cluster(tmp_path, DISTANT_DAY_END, append=LIMITS)
    else:
        config = write_demo(
            tmp_path,
            DISTANT_DAY_END,
            append=LIMITS + SMALL_SEGMENTS,
            clearing=True,
            market_data=True,
            layout="standard",
        )
    kinds = [
        Nights.fill_disk,
        Nights.kill_job,
        Nights.flip_bit,
        Nights.kill_node,
        Nights.add_stray_files,
        *[Nights.run_well] * 3,
    ]
    between = chance.sample((kinds * days)[: days - 2], days - 2)
    fills = []
    with small_file_system(tmp_path / "disk", 256) as disk:
        with running_venue(disk / "data", config) as venue:
            nights = Nights(venue, chance, is_cluster)
            for day, night in enumerate([Nights.run_well, *between, Nights.add_stray_files]):
                print(day, night.__name__)  # shown if the test fails
                venue.wait_until_healthy()
                fills += asyncio.run(trade(venue, day))
                night(nights)
            asyncio.run(trade(venue, days))  # these are lost
        last = shutil.copytree(list_complete(nights.folder)[-1], tmp_path / "last")
    oldest = min(last.glob("saved-logs/user-1*" if is_cluster else "log/segment-*.log"))
    rot(oldest, chance.randrange(oldest.stat().st_size))
    venue.data = tmp_path / "restored"
    if is_cluster:
        edit_config(config, append="\n[jetstream]\ngeneration = 1\n")
    else:
        venue.output("restore", str(last))
    with RunningVenue(venue.data, config) as venue:
        if is_cluster:
            arguments = "restore", str(last), "--port-base", str(venue.port_base)
            done = wait_until(lambda: venue.run(*arguments), lambda it: it.returncode != 3)
            assert done.returncode == 0, done.stderr
        venue.wait_for_banner()
        assert (sorted(read_fills(venue)), len(fills)) == (sorted(fills), days * TRADES_PER_DAY)
    if is_cluster:  # its damage cannot be accepted
        remove_parity(last)
        done = venue.run("restore", str(last))
        assert (done.returncode, f"{oldest}: does not match its checksum; put an" in done.stderr) == (1, True)


def test_venue_trades_once_the_damage_of_its_backup_is_accepted(tmp_path: Path) -> None:
    config, backup = write_demo(tmp_path, append=LIMITS + SMALL_SEGMENTS, layout="single"), tmp_path / "backup"
    with running_venue(tmp_path / "data", config) as venue:
        for day in range(5):
            asyncio.run(trade(venue, day))
    venue.output("backup", str(backup))
    remove_parity(backup)
    file = next(it for it in sorted(backup.glob("log/*.log")) if b"DAY-0-0" in it.read_bytes())
    rot(file, file.read_bytes().index(b"DAY-0-0"))
    shutil.rmtree(venue.data)
    done = venue.run("restore", str(backup))
    assert done.returncode == 4, done.stderr
    with running_venue(venue.data, config) as venue:
        wait_until(lambda: venue.http("/health/ready")[1], lambda health: f"{file.name}: damaged" in health)
        administer(venue, "accept-damage", str(venue.data / "log" / file.name), "--why", "rot")
        administer(venue, "leave-safe-mode")
        administer(venue, "instrument", "resume", "ALFA")
        venue.wait_until_healthy()
        assert len(asyncio.run(trade(venue, 5))) == TRADES_PER_DAY
