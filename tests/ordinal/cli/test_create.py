"""`ordinal init` and `ordinal create` let a venue start empty, and `venue.data_dir` says where."""

from pathlib import Path

import pytest

from exchange.hosting.pending_commands import PendingCommands
from ordinal.cli.app import run_command
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import default_data_dir
from ordinal.errors import CheckFailedError, UsageError
from ordinal.supervisor.data_directory import prepare_start
from tests.kit.configs import set_trial, write_cluster, write_demo
from tests.kit.operations import edit_config

pytestmark = pytest.mark.long


@pytest.fixture
def config(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Path:
    assert run_command(["init", str(tmp_path)]) == 0
    capsys.readouterr()
    return tmp_path / "venue.toml"


def name_data_dir(config: Path, name: str) -> None:
    edit_config(config, ('# data_dir = "/var/lib/ordinal"', f'data_dir = "{name}"'))


def test_init_prepares_only_its_own_directory(config: Path, tmp_path: Path) -> None:
    assert prepare_start(load_venue(config), None) == tmp_path / "data/venue"
    with pytest.raises(CheckFailedError) as refused:
        prepare_start(load_venue(config), tmp_path / "unmounted")
    assert (
        refused.value.lines[0] == f"{tmp_path}/unmounted: has no log of {config}, and a start alone does not create one"
    )
    assert not (tmp_path / "unmounted").exists()


def test_venue_that_is_created_elsewhere_no_longer_starts_in_the_default_directory(
    config: Path, tmp_path: Path
) -> None:
    assert run_command(["create", str(config), "--data", str(tmp_path / "disk")]) == 0
    assert prepare_start(load_venue(config), tmp_path / "disk") == tmp_path / "disk"
    with pytest.raises(CheckFailedError):
        prepare_start(load_venue(config), None)
    assert run_command(["admin", str(config), "accept-loss", "--why", "without --data"]) == 3


def test_permit_below_a_mount_point_is_withdrawn(config: Path, tmp_path: Path) -> None:
    (tmp_path / "data").rename(tmp_path / "hidden")
    assert run_command(["create", str(config)]) == 0
    (tmp_path / "data").rename(tmp_path / "not mounted")
    (tmp_path / "hidden").rename(tmp_path / "data")
    with pytest.raises(CheckFailedError):
        prepare_start(load_venue(config), None)


def test_commands_refuse_a_config_that_names_another_venues_directory(
    config: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "production/log").mkdir(parents=True)
    (tmp_path / "production/log/venue-id").write_text("production\n")
    name_data_dir(config, "production")
    for command in (["admin", "kill", "venue"], ["ledger", "deposit", "ACME", "1", "USD"], ["run"]):
        assert run_command([command[0], str(config), *command[1:]]) == 2
        assert f'but {tmp_path}/production belongs to the venue "production"' in capsys.readouterr().err


def test_directory_is_prepared_for_one_venue(config: Path, tmp_path: Path) -> None:
    assert run_command(["init", str(tmp_path / "other")]) == 0
    with pytest.raises(CheckFailedError):
        prepare_start(load_venue(tmp_path / "other/venue.toml"), default_data_dir(config))


@pytest.mark.parametrize("evidence", ["has-run", "loss-accepted.json", "log/segment-00000002.log"])
def test_create_refuses_a_directory_that_a_venue_has_used(config: Path, tmp_path: Path, evidence: str) -> None:
    (tmp_path / "disk/log").mkdir(parents=True)
    (tmp_path / "disk" / evidence).touch()
    assert run_command(["create", str(config), "--data", str(tmp_path / "disk")]) == 2
    assert not (tmp_path / "disk/new-venue").exists()


def test_only_a_trial_without_an_id_begins_a_log_unasked(tmp_path: Path) -> None:
    config, data = write_demo(tmp_path), tmp_path / "disk"
    assert prepare_start(load_venue(config), data) == data
    with pytest.raises(CheckFailedError, match="a start alone does not create one"):
        prepare_start(load_venue(set_trial(config, False)), data)
    assert run_command(["create", str(config), "--data", str(data)]) == 0
    assert prepare_start(load_venue(config), data) == data


def test_trial_with_an_id_needs_create(config: Path, tmp_path: Path) -> None:
    with pytest.raises(CheckFailedError, match="a start alone does not create one"):
        prepare_start(load_venue(set_trial(config, True)), tmp_path / "unmounted")


def test_first_start_refuses_a_second_disk_that_is_not_mounted(config: Path, tmp_path: Path) -> None:
    edit_config(config, append=f'\n[durability]\nsecond_disk = "{tmp_path}/second"\n')
    with pytest.raises(UsageError) as refused:
        prepare_start(load_venue(config), None)
    assert str(refused.value) == (
        f"{tmp_path}/second: this second disk is on the file system of {tmp_path}/data/venue, so one failure would "
        f"lose both logs; mount its own disk there, or remove it from {config}; if nothing is at stake, "
        "set trial = true in [venue]"
    )
    assert prepare_start(load_venue(set_trial(config, True)), None) == tmp_path / "data/venue"


def test_one_node_of_a_cluster_takes_the_permit_of_the_default_directory(tmp_path: Path) -> None:
    config = write_cluster(tmp_path, ("[venue]\n", '[venue]\nid = "0123456789abcdef"\n'))
    assert run_command(["create", str(config)]) == 0
    for node in ("n2", "n1"):
        prepare_start(load_venue(config), None, node)
    assert list(tmp_path.rglob("new-venue")) == [tmp_path / "data/venue/n2/new-venue"]


def test_venue_starts_only_in_the_directory_that_its_config_names(config: Path, tmp_path: Path) -> None:
    name_data_dir(config, "disk")
    assert run_command(["create", str(config)]) == 0
    assert prepare_start(load_venue(config), None) == prepare_start(load_venue(config), tmp_path / "disk")
    with pytest.raises(UsageError) as refused:
        prepare_start(load_venue(config), tmp_path / "other")
    assert str(refused.value) == (
        f"--data {tmp_path}/other: not allowed, because {config} has venue.data_dir = {tmp_path}/disk; "
        "omit --data, or change that key"
    )


def test_named_directory_is_found_although_the_config_is_not_toml(config: Path, tmp_path: Path) -> None:
    name_data_dir(config, "disk")
    edit_config(config, append="\n[[instrument\n")
    assert default_data_dir(config) == tmp_path / "disk"


def test_kill_switch_is_pending_only_where_the_venue_will_read_it(
    config: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def kill(*options: str) -> str:
        assert run_command(["admin", str(config), "kill", "venue", "--port-base", "1", *options]) == 3
        return capsys.readouterr().err.splitlines()[1].partition(":")[0]

    (tmp_path / "data/venue/run").mkdir()  # as a refused start leaves it
    assert kill() == "NOT KEPT"
    for name in ("disk", "old"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "has-run").touch()
    name_data_dir(config, "disk")
    assert (kill(), kill("--data", str(tmp_path / "old"))) == ("PENDING", "NOT IN FORCE")
    assert PendingCommands(tmp_path / "disk").read()
