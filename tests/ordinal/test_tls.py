"""TLS on every port: sessions work unchanged, and clients without a trusted certificate are rejected."""

import json
import shutil
import socket
import ssl
import urllib.error
import urllib.request
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import trustme

from ordinal import ApiError, Client
from ordinal.cli.venue_command import serve_venue
from ordinal.config.loader import check_tls_files, load_venue
from ordinal.errors import ConfigError
from ordinal.exchange.streams.tls import client_context
from tests.kit.configs import SCENARIOS, write_demo
from tests.kit.operations import add_credentials, admin
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.stock_quickfix import StockClient
from tests.kit.waiting import DEADLINE_S, wait_for

TLS = """
[tls]
certificate = "venue.pem"
key = "venue.pem"
client_authorities = "authority.pem"
operator_authorities = "operators.pem"
"""
STREAMS = (
    ('runs = ["sequencer"]', 'runs = ["sequencer"]\nstreams_port = 9010'),
    ('runs = ["gateway"]', 'runs = ["gateway"]\nsequencer_transport = "tcp"'),
)
"""The gateway is connected to the sequencer by TCP."""
EXPIRY = datetime.now(UTC) + timedelta(days=3)


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Write the CA `authority.pem`, and certificates with keys for the venue, a member and an untrusted client.

    `operator.pem` is signed by a separate CA, `operators.pem`.
    """
    directory = tmp_path_factory.mktemp("tls")
    authority = trustme.CA()
    authority.cert_pem.write_to_path(directory / "authority.pem")
    expiring = authority.issue_cert("127.0.0.1", not_after=EXPIRY)
    expiring.private_key_and_cert_chain_pem.write_to_path(directory / "venue.pem")
    member = authority.issue_cert("member@example.org")
    member.private_key_and_cert_chain_pem.write_to_path(directory / "member.pem")
    member.private_key_pem.write_to_path(directory / "member.key")
    member.cert_chain_pems[0].write_to_path(directory / "member.crt")
    trustme.CA().issue_cert("member@example.org").private_key_and_cert_chain_pem.write_to_path(
        directory / "stranger.pem"
    )
    operators = trustme.CA()
    operators.cert_pem.write_to_path(directory / "operators.pem")
    operators.issue_cert("jane@example.org").private_key_and_cert_chain_pem.write_to_path(directory / "operator.pem")
    return directory


def write_venue(directory: Path, *replacements: tuple[str, str]) -> Path:
    config = write_demo(directory, *STREAMS, *replacements, append=TLS)
    add_credentials(directory, f'\n[secrets]\nsequencer = "{"s" * 32}"\n')
    return config


@pytest.fixture(scope="module")
def venue(files: Path) -> Iterator[RunningVenue]:
    with running_venue(files / "data", write_venue(files)) as running:
        yield running


def certify(venue: RunningVenue, *options: str, script: str = "session/logon.fix") -> tuple[int, str, str]:
    address = f"127.0.0.1:{venue.order_entry_port}"
    who = ("--session", "ACME-1", "--password", "demo", "--script", str(SCENARIOS / script))
    result = ordinal("certify", address, *who, *options)
    return result.returncode, result.stdout, result.stderr


@pytest.mark.long
@pytest.mark.parametrize("script", ["logon", "seq-num-too-low", "reset-in-mid-session", "second-logon"])
def test_session_scripts_pass_over_tls(venue: RunningVenue, files: Path, script: str) -> None:
    ours = ("--tls", str(files / "authority.pem"), "--certificate", str(files / "member.pem"))
    assert certify(venue, *ours, script=f"session/{script}.fix") == (0, f"{script}.fix: PASS\n", "")


@pytest.mark.long
@pytest.mark.parametrize("certificate", [(), ("--certificate", "stranger.pem")])
def test_client_without_a_trusted_certificate_is_rejected(
    venue: RunningVenue, files: Path, certificate: tuple[str, ...]
) -> None:
    shown = [str(files / word) if word.endswith(".pem") else word for word in certificate]
    code, output, error = certify(venue, "--tls", str(files / "authority.pem"), *shown, "--no-check-orders")
    assert (code, error) == (1, "1 of 1 transcripts failed\n")
    assert output.startswith("logon.fix: line ")


def console(venue: RunningVenue, files: Path, certificate: str) -> int:
    """Return the monitor's HTTP status for a client with this certificate."""
    with urllib.request.urlopen(
        f"https://127.0.0.1:{venue.http_port}/health/live",
        timeout=DEADLINE_S,
        context=client_context(files / "authority.pem", files / certificate),
    ) as answer:
        return int(answer.status)


