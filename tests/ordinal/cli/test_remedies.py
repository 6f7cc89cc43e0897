"""The commands that errors recommend have what they need to be pasted."""

import os
import shlex
import socket
import subprocess
from pathlib import Path

import pytest

from exchange.runtime.remedies import CommandTarget, format_command, set_command_target
from ordinal.cli import dropcopy_commands
from ordinal.cli.app import run_command
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import build_command_target, default_data_dir
from ordinal.errors import CommandError
from tests.kit.configs import CLUSTER, CONFIGS, SINGLE
from tests.kit.ports import HOST, HTTP_OFFSET, PORT_OFFSETS, free_port_base
from tests.kit.program import ORDINAL, ordinal
from tests.tidy.sources import ROOT


@pytest.mark.parametrize(
    "command", [["run", str(SINGLE)], ["demo", "--no-bots"], ["game", "--host", HOST], ["sandbox"]]
)
def test_a_taken_port_gives_the_same_command_with_other_ports(command: list[str], tmp_path: Path) -> None:
    base = free_port_base(PORT_OFFSETS)
    with socket.create_server((HOST, base + HTTP_OFFSET)):
        done = ordinal(*command, "--port-base", str(base), "--data", "my data", cwd=tmp_path)
    *words, other_base = shlex.split(done.stderr.rpartition("To use free ports, run: ")[2])
    assert (done.returncode, words) == (2, ["ordinal", *command, "--data", "my data", "--port-base"])
    assert int(other_base) > base + HTTP_OFFSET
    assert not (tmp_path / "dropcopy.toml").exists()  # the demo's would lead to the venue that has the ports


def test_a_program_that_is_not_on_the_path_is_named_in_full(tmp_path: Path) -> None:
    base = free_port_base(PORT_OFFSETS)
    command = [ORDINAL, "run", str(SINGLE), "--data", str(tmp_path), "--port-base"]
    with socket.create_server((HOST, base + HTTP_OFFSET)):
        without_path = os.environ | {"PATH": str(tmp_path)}
        done = subprocess.run([*command, str(base)], env=without_path, capture_output=True, text=True, check=False)
    assert shlex.split(done.stderr.rpartition("run: ")[2])[:-1] == command


@pytest.mark.parametrize("target", ["run", "run-cluster"])
def test_make_passes_a_port_base_on(target: str) -> None:
    printed = subprocess.check_output(["make", "--dry-run", target, "PORT_BASE=19000"], cwd=ROOT, text=True)
    assert " --bots --port-base 19000\n" in printed


def test_a_venue_names_only_the_options_that_lead_to_it(tmp_path: Path) -> None:
    local, cluster = load_venue(SINGLE, 19000), load_venue(CLUSTER, 19000)
    assert build_command_target(local, default_data_dir(SINGLE)) == CommandTarget(str(SINGLE))
    assert build_command_target(cluster, tmp_path) == CommandTarget(str(CLUSTER), str(tmp_path), 19000)


def test_an_ingester_names_its_config_and_its_database(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "empty.db").touch()
    target = [str(CONFIGS / "dropcopy.toml"), "--db", f"sqlite:///{tmp_path}/empty.db"]
    assert run_command(["dropcopy", "status", *target]) != 0
    assert capsys.readouterr().err.endswith(f"create them with `ordinal dropcopy run {shlex.join(target)}`\n")


@pytest.mark.parametrize(
    "url", ["ann:hunter2@db/x", "ann:a/hunter2@db/x", "ann@firm:hunter2@db/x", "db/x?sslpassword=hunter2"]
)
def test_an_ingester_never_repeats_the_password_of_its_database(url: str) -> None:
    with pytest.raises(CommandError):
        dropcopy_commands.status(Path("missing.toml"), db=f"postgresql://{url}")
    command = format_command("dropcopy status")
    set_command_target(CommandTarget())
    assert command.endswith(" dropcopy status missing.toml --db URL")
