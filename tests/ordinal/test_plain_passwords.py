"""No client sends a password to another host in plain text, unless its user has said so."""

import shlex
import socket
import ssl
import sys
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import pytest
import trustme

from examples import fix_client
from ordinal.cli.app import run_command
from ordinal.client.admin import connect_admin
from ordinal.client.ledger import connect
from ordinal.client.member import Client
from ordinal.dropcopy.config import load_config
from ordinal.dropcopy.errors import InvalidInputError
from ordinal.dropcopy.service import create_role
from tests.kit.configs import LEDGER

CONFIGS = LEDGER.parent
OTHER_HOST = "0.0.0.0"
"""It does not count as loopback, but a connection to it stays on this machine."""
COMMANDS = (
    "client {address} --session ACME-1 --password secret",
    "certify {address} --script {configs}/conformance/order-entry --session ACME-1 --password secret",
    "replay {configs}/replay-example.csv --connect {address} --password secret",
)


@pytest.fixture
def server() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as listening:
        listening.settimeout(60)
        yield listening


def run(command: str, server: socket.socket, tmp_path: Path) -> int:
    address, configs = f"{OTHER_HOST}:{server.getsockname()[1]}", shlex.quote(str(CONFIGS))
    return run_command(shlex.split(command.format(address=address, configs=configs, tmp=shlex.quote(str(tmp_path)))))


@pytest.mark.parametrize(
    "command",
    [
        *COMMANDS,
        "client {address} --session ACME-1",  # before it asks for the password
        "certify {address} --script {tmp}/own.fix --session ACME-1",
        "dropcopy run {configs}/dropcopy.toml --connect {address} --db sqlite:///{tmp}/books.db",
        "dropcopy record {configs}/dropcopy.toml --connect {address} --db sqlite:///{tmp}/books.db",
    ],
)
def test_command_refuses_before_it_connects(
    command: str, server: socket.socket, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "own.fix").write_text("iCONNECT\nI35=A|98=0|108=30|554=secret|\n")
    assert run(command, server, tmp_path) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert "is not allowed with plain TCP, which would expose the password; allowed: " in line
    assert line.endswith("source.plain_tcp = true (--plain-tcp)" if "dropcopy" in command else "or --plain-tcp")
    server.setblocking(False)
    with pytest.raises(BlockingIOError):
        server.accept()


def read_logon(server: socket.socket) -> bytes:
    with server, server.accept()[0] as connection:
        return connection.recv(4096)


@pytest.mark.parametrize(
    ("command", "has_password"),
    [
        *((f"{each} --plain-tcp", True) for each in COMMANDS),
        ("certify {address} --script {tmp}/placeholder.fix --session ACME-1", False),
    ],
)
def test_command_connects_if_allowed_or_without_a_password(
    command: str, has_password: bool, server: socket.socket, tmp_path: Path
) -> None:
    (tmp_path / "placeholder.fix").write_text("iCONNECT\nI35=A|98=0|108=30|554=<PASSWORD>|\n")
    with ThreadPoolExecutor(1) as thread:
        logon: Future[bytes] = thread.submit(read_logon, server)
        run(command, server, tmp_path)
    assert (b"\x0135=A\x01" in logon.result(), b"\x01554=secret\x01" in logon.result()) == (True, has_password)


@pytest.mark.parametrize(
    ("source", "profile", "is_refused"),
    [
        ({"password": ""}, {}, False),
        ({"plain_tcp": True}, {}, False),
        ({"tls": {}}, {}, False),
        ({"connect": "[::1]:1"}, {}, False),
        ({}, {}, True),
        ({"password": ""}, {"logon_fields": {"96": "secret"}}, True),
        ({"password": ""}, {"logon_hook": "sign_logon.py"}, True),
    ],
)
def test_recorder_protects_every_kind_of_secret(
    source: dict[str, object], profile: dict[str, object], is_refused: bool
) -> None:
    overrides = {"source": {"connect": f"{OTHER_HOST}:1"} | source, "profile": profile}
    config = load_config(CONFIGS / "dropcopy.toml", overrides)
    if is_refused:
        with pytest.raises(InvalidInputError, match=r'^source\.connect: "0\.0\.0\.0:1" is not allowed with plain TCP'):
            create_role("recorder", config)
    else:
        create_role("recorder", config)


def test_example_client_refuses_too(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "argv", ["fix_client.py", f"{OTHER_HOST}:1", "ACME-1", "drop-copy"])
    with pytest.raises(SystemExit, match=r"would get the password in plain text.*--plain-tcp"):
        fix_client.main()


async def test_http_client_does_not_ignore_its_tls_settings() -> None:
    url, tls = f"http://{OTHER_HOST}:1", ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    refusal = r"^http://0\.0\.0\.0:1 would send the token in plain text, despite the TLS settings; use https://$"
    with pytest.raises(ValueError, match=refusal):
        Client(url, "token", tls=tls)
    for opening in (connect(url, "token", tls), connect_admin(["https://127.0.0.1:1", url], "token", tls)):
        with pytest.raises(ValueError, match=refusal):
            await opening.__aenter__()


def test_admin_command_does_not_ignore_its_tls_settings(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    trustme.CA().cert_pem.write_to_path(str(tmp_path / "ca.pem"))
    monkeypatch.setenv("ORDINAL_AUTHORITIES", str(tmp_path / "ca.pem"))
    monkeypatch.setenv("ORDINAL_TOKEN", "token")
    assert run_command(["admin", "session", "list", "--url", f"http://{OTHER_HOST}:1"]) == 2
    assert capsys.readouterr().err.startswith("--url: http://0.0.0.0:1 would send the token in plain text, despite")