@pytest.mark.long
def test_monitor_accepts_operator_but_not_member_certificates(venue: RunningVenue, files: Path) -> None:
    assert f"  health           https://127.0.0.1:{venue.http_port}/health/ready\n" in venue.printed
    assert console(venue, files, "operator.pem") == 200
    with pytest.raises((ssl.SSLError, urllib.error.URLError, ConnectionError)):
        console(venue, files, "member.pem")


@pytest.mark.long
def test_health_names_each_process_whose_certificate_expires_soon(venue: RunningVenue, files: Path) -> None:
    url = f"https://127.0.0.1:{venue.http_port}/health/ready"
    context = client_context(files / "authority.pem", files / "operator.pem")

    def read_reasons() -> dict[str, str]:
        try:
            with urllib.request.urlopen(url, timeout=DEADLINE_S, context=context) as answer:
                health = json.load(answer)
        except urllib.error.HTTPError as error:  # a process is slow to answer its poll
            error.close()
            return {}
        reasons = {check["name"]: check["reason"] for check in health["checks"] if "certificate" in check["name"]}
        return reasons if health["status"] == "degraded" else {}

    problem = f"its TLS certificate expires at {EXPIRY:%Y-%m-%d %H:%M} UTC; renew it, and restart the process"
    processes = venue.find_all("gateway", "ledger", "monitor")
    wait_for(read_reasons, {f"{process} certificate": problem for process in processes})


