"""`ordinal demo` leaves other files alone. tests/processes/test_wheel.py runs it."""

import tomllib
from pathlib import Path

import pytest

from ordinal.cli.app import run_command
from ordinal.config.loader import load_venue
from tests.kit.configs import CLEARING_DEMO, CLUSTER, set_trial, write_demo


def test_demo_does_not_start_another_venue(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    assert run_command(["init", "."]) == 0
    assert run_command(["demo"]) == 2
    error = 'venue.toml: is the venue "venue", not the demo; run ordinal demo in an empty directory\n'
    assert capsys.readouterr().err == error


def test_demo_overwrites_no_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("dropcopy.toml").write_text("mine")
    assert run_command(["demo"]) == 2
    assert capsys.readouterr().err == "dropcopy.toml: file exists; nothing was written, choose another directory\n"
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"dropcopy.toml": "mine"}


def test_ingestion_config_follows_the_port_base(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert run_command(["demo", "--port-base", "26100", "--host", "0.0.0.0"]) == 2  # refused after writing the files
    config = tomllib.loads(Path("dropcopy.toml").read_text())
    assert (config["source"]["connect"], config["monitoring"]["http"]) == ("127.0.0.1:26102", "127.0.0.1:26280")


@pytest.mark.parametrize(("line", "accepts"), [("", True), ("accept_clock = false", False)])
def test_the_file_of_an_earlier_release_accepts_the_clock_unless_it_declines(
    line: str, accepts: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    set_trial(write_demo(tmp_path, ("[venue]\n", f"[venue]\n{line}\n")), False)
    started = []
    monkeypatch.setattr("ordinal.cli.init_command.serve_venue", lambda venue, *_, **__: started.append(venue))
    assert run_command(["demo"]) == 0
    assert [(venue.accept_clock, venue.needs_permit) for venue in started] == [(accepts, False)]


@pytest.mark.parametrize("template", ["spot", "prediction"])
def test_only_the_demos_accept_the_clock(template: str, tmp_path: Path) -> None:
    assert run_command(["init", str(tmp_path), "--template", template]) == 0
    configs = CLEARING_DEMO, CLUSTER, tmp_path / "venue.toml"
    assert [load_venue(config).accept_clock for config in configs] == [True, True, None]
