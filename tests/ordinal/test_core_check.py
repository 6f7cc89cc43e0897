"""A project's own `exchange` or `gateway` on PYTHONPATH is named by a command, and kept from the fixture's sandbox."""

import os
import subprocess
from pathlib import Path

import pytest

from ordinal.testing import TemporaryVenue
from tests.kit.program import ORDINAL, environment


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
        f"ordinal: {file} hides Ordinal's package of the same name; "
        "remove its project from PYTHONPATH, or install Ordinal in an environment of its own\n",
    )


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
