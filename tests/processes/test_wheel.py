"""The installed wheel works beside a project whose packages have the names of this repository's directories."""

import os
import signal
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

import pytest

from tests.kit.ports import PORT_OFFSETS, free_port_base
from tests.processes.wheel import TIMEOUT_S, build_wheel

pytestmark = pytest.mark.long

OWN_PACKAGES = ("exchange", "gateway", "operations")
OWN_TESTS = """
import sys

import exchange, gateway, operations


def test_own_packages():
    assert [exchange.OWNER, gateway.OWNER, operations.OWNER] == ["firm"] * 3


def test_fixture(ordinal_venue):
    import ordinal.exchange, ordinal.gateway
    from ordinal.client import Transfer, connect
    from ordinal.testing import TemporaryVenue

    assert isinstance(ordinal_venue, TemporaryVenue)
    assert "59990" in ordinal_venue.run_command("book", "BTC/USD")
    assert all(package.__file__.startswith(sys.prefix) for package in (ordinal, ordinal.exchange, ordinal.gateway))
"""


@pytest.fixture(scope="module")
def site_packages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Install the wheel in a new environment, which borrows this one's dependencies but not its editable install."""
    root = tmp_path_factory.mktemp("wheel")
    wheel = build_wheel(root / "sources", root / "dist")
    venv.create(root / "venv", symlinks=True)
    install = ["--python", root / "venv/bin/python", "install", "--quiet", "--no-deps", "--no-index", wheel]
    subprocess.run([sys.executable, "-m", "pip", *install], check=True, timeout=TIMEOUT_S)
    (site,) = root.glob("venv/lib/*/site-packages")
    (site / "dependencies.pth").write_text(sysconfig.get_path("purelib"))  # its own .pth files are not read
    return site


def program(site_packages: Path, name: str) -> Path:
    return site_packages.parents[2] / "bin" / name


def run(directory: Path, *command: str | Path, **variables: str) -> str:
    """Run a command, which must succeed, and return its output."""
    done = subprocess.run(
        command,
        cwd=directory,
        env=os.environ | variables,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_wheel_installs_one_name(site_packages: Path) -> None:
    assert [path.name for path in site_packages.iterdir() if path.suffix not in (".dist-info", ".pth")] == ["ordinal"]


def test_project_keeps_its_packages_and_uses_the_fixture(site_packages: Path, tmp_path: Path) -> None:
    for name in OWN_PACKAGES:
        (tmp_path / name).mkdir()
        (tmp_path / name / "__init__.py").write_text('OWNER = "firm"\n')
    (tmp_path / "test_firm.py").write_text(OWN_TESTS)
    command = [program(site_packages, "python"), "-m", "pytest", "-q", f"--basetemp={tmp_path / 'runs'}"]
    # With PYTHONPATH, the venue's processes also find the project's packages, as if it were installed.
    assert "2 passed" in run(tmp_path, *command, PYTHONPATH=str(tmp_path))


def test_demo_runs_in_an_empty_directory(site_packages: Path, tmp_path: Path) -> None:
    ordinal, directory, log = program(site_packages, "ordinal"), tmp_path / "empty", tmp_path / "venue.log"
    directory.mkdir()
    command = [ordinal, "demo", "--port-base", str(free_port_base(PORT_OFFSETS))]
    with (
        log.open("w") as errors,
        subprocess.Popen(command, cwd=directory, stdout=subprocess.PIPE, stderr=errors, text=True) as demo,
    ):
        try:
            assert "Ctrl-C stops it\n" in demo.stdout, log.read_text()
            assert "ALFA" in run(directory, ordinal, "book", "venue.toml", "ALFA")
            run(directory, ordinal, "ledger", "venue.toml", "function", "register", "fee", "functions/tiered_fee.wat")
        finally:
            demo.send_signal(signal.SIGINT)
    assert demo.returncode == 0, log.read_text()
    files = ["data", "demo.credentials.toml", "dropcopy.toml", "functions", "venue.toml"]
    assert sorted(path.name for path in directory.iterdir()) == files
