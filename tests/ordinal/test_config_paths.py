"""A config that is a symbolic link counts as a plain file, and nothing beside its target is left behind."""

import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest
import trustme

from ordinal.cli.app import run_command
from ordinal.config.deployment import load_deployment
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import default_data_dir
from ordinal.errors import ConfigError
from ordinal.supervisor.data_directory import prepare_data_dir, write_deployment
from tests.kit.configs import write_demo

LINK = Path("link.toml")
OWN, FORMER = "data/link", "real/data/venue"


@pytest.fixture(autouse=True)
def linked_config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Write a config, its credentials and its certificate to `real`, and link to the config."""
    monkeypatch.chdir(tmp_path)
    write_demo(Path("real"), append='[tls]\ncertificate = "venue.pem"\nkey = "venue.pem"\n')
    trustme.CA().issue_cert("localhost").private_key_and_cert_chain_pem.write_to_path("real/venue.pem")
    LINK.symlink_to("real/venue.toml")


def create(*names: str) -> None:
    """Create files, or directories for names that end with a slash."""
    for name in names:
        directory, _, file = name.rpartition("/")
        Path(directory).mkdir(parents=True, exist_ok=True)
        if file:
            Path(name).touch()


def mount(version: str) -> None:
    """Publish the files of `real` in `config`, and delete the previous version, as the kubelet does."""
    previous = list(Path("config").glob("..2*"))
    shutil.copytree("real", f"config/{version}")
    Path("config/..data_tmp").symlink_to(version)
    Path("config/..data_tmp").replace("config/..data")
    for directory in previous:
        shutil.rmtree(directory)
    if not previous:
        for file in Path("real").iterdir():
            Path("config", file.name).symlink_to(f"..data/{file.name}")


@pytest.mark.parametrize("config", ["config/venue.toml", "config/..data/venue.toml"])
def test_stored_paths_outlive_an_update_of_a_mounted_config(config: str, capsys: pytest.CaptureFixture[str]) -> None:
    mount("..2026_01")
    write_deployment(load_venue(Path(config)), Path("data/venue"))
    mount("..2026_02")
    stored = load_deployment(Path("data/venue")).venue
    assert (stored.file, stored.tls.key) == (Path.cwd() / config, str(Path.cwd() / Path(config).with_name("venue.pem")))
    for name in (config, "config/..2026_02/venue.toml"):
        assert run_command(["apply", name, "--data", "data/venue"]) == 3
        assert "changed" not in capsys.readouterr().err


def test_mounted_config_has_the_data_directory_of_a_plain_file(capsys: pytest.CaptureFixture[str]) -> None:
    mount("..2026_01")
    assert prepare_data_dir(load_venue(Path("config/venue.toml")), None) == Path.cwd() / "data/venue"
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize(
    ("existing", "expected"),
    [
        ([], OWN),
        ([f"{OWN}/has-run"], OWN),
        ([f"{OWN}/has-run", f"{FORMER}/"], OWN),
        ([f"{OWN}/has-run", f"{FORMER}/run/node.lock"], OWN),
        (["real/data/other/has-run"], OWN),
        ([f"{FORMER}/has-run"], FORMER),
        ([f"{FORMER}/has-run", f"{OWN}/"], FORMER),
        ([f"{FORMER}/"], FORMER),
    ],
)
def test_existing_data_is_used(existing: list[str], expected: str) -> None:
    create(*existing)
    assert default_data_dir(LINK) == Path.cwd() / expected


def test_data_on_an_unmounted_disk_is_not_replaced() -> None:
    Path("real/data").symlink_to("../disk/data")
    assert default_data_dir(LINK) == Path.cwd() / FORMER


def test_data_beside_the_target_is_still_found_after_the_link_changes(capsys: pytest.CaptureFixture[str]) -> None:
    own, former = Path.cwd() / OWN, Path.cwd() / FORMER
    create(f"{FORMER}/has-run")
    assert prepare_data_dir(load_venue(LINK), None) == former
    assert capsys.readouterr().err == (
        f"warning: link.toml: the data is in {former}, beside the target of this link, and {own} now leads there; "
        "do not delete the data together with the target\n"
    )
    shutil.copytree("real", "next", ignore=shutil.ignore_patterns("data"))
    LINK.unlink()
    LINK.symlink_to("next/venue.toml")
    assert (prepare_data_dir(load_venue(LINK), None) / "has-run").exists()
    shutil.rmtree("real")
    assert run_command(["run", str(LINK)]) == 2


def test_start_warns_if_it_cannot_link_to_the_data(capsys: pytest.CaptureFixture[str]) -> None:
    former = Path.cwd() / FORMER
    create(f"{FORMER}/has-run", f"{OWN}/")
    assert prepare_data_dir(load_venue(LINK), None) == former
    assert capsys.readouterr().err == (
        f"warning: link.toml: {former} is beside the target of this link, and will not be found if the link changes; "
        f"give every command --data {former}\n"
    )


def test_data_beside_a_link_in_the_middle_of_a_chain_is_used() -> None:
    create(f"{OWN}/has-run", "home/")
    Path("home/venue.toml").symlink_to("../link.toml")
    assert default_data_dir(Path("home/venue.toml")) == Path.cwd() / OWN


def test_loop_of_links_has_its_own_data_directory() -> None:
    Path("loop.toml").symlink_to("loop.toml")
    assert default_data_dir(Path("loop.toml")) == Path.cwd() / "data/loop"


@pytest.mark.parametrize(
    "line",
    [
        "run link.toml",
        "status link.toml",
        "audit link.toml",
        "apply link.toml",
        "backup link.toml backup",
        "restore link.toml backup",
        "admin link.toml instrument halt ALFA",
        "admin link.toml accept-loss --why lost",
    ],
)
def test_no_command_chooses_between_two_data_directories(line: str, capsys: pytest.CaptureFixture[str]) -> None:
    create(f"{OWN}/has-run", f"{FORMER}/has-run")
    assert run_command(line.split()) == 2
    assert capsys.readouterr().err.splitlines()[-1] == (
        f"link.toml: data directory: both {Path.cwd() / OWN} (beside the link) and {Path.cwd() / FORMER} (beside its "
        "target) exist; move away the one that is not in use, or choose one with --data"
    )


@pytest.mark.parametrize(
    ("name", "key"), [("demo.credentials.toml", "venue.credentials"), ("venue.pem", "tls.certificate")]
)
def test_file_may_be_beside_the_link_or_its_target_but_not_both(name: str, key: str) -> None:
    def list_files() -> set[Path]:
        venue = load_venue(LINK)
        return {venue.credentials_file.absolute(), Path(venue.tls.certificate)}

    assert Path.cwd() / "real" / name in list_files()
    shutil.copy(f"real/{name}", name)
    with pytest.raises(ConfigError, match=rf"^link.toml: {key}: both .*{name} \(beside the link\) and .+/real/{name}"):
        load_venue(LINK)
    Path("real", name).unlink()
    assert Path.cwd() / name in list_files()


def test_read_only_mount_is_not_told_to_chmod(monkeypatch: pytest.MonkeyPatch) -> None:
    Path("real/demo.credentials.toml").chmod(0o666)
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_flag=os.ST_RDONLY))
    with pytest.raises(ConfigError, match=r"\(mode 0666\); it is mounted read-only, .* set defaultMode: 0440\)$"):
        load_venue(LINK)
