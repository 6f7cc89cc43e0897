"""TLS on every port: sessions work unchanged, and clients without a trusted certificate are rejected."""

import asyncio
import json
import os
import shutil
import signal
import socket
import ssl
import urllib.error
import urllib.request
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import trustme

from exchange.records.trading.rules import LATEST_RULES
from exchange.streams.tls import client_context
from exchange.telemetry.status_socket import fetch_status
from ordinal import ApiError, Client
from ordinal.cli.venue_command import serve_venue
from ordinal.config.loader import check_tls_files, load_venue
from ordinal.errors import ConfigError
from tests.kit.configs import SCENARIOS, write_demo
from tests.kit.fix_client import FixClient
from tests.kit.operations import add_credentials, admin
from tests.kit.program import ordinal
from tests.kit.revocation import create_list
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

    `operator.pem` is signed by a separate CA, `operators.pem`. Each CA file has an expired list, which revokes
    `stolen.pem` or `lost.pem`.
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
    for issuer, file, name in ((authority, "authority.pem", "stolen.pem"), (operators, "operators.pem", "lost.pem")):
        revoked = issuer.issue_cert("thief@example.org")
        revoked.private_key_and_cert_chain_pem.write_to_path(directory / name)
        (directory / file).write_bytes(issuer.cert_pem.bytes() + create_list(issuer, revoked.cert_chain_pems[0]))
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
@pytest.mark.parametrize("certificate", [(), ("--certificate", "stranger.pem"), ("--certificate", "stolen.pem")])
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
    for refused in ("member.pem", "lost.pem"):
        with pytest.raises((ssl.SSLError, urllib.error.URLError, ConnectionError)):
            console(venue, files, refused)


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

    problem = f"its TLS certificate expires at {EXPIRY:%Y-%m-%d %H:%M} UTC; renew it"
    processes = venue.find_all("sequencer", "gateway", "ledger", "monitor")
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
    except ssl.SSLError, ConnectionError:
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


def request_over_tls(port: int, path: str) -> tuple[int, str]:
    """Request a path whatever the venue's certificate is, and return the status and the body."""
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    try:
        with urllib.request.urlopen(f"https://127.0.0.1:{port}{path}", timeout=DEADLINE_S, context=context) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.status, error.read().decode()


def read_causes(venue: RunningVenue) -> tuple[int, list[str]]:
    status, body = request_over_tls(venue.http_port, "/health/ready")
    return status, [cause["code"] for cause in json.loads(body)["causes"]]


def write_pair(directory: Path, authority: trustme.CA, **validity: datetime) -> str:
    """Replace the venue's files, and return the new certificate."""
    issued = authority.issue_cert("127.0.0.1", **validity)
    issued.private_key_and_cert_chain_pem.write_to_path(directory / "venue.pem")
    return issued.cert_chain_pems[0].bytes().decode()


def read_until(connection: socket.socket, expected: bytes) -> None:
    received = b""
    while expected not in received:
        data = connection.recv(4_096)
        assert data, received
        received += data


ONLY_SERVER = '\n[tls]\ncertificate = "venue.pem"\nkey = "venue.pem"\n'


@pytest.mark.long
def test_every_port_follows_a_renewal_without_a_logout(tmp_path: Path) -> None:
    authority, trusting = trustme.CA(), ssl.create_default_context()
    authority.configure_trust(trusting)
    write_pair(tmp_path, authority, not_after=datetime.now(UTC) - timedelta(days=1))
    config = write_demo(tmp_path, append=ONLY_SERVER, clearing=True, market_data=True, layout="single")
    with running_venue(tmp_path / "data", config) as venue, socket.socket() as plain:
        ports = [venue.order_entry_port, venue.drop_copy_port, venue.market_data_port, venue.http_port]
        ports.append(int(venue.ledger_url.rpartition(":")[2]))

        def list_served() -> set[str]:
            return {ssl.get_server_certificate(("127.0.0.1", port)) for port in ports}

        wait_for(lambda: read_causes(venue), (503, ["CERTIFICATE_INVALID"]))
        first = write_pair(tmp_path, authority)
        wait_for(lambda: read_causes(venue), (200, []))
        plain.settimeout(DEADLINE_S)
        plain.connect(("127.0.0.1", venue.order_entry_port))
        with trusting.wrap_socket(plain, server_hostname="127.0.0.1") as connection:
            member = FixClient(connection, "ACME-1", 1)
            connection.sendall(member.frame("A", "98=0|108=300|141=Y|554=demo|"))
            read_until(connection, b"\x0135=A\x01")
            (tmp_path / "venue.pem").write_text(first[:200])
            wait_for(lambda: read_causes(venue), (200, ["CERTIFICATE_NOT_LOADED"]))
            assert list_served() == {first}
            second = write_pair(tmp_path, authority)
            wait_for(list_served, {second})
            connection.sendall(member.order_frame("A1", "buy 1 ALFA 9.90"))
            read_until(connection, b"\x01150=0\x01")


@pytest.mark.long
def test_after_a_renewal_a_gateway_reaches_the_sequencer_again_and_only_a_crash_counts(tmp_path: Path) -> None:
    write_pair(tmp_path, trustme.CA())
    config = write_demo(tmp_path, *STREAMS, append=ONLY_SERVER)
    add_credentials(tmp_path, f'\n[secrets]\nsequencer = "{"s" * 32}"\n')
    with running_venue(tmp_path / "data", config) as venue:
        write_pair(tmp_path, trustme.CA())
        venue.wait_for_events("certificate renewed", count=3)  # in the sequencer, the gateway and the monitor
        for starts, (number, crashes) in enumerate([(signal.SIGTERM, 0), (signal.SIGKILL, 1)], 2):
            os.kill(venue.pids()["gateway-1"], number)
            venue.wait_for_events("process ready", count=starts, child="gateway-1")
            assert asyncio.run(fetch_status(venue.data / "run" / "gateway-1.sock")).crashes == crashes
        wait_for(lambda: read_causes(venue), (200, []))
        status = venue.report("status")
        assert (status["venue_id"], status["releases"]["gateway-1"]) == (None, LATEST_RULES.release)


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
