"""Each node has its own data directory, and a directory belongs to one engine."""

from pathlib import Path

import pytest

from operations.cli.app import run_command
from operations.config.loader import load_venue
from operations.supervisor.data_directory import prepare_data_dir
from tests.operations.running_demo import ordinal
from tests.operations.venues import CLUSTER, DEMO, write_cluster, write_demo

REMEDY = "a venue cannot change its engine, so choose another directory"


@pytest.fixture(autouse=True)
def working_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("command", ["run --node n1", "run-cluster", "process gateway-1", "nats-config --node n1"])
def test_local_data_is_rejected_after_the_config_changes_to_jetstream(
    command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    Path("data/venue/log").mkdir(parents=True)
    name, *options = command.split()
    assert run_command([name, str(write_cluster(Path())), *options]) == 2
    expected = f"--data data/venue: belongs to the local engine, but venue.toml uses jetstream; {REMEDY}\n"
    assert capsys.readouterr().err == expected


@pytest.mark.parametrize("command", ["run", "process sequencer", "run --data data/venue/n1"])
def test_jetstream_data_is_rejected_after_the_config_changes_to_local(
    command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert prepare_data_dir(load_venue(write_cluster(Path())), None, "n1") == Path("data/venue/n1")
    name, *options = command.split()
    assert run_command([name, str(write_demo(Path())), *options]) == 2
    assert capsys.readouterr().err.endswith(f": belongs to the jetstream engine, but venue.toml uses local; {REMEDY}\n")


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["run", CLUSTER], "--node: missing; allowed: n1, n2, n3 (ordinal run-cluster starts them all)"),
        (["run", DEMO, "--node", "n1"], f"--node n1: {DEMO} uses the local engine, which has no nodes; omit --node"),
        (
            ["run-cluster", DEMO],
            f"{DEMO}: uses the local engine; start it with ordinal run, or use config/cluster.toml",
        ),
        (["nats-config", CLUSTER, "--node", "n9"], "--node n9: not a node with a nats_port; allowed: n1, n2, n3"),
    ],
    ids=["no node", "local node", "local trial", "unknown node"],
)
def test_wrong_use_is_one_line(arguments: list[object], expected: str) -> None:
    done = ordinal(*map(str, arguments))
    assert (done.returncode, done.stderr) == (2, f"{expected}\n")
    assert not Path("data").exists()
