"""Root leaves a venue's files to the venue's user. tests/containers/test_systemd_guides.py runs the whole guides."""

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.configs import write_cluster
from tests.kit.ports import list_cluster_port_options
from tests.kit.program import ORDINAL

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

USER = 12345


@pytest.fixture
def folder() -> Iterator[Path]:
    """A directory of a user without a name, as in a container. No other user can enter `tmp_path`."""
    try:
        subprocess.run([sys.executable, "-Pc", "import ordinal.errors"], user=USER, capture_output=True, check=True)
    except OSError, subprocess.CalledProcessError:
        pytest.skip("needs a checkout and a Python that every user can read")
    with tempfile.TemporaryDirectory() as name:
        os.chown(name, USER, USER)
        yield Path(name)


def run(folder: Path, line: str) -> tuple[int, str]:
    done = subprocess.run([ORDINAL, *line.split()], cwd=folder, capture_output=True, text=True, check=False)
    return done.returncode, done.stderr


def list_owners(folder: Path) -> set[int]:
    return {path.lstat().st_uid for path in folder.rglob("*")}


def test_new_venue_belongs_to_the_owner_of_its_folder(folder: Path) -> None:
    assert run(folder, "init venue") == (
        0,
        f"continuing as user {USER}, to whom {folder}/venue/data/venue belongs\n",
    )
    assert list_owners(folder) == {USER}


def test_config_of_a_nats_server_belongs_to_the_venues_user(folder: Path) -> None:
    config = write_cluster(folder)
    for path in folder.iterdir():
        os.chown(path, USER, USER)
    assert run(folder, f"nats-config {config} --node n1 {' '.join(list_cluster_port_options())}")[0] == 0
    assert (len(list(folder.rglob("nats.conf"))), list_owners(folder)) == (1, {USER})


def test_link_to_a_file_of_roots_does_not_keep_root(folder: Path) -> None:
    assert run(folder, "init venue")[0] == 0
    (run_dir := folder / "venue/data/venue/run").mkdir(exist_ok=True)
    (run_dir / "deployment").symlink_to("/etc/passwd")
    assert run(folder, "create venue/venue.toml")[1].startswith(f"continuing as user {USER}")


@pytest.mark.parametrize(
    "command",
    [
        "restore venue/venue.toml backup",
        "admin venue/venue.toml fill-disk",
        "admin venue/venue.toml accept-loss --why x",
    ],
)
def test_new_disk_of_roots_is_not_filled_for_another_users_venue(folder: Path, command: str) -> None:
    assert run(folder, "init venue")[0] == 0
    (folder / "disk").mkdir()
    code, error = run(folder, f"{command} --data disk")
    assert (code, f"run `install -d -o {USER} -m 700 disk`" in error) == (2, True)
    assert list((folder / "disk").iterdir()) == []


def test_venue_that_root_has_started_stays_roots(folder: Path) -> None:
    config = write_cluster(folder)
    node = folder / "data" / config.stem / "n1"
    (node / "run").mkdir(parents=True)
    (node / "run/deployment").touch()
    os.chown(node.parent, USER, USER)
    assert run(folder, f"nats-config {config} --node n1 {' '.join(list_cluster_port_options())}") == (0, "")
    assert list_owners(node) == {0}
