"""The published credentials, and a credentials file that anyone can change."""

from dataclasses import replace
from pathlib import Path

import argon2
import pytest

from ordinal.config.demo_credentials import check_demo_credentials, warn_of_accepted_clock
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import plan_processes
from ordinal.config.venue import Venue
from ordinal.errors import ConfigError
from tests.kit.configs import CONFIGS
from tests.kit.program import ordinal

TOKENS = "tokens.demo, tokens.acme, tokens.bolt"
HASHER = argon2.PasswordHasher(time_cost=1, memory_cost=8, parallelism=1)


def list_refused(venue: Venue) -> list[str]:
    try:
        check_demo_credentials(venue)
    except ConfigError as error:
        return [line.split(": ")[1] for line in error.lines]
    return []


def test_every_published_credential_is_refused_only_off_loopback() -> None:
    passwords = "passwords.ACME-1, passwords.ACME-2, passwords.BOLT-1, passwords.CRUX-1, passwords.CRUX-2 and 9 more"
    for name, expected in (
        ("demo", [passwords, TOKENS]),
        ("cluster", [passwords, TOKENS, "secrets.jetstream"]),
        ("ledger", ["tokens.demo"]),
    ):
        file = CONFIGS / f"{name}.toml"
        assert [list_refused(load_venue(file, host=host)) for host in (None, "::1", "::")] == [[], [], expected]


def test_only_the_demo_tokens_are_refused_behind_a_proxy() -> None:
    assert list_refused(replace(load_venue(CONFIGS / "demo.toml"), http_hosts=("venue.test",))) == [TOKENS]


def test_only_the_member_tokens_are_refused_on_the_public_port() -> None:
    venue = replace(load_venue(CONFIGS / "demo.toml"), public_host="0.0.0.0")
    assert list_refused(venue) == ["tokens.acme, tokens.bolt"]


def test_demo_password_is_found_among_many_and_with_another_salt() -> None:
    demo = load_venue(CONFIGS / "demo.toml", host="0.0.0.0")
    own = {f"M{number}": HASHER.hash(f"secret {number}") for number in range(100)}
    venue = replace(demo, tokens={}, password_hashes=own)
    assert list_refused(venue) == []
    assert list_refused(replace(venue, password_hashes=own | {"NEW": HASHER.hash("demo")})) == ["passwords.NEW"]
    for published in demo.password_hashes.values():
        assert list_refused(replace(venue, password_hashes=own | {"M50": published})) == ["passwords.M50"]


@pytest.mark.parametrize("command", ["run demo", "process demo gateway-1", "nats-config cluster --node n1"])
def test_command_names_the_flag_and_creates_nothing(command: str, tmp_path: Path) -> None:
    verb, name, *rest = command.split()
    options = ("--data", str(tmp_path / "data"), "--host", "0.0.0.0", "--plain-tcp")
    result = ordinal(verb, str(CONFIGS / f"{name}.toml"), *rest, *options)
    assert (result.returncode, list(tmp_path.iterdir())) == (2, [])
    assert (
        f"{TOKENS}: the published demo token is not allowed on 0.0.0.0; replace it (with ordinal admin token add), "
        "use a loopback address, or pass --allow-demo-credentials"
    ) in result.stderr


def test_world_writable_credentials_file_is_refused(tmp_path: Path) -> None:
    config, credentials = tmp_path / "ledger.toml", tmp_path / "ledger.credentials.toml"
    for file in (config, credentials):
        file.write_text((CONFIGS / file.name).read_text())
    credentials.chmod(0o664)
    load_venue(config)
    credentials.chmod(0o602)
    with pytest.raises(ConfigError) as caught:
        load_venue(config)
    assert caught.value.lines == (
        f"{config}: venue.credentials: the file is world-writable (mode 0602); run chmod 600 {credentials}",
    )


@pytest.mark.parametrize("name", ["demo", "cluster"])
@pytest.mark.parametrize(
    ("host", "refuses", "password"), [("127.0.0.1", True, "demo"), ("0.0.0.0", False, "demo"), ("0.0.0.0", True, None)]
)
def test_gateways_assume_the_demo_password_only_where_it_is_allowed(
    tmp_path: Path, name: str, host: str, refuses: bool, password: str | None
) -> None:
    venue = replace(load_venue(CONFIGS / f"{name}.toml"), host=host, refuses_demo_credentials=refuses)
    assert {it.gateway.demo_password for it in plan_processes(venue, tmp_path).values() if it.gateway} == {password}


def test_copy_of_the_demo_cluster_must_not_accept_every_clock() -> None:
    venue = replace(load_venue(CONFIGS / "cluster.toml", host="0.0.0.0"), tokens={}, password_hashes={}, secrets={})
    assert list_refused(venue) == ["venue.accept_clock"]
    assert list_refused(replace(venue, accept_clock=None)) == []


@pytest.mark.parametrize(("host", "warns"), [("127.0.0.1", False), ("0.0.0.0", True)])
def test_copy_of_the_demo_warns_of_its_clock(host: str, warns: bool, capsys: pytest.CaptureFixture[str]) -> None:
    warn_of_accepted_clock(replace(load_venue(CONFIGS / "demo.toml", host=host), refuses_demo_credentials=True))
    assert ("venue.accept_clock: one wrong reading" in capsys.readouterr().err) == warns
