"""A process notices that its installed files have changed, and a supervisor follows its link to a new environment."""

import compileall
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from exchange.hosting.polling import PollResult
from exchange.runtime.installation import Installation
from exchange.telemetry import status_socket
from exchange.telemetry.status import NodeStatus
from ordinal.dropcopy import health as ingestion
from ordinal.dropcopy.endpoints import render_metrics
from ordinal.monitor.health import HealthEvaluator
from tests.ordinal.monitor.demo_status import monitor_config, round_at
from tests.tidy.sources import PACKAGES

EMPTY = "sha256=47DEQpj8HBSa-_TImW-5JCeuQeRkm5NMpJWZG3hSuFU"
RELEASE = "ordinal_exchange-1.2.0.dist-info"


def install(site: Path) -> None:
    names = [f"{package}/m{number}.py" for package in PACKAGES for number in range(33)]
    for directory in (*PACKAGES, RELEASE):
        (site / directory).mkdir(exist_ok=True)
    for name in names:
        (site / name).write_text("")
    rows = [*(f"{name},{EMPTY},0" for name in names), "ordinal/__pycache__/m0.pyc,,", f"{RELEASE}/RECORD,,"]
    (site / RELEASE / "RECORD").write_text("\n".join(rows))


@pytest.fixture
def installation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Installation:
    install(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr("time.time_ns", lambda: 0)  # a file's times are coarser than this clock
        return Installation(tmp_path)


def check_all(installation: Installation) -> str:
    return [installation.find_change() for _ in range(5)][-1]


def test_bytecode_a_touch_and_the_same_release_are_no_change(tmp_path: Path, installation: Installation) -> None:
    compileall.compile_dir(tmp_path, quiet=1)
    (tmp_path / "ordinal/m7.py").touch()
    install(tmp_path)
    assert check_all(installation) == ""


@pytest.mark.parametrize("package", PACKAGES)
def test_replaced_or_removed_file_is_reported_until_it_is_back(
    tmp_path: Path, installation: Installation, package: str
) -> None:
    (file := tmp_path / package / "m30.py").write_text("new")
    assert check_all(installation) == f"{file} has been replaced"
    file.unlink()
    assert check_all(installation) == f"{file} has been removed"
    install(tmp_path)
    assert check_all(installation) == ""


def test_editable_checkout_is_not_watched(tmp_path: Path) -> None:
    install(tmp_path)
    shutil.rmtree(tmp_path / RELEASE)
    checkout = Installation(tmp_path)
    (tmp_path / "ordinal/m0.py").unlink()
    assert check_all(checkout) == ""


async def test_another_release_degrades_health_at_once(
    tmp_path: Path, installation: Installation, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(status_socket, "INSTALLATION", installation)
    (tmp_path / RELEASE).rename(tmp_path / "ordinal_exchange-1.3.0.dist-info")
    server = await status_socket.serve_status(tmp_path / "s", "node", lambda: NodeStatus(ready=True, processes=[]))
    status = await status_socket.fetch_status(tmp_path / "s")
    server.close()
    health = HealthEvaluator(monitor_config()).assess(round_at(0) | {"node": PollResult(status, "", 0)}, 0).summarize()
    assert (health.status, health.checks[-1].name, health.checks[-1].reason) == (
        "degraded",
        "installation",
        f"the files of node have changed since their start ({tmp_path}/{RELEASE}/RECORD has been removed); "
        "restart them, or install their release again (docs/venue/upgrade.md, Install the release)",
    )


def test_changed_files_degrade_an_ingester_and_leave_its_gate_open() -> None:
    health = ingestion.add_changed_files(ingestion.IngestionHealth("ok", ()), "a.py has been removed")
    assert (health.status, health.is_ready) == ("degraded", True)
    metrics = render_metrics(health).decode()
    assert 'ordinal_dropcopy_problem{check="installation",code="FILES_CHANGED"} 1.0' in metrics
    assert 'consumer="installation"' not in metrics


SUPERVISOR = """
import asyncio, os, sys
from ordinal.supervisor.child_process import ChildProcess

async def start():
    await ChildProcess([sys.executable, "-c", "print('old')"]).exited()

asyncio.run(start())
os.remove("current")
os.symlink("new", "current")
asyncio.run(start())
"""


def test_supervisor_starts_children_from_the_environment_that_its_link_leads_to(tmp_path: Path) -> None:
    for name in ("old", "new"):
        (tmp_path / name / "bin").mkdir(parents=True)
        (tmp_path / name / "bin/ordinal").write_text(SUPERVISOR)
        (tmp_path / name / "bin/python").write_text('#!/bin/sh\necho "$0"\n')
        (tmp_path / name / "bin/python").chmod(0o700)
    (tmp_path / "current").symlink_to("old")
    printed = subprocess.check_output([sys.executable, "current/bin/ordinal"], cwd=tmp_path, text=True)
    assert printed.splitlines() == ["old", f"{tmp_path.resolve()}/new/bin/python"]
