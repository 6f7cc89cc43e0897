"""A project's own `exchange` or `gateway` on PYTHONPATH is named by a command, and kept from the fixture's sandbox."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from ordinal.testing import TemporaryVenue
from tests.kit.configs import write_demo
from tests.kit.program import ORDINAL, environment
from tests.kit.running_venue import RunningVenue


def write_module(file: Path) -> Path:
    """Write a module that no part of Ordinal may run."""
    file.parent.mkdir(exist_ok=True)
    file.write_text("raise SystemExit('the module of the project has run')")
    return file


def ask_version(project: Path) -> subprocess.CompletedProcess[str]:
    """Run a command in a new interpreter, with the project on PYTHONPATH."""
    return subprocess.run([ORDINAL, "--version"], env=environment(project), capture_output=True, text=True, check=False)


@pytest.mark.parametrize("name", ["exchange.py", "exchange/__init__.py", "gateway.py", "gateway/__init__.py"])
def test_a_command_names_the_file_that_hides_the_core(tmp_path: Path, name: str) -> None:
    file = write_module(tmp_path / name)
    done = ask_version(tmp_path)
    assert (done.returncode, done.stderr) == (
        2,
        f"ordinal: {file} hides Ordinal's package `{name.partition('/')[0].removesuffix('.py')}`; "
        f"remove {tmp_path} from PYTHONPATH, or put `PYTHONPATH=` before the command\n",
    )


def test_the_operators_client_names_the_file_that_hides_the_core(tmp_path: Path) -> None:
    file = write_module(tmp_path / "exchange.py")
    command = [sys.executable, "-c", "from ordinal.client import connect_admin"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert f"ImportError: {file} hides Ordinal's package `exchange`; rename your module, " in done.stderr


@pytest.mark.long
def test_processes_ignore_pythonpath_if_their_command_does(tmp_path: Path) -> None:
    """pipx starts a command with `python -E`."""
    write_module(tmp_path / "project/exchange.py")
    program = ("env", f"PYTHONPATH={tmp_path / 'project'}", sys.executable, "-E", ORDINAL)
    with RunningVenue(tmp_path / "data", write_demo(tmp_path, layout="single"), program=program) as venue:
        venue.wait_for_banner()


@pytest.mark.long
def test_a_plain_directory_hides_nothing(tmp_path: Path) -> None:
    write_module(tmp_path / "gateway/clock.py")
    assert ask_version(tmp_path).returncode == 0


@pytest.mark.long
def test_the_sandbox_loses_only_the_entries_that_hide_the_core(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    project, tools, directory = tmp_path / "project", tmp_path / "tools", tmp_path / "sandbox"
    write_module(project / "exchange.py")
    write_module(directory / "gateway.py")  # the sandbox would find it through the entry "."
    tools.mkdir()
    (tools / "sitecustomize.py").write_text("print('tools are loaded')")
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join([str(project), ".", str(tools)]))
    with TemporaryVenue(directory=directory) as venue:
        assert venue.run_command("--version").startswith("tools are loaded\nordinal ")