@pytest.mark.long
def test_admin_command_uses_the_certificates_of_its_environment(
    venue: RunningVenue, files: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    command = "admin", "participant", "list", "--url", f"https://127.0.0.1:{venue.http_port}"
    monkeypatch.setenv("ORDINAL_TOKEN", json.loads(admin(venue, "token", "add", "desk", "--json")[1])["secret"])
    monkeypatch.setenv("ORDINAL_AUTHORITIES", str(files / "authority.pem"))
    assert ordinal(*command).returncode == 3
    monkeypatch.setenv("ORDINAL_CERTIFICATE", str(files / "operator.pem"))
    assert ordinal(*command).stdout.startswith('name="ACME"')
    monkeypatch.setenv("ORDINAL_CERTIFICATE", str(files / "member.crt"))
    assert ordinal(*command).stderr.endswith("allowed: PEM files, and the certificate's must include its key\n")


def greeted(venue: RunningVenue, context: ssl.SSLContext) -> bool:
    """Return whether the sequencer sends any data to a client with this TLS context."""
    try:
        with (
            socket.create_connection(("127.0.0.1", venue.port_base + 10), DEADLINE_S) as plain,
            context.wrap_socket(plain, server_hostname="127.0.0.1") as connection,
        ):
            return connection.recv(1) != b""
    except (ssl.SSLError, ConnectionError):
        return False


@pytest.mark.long
@pytest.mark.parametrize("certificate", [None, "member.pem"])
def test_order_with_a_refused_certificate_is_not_in_doubt(
    venue: RunningVenue, files: Path, certificate: str | None
) -> None:
    tls = client_context(files / "authority.pem", None if certificate is None else files / certificate)
    url = f"https://127.0.0.1:{venue.http_port}"
    with Client(url, "acme", tls=tls, timeout_s=5) as client, pytest.raises(ApiError) as raised:
        client.buy("ALFA", 1, "9.50")
    assert raised.value.code == "unreachable"
    assert "this port needs a valid client certificate from a CA that it trusts" in raised.value.message


@pytest.mark.long
def test_sequencer_port_accepts_only_the_venue_certificate(venue: RunningVenue, files: Path) -> None:
    shown = {name: client_context(files / "authority.pem", files / f"{name}.pem") for name in ("venue", "member")}
    assert {name: greeted(venue, context) for name, context in shown.items()} == {"venue": True, "member": False}
    rejected = [event["reason"] for event in venue.wait_for_events("peer rejected")]
    assert rejected == ["TLS handshake failed: CERTIFICATE_VERIFY_FAILED"]


@pytest.mark.long
def test_plain_text_gets_no_fix_response(venue: RunningVenue) -> None:
    with socket.create_connection(("127.0.0.1", venue.order_entry_port), DEADLINE_S) as plain:
        plain.sendall(b"8=FIX.4.4\x019=5\x0135=A\x0110=000\x01")
        assert b"8=FIX" not in plain.recv(1_000)


@pytest.mark.long
def test_terminal_trades_over_tls(venue: RunningVenue, files: Path) -> None:
    address = f"127.0.0.1:{venue.order_entry_port}"
    ours = ("--tls", str(files / "authority.pem"), "--certificate", str(files / "member.pem"))
    result = ordinal("client", address, "--session", "BOLT-1", "--password", "demo", *ours, stdin="buy 1 ALFA 9.90\n")
    assert (result.returncode, result.stderr) == (0, "")
    assert "ALFA" in result.stdout


@pytest.mark.long
def test_stock_quickfix_trades_over_tls(venue: RunningVenue, files: Path, tmp_path: Path) -> None:
    with StockClient(tmp_path, venue.order_entry_port, "CRUX-2", tls=files) as member:
        member.send("D", {11: "A1", 55: "ALFA", 54: "1", 38: "10", 40: "2", 44: "9.90"})
        assert (member.report()[150], member.rejected) == ("0", [])


@pytest.mark.long
def test_certificate_without_its_key_is_a_usage_error(venue: RunningVenue, files: Path) -> None:
    code, _, error = certify(venue, "--tls", str(files / "authority.pem"), "--certificate", str(files / "member.crt"))
    assert (code, error.partition("; ")[2]) == (2, "allowed: PEM files; the --certificate file must include its key\n")


def test_tls_allows_any_listen_address(files: Path) -> None:
    assert load_venue(write_venue(files), host="0.0.0.0").host == "0.0.0.0"


def test_certificate_unusable_between_processes_is_a_config_error(files: Path, tmp_path: Path) -> None:
    shutil.copytree(files, tmp_path, ignore=shutil.ignore_patterns("data*"), dirs_exist_ok=True)
    expired = trustme.CA().issue_cert("127.0.0.1", not_after=datetime(2020, 1, 1, tzinfo=UTC))
    expired.private_key_and_cert_chain_pem.write_to_path(tmp_path / "venue.pem")
    config = write_venue(tmp_path)
    with pytest.raises(ConfigError) as rejected:
        check_tls_files(load_venue(config))
    allowed = "a certificate valid for both clients and servers, which streams_port requires"
    assert rejected.value.lines == (f"{config}: tls.certificate: certificate has expired; allowed: {allowed}",)


def test_missing_certificate_is_a_config_error(files: Path, tmp_path: Path) -> None:
    config = write_demo(tmp_path, append=TLS)
    with pytest.raises(ConfigError) as rejected:
        serve_venue(load_venue(config), tmp_path / "data", allow_demo_credentials=True, bots=False)
    assert rejected.value.lines == (
        f"{config}: tls: No such file or directory; allowed: PEM files, and the key of the certificate",
    )
