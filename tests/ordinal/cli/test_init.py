"""`ordinal init`, and the default config."""

import shlex
import stat
import subprocess
import tomllib
from pathlib import Path

import argon2
import pytest

from ordinal.cli.app import run_command
from ordinal.config.loader import load_venue
from ordinal.errors import ConfigError
from ordinal.http.tokens import hash_token
from ordinal.supervisor.data_directory import write_deployment
from tests.kit.configs import DEMO
from tests.kit.ports import PORT_OFFSETS, free_port_base
from tests.kit.program import ordinal
from tests.kit.running_venue import running_venue


def test_init_writes_a_valid_config_with_private_generated_passwords(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    directory = tmp_path / "new" / "venue"
    assert run_command(["init", str(directory)]) == 0
    venue, secrets = load_venue(directory / "venue.toml"), tomllib.loads((directory / "passwords.toml").read_text())
    assert venue.has_ledger and all(each.opening_balances.keys() == {"USD", "BTC"} for each in venue.participants)
    assert list(secrets["passwords"]) == ["ACME-1", "BOLT-1", "ACME-DC", "ACME-MD"]
    assert len(set(secrets["passwords"].values())) == 4
    public = capsys.readouterr().out + (directory / "venue.credentials.toml").read_text()
    for name, password in secrets["passwords"].items():
        assert argon2.PasswordHasher().verify(venue.password_hashes[name], password)
        assert password not in public
    assert venue.tokens[hash_token(secrets["tokens"]["console"])].role == "viewer"
    for name in ("venue.credentials.toml", "passwords.toml"):
        assert stat.S_IMODE((directory / name).stat().st_mode) == 0o600


@pytest.mark.parametrize("name", ["", "config"])
def test_git_ignores_the_secrets_and_the_data(tmp_path: Path, name: str) -> None:
    (tmp_path / ".gitignore").write_text("*.bak")
    (tmp_path / "venue.bak").touch()
    assert run_command(["init", str(tmp_path / name)]) == 0
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
    added = subprocess.check_output(["git", "ls-files", "--others", "--exclude-standard"], cwd=tmp_path, text=True)
    assert {Path(file).name for file in added.split()} == {".gitignore", "venue.toml"}


def test_apply_warns_of_changes_that_only_a_start_reads(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    def warn() -> list[str]:
        assert run_command(["apply", str(config)]) == 3
        return capsys.readouterr().err.splitlines()[:-1]

    assert run_command(["init", str(tmp_path)]) == 0
    config = tmp_path / "venue.toml"
    write_deployment(load_venue(config), tmp_path / "data" / "venue")
    assert warn() == []
    config.write_text(config.read_text().replace('"ORDINAL"', '"OTHER"'))
    assert warn() == [f"{config}: venue.comp_id: changed, but applied only by a restart"]


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("apply new.csv", "new.csv: not a config; import a CSV file with --csv new.csv"),
        ("admin kill venue --url a:9080", "--url a:9080: not an HTTP URL; allowed: such as http://127.0.0.1:9080"),
    ],
)
def test_likely_mistakes_name_their_remedy(line: str, error: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert (run_command(line.split()), capsys.readouterr().err) == (2, f"{error}\n")


@pytest.mark.long
def test_standard_layout_runs_and_keeps_its_symbol_partitions(tmp_path: Path) -> None:
    assert run_command(["init", str(tmp_path)]) == 0
    config, data = tmp_path / "venue.toml", tmp_path / "data/venue"
    written = config.read_text()
    config.write_text(written.replace('symbol = "BTC/USD"', 'symbol = "BTC/USD"\npartition = "sym-2"'))
    with running_venue(data, config) as venue:
        venue.wait_until_healthy()
        config.write_text(config.read_text() + "[limits]\ncolor = 1\n")
        warning, problem = venue.run("apply", "--dry-run").stderr.splitlines()
        assert warning == "warning: a start would refuse this config:"
        assert problem.startswith(f"{config}: limits.color: no such key")
        config.write_text(written)
        done = venue.run("apply")
    remedy = "add [partition.sym-2] to the config\n"
    assert done.stderr.startswith(f"{config}: partition, process: changed, but applied only by a restart")
    done = venue.run("audit")
    assert done.returncode == 2
    assert done.stderr == f"{config}: partition.sym-2: missing, but the log has this partition; {remedy}"
    done = ordinal("run", str(config), "--data", str(data), "--port-base", str(free_port_base(PORT_OFFSETS)))
    assert (done.returncode, done.stderr.splitlines()[-1]) == (
        1,
        "sequencer: failed before the venue was open: log cannot be used: "
        "partition.sym-2: missing, but the log has this partition; add [partition.sym-2] to the config",
    )


@pytest.mark.parametrize("name", ["venue.toml", "venue.credentials.toml", "passwords.toml"])
def test_init_writes_nothing_if_a_file_exists(tmp_path: Path, capsys: pytest.CaptureFixture[str], name: str) -> None:
    (tmp_path / name).write_text("mine")
    assert run_command(["init", str(tmp_path)]) == 2
    assert capsys.readouterr().err == f"{tmp_path / name}: file exists; nothing was written, choose another directory\n"
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {name: "mine"}


@pytest.mark.parametrize(
    ("line", "config"),
    [
        ("run", "set.toml"),
        ("status --json", "set.toml"),
        ("book BTC/USD", "set.toml"),
        ("book --data data.toml BTC/USD", "set.toml"),
        ("audit sym-1", "set.toml"),
        ("admin instrument halt BTC/USD --why given.toml", "set.toml"),
        ("ledger balance ACME", "set.toml"),
        ("status given.toml", "given.toml"),
        ("book --json --data data given.toml BTC/USD", "given.toml"),
        ("admin given.toml instrument halt BTC/USD", "given.toml"),
        ("admin phase reopening_auction BTC/USD", "set.toml"),
        ("admin phase reopening-auction BTC/USD", "set.toml"),
        ("backup /backups/monday", "set.toml"),
        ("status given.conf", "given.conf"),
        ("book given.conf BTC/USD", "given.conf"),
        ("audit backups/given", "backups/given"),
        ("admin etc/given.conf instrument halt BTC/USD", "etc/given.conf"),
        ("dropcopy positions given.toml", "given.toml"),
    ],
)
def test_config_comes_from_the_environment_unless_it_is_given(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], line: str, config: str
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("ORDINAL_CONFIG", "set.toml")
    assert run_command(shlex.split(line)) == 2
    assert capsys.readouterr().err.lower().startswith(f"{config}: no such file or directory")


def test_a_missing_config_in_a_checkout_points_to_the_demo(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("ORDINAL_CONFIG", raising=False)
    (tmp_path / "config").mkdir()
    (tmp_path / "config" / "demo.toml").touch()
    assert run_command(["status"]) == 2
    assert "; the config of `make run` is config/demo.toml\n" in capsys.readouterr().err


@pytest.mark.parametrize("line", ["run", "status", "book BTC/USD", "audit sym-1", "apply", "ledger assets"])
def test_config_defaults_to_the_working_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], line: str
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("ORDINAL_CONFIG", raising=False)
    assert run_command(line.split()) == 2
    assert capsys.readouterr().err.startswith(
        "venue.toml: no such file or directory; "
        "give the venue's config as CONFIG, set ORDINAL_CONFIG, or create a venue with ordinal init\n"
    )
    (tmp_path / "venue.toml").write_text("mine")
    assert run_command(line.split()) == 2
    assert capsys.readouterr().err.startswith("venue.toml: not TOML")


def test_a_command_without_a_config_ignores_the_environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ORDINAL_CONFIG", str(DEMO))
    assert run_command(["init", str(tmp_path)]) == 0


def test_required_check_needs_the_ledger_and_rejects_an_unchecked_member(tmp_path: Path) -> None:
    config = tmp_path / "venue.toml"
    text = '[venue]\nrequire_credit_check = true\n[[participant]]\nname = "A"\n'
    ledger = '[[asset]]\nname = "USD"\nscale = 2\n'
    config.write_text(text + ledger)
    assert load_venue(config).participants[0].credit_check
    for wrong, error in (
        (text, "venue.require_credit_check: needs a ledger"),
        (f"{text}credit_check = false\n{ledger}", r"participant\[A].credit_check: false is not allowed"),
    ):
        config.write_text(wrong)
        with pytest.raises(ConfigError, match=error):
            load_venue(config)


def test_prediction_template_checks_every_member_and_prevents_its_self_trades(tmp_path: Path) -> None:
    assert run_command(["init", str(tmp_path), "--template", "prediction"]) == 0
    config = tmp_path / "venue.toml"
    members = '[[participant]]\nname = "ada"\n[[participant]]\nname = "bob"\nself_trade_prevention = "decrement"\n'
    config.write_text(config.read_text() + members)
    venue = load_venue(config)
    controls = [(it.credit_check, it.self_trade_prevention) for it in venue.participants]
    assert controls == [(True, "cancel_newest"), (True, "decrement")]
    assert [(it.symbol, it.max_price) for it in venue.instruments] == [("RAIN", "1")]


@pytest.mark.parametrize("template", ["spot", "prediction"])
@pytest.mark.parametrize(
    ("directory", "commands"), [(".", "  ordinal run\n"), ("my venue", "  cd 'my venue'\n  ordinal run\n")]
)
def test_init_prints_cd_only_for_another_directory(
    template: str,
    directory: str,
    commands: str,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.chdir(tmp_path)
    assert run_command(["init", directory, "--template", template]) == 0
    assert f"Start the venue:\n{commands}" in capsys.readouterr().out
