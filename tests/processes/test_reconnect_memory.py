"""No long-lived process grows over reconnects: FIX ports, HTTP, stream ports and Unix sockets, with and without TLS."""

import socket
import ssl
import struct
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from urllib.request import Request, urlopen

import pytest
import trustme

from exchange.runtime.operating_system import unix_address
from exchange.streams.tls import client_context
from tests.kit import waiting
from tests.kit.configs import write_demo
from tests.kit.fix_client import framed, utc_now
from tests.kit.operations import DEMO_TOKEN, add_credentials
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S
from tests.processes.memory_samples import count_growth, install_probe, measure

pytestmark = pytest.mark.usefixtures("real_starts")

ROUNDS = 30
MAX_GROWTH, MAX_SAMPLES = 10 * ROUNDS, 20
ORDER_ENTRY, DROP_COPY, STREAMS, HTTP = 1, 2, 3, 80
OTHER_ROLES = """
[process.committer-2]
runs = ["committer"]
directory = "other-disk"

[process.auditor-1]
runs = ["auditor:sym-1"]

[limits]
failed_logons = 2
"""


def write_venue(directory: Path, has_tls: bool) -> Path:
    """Write a config with every kind of process, its certificates and the memory probe."""
    authority = trustme.CA()
    authority.cert_pem.write_to_path(directory / "authority.pem")
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(directory / "venue.pem")
    install_probe(directory)
    config = write_demo(
        directory,
        ('runs = ["sequencer"]', f'runs = ["sequencer"]\nstreams_port = {9000 + STREAMS}'),
        ('runs = ["gateway"]', 'runs = ["gateway"]\nsequencer_transport = "tcp"'),
        append=OTHER_ROLES + ('[tls]\ncertificate = "venue.pem"\nkey = "venue.pem"\n' if has_tls else ""),
    )
    add_credentials(directory, f'\n[secrets]\nsequencer = "{"s" * 32}"\n{DEMO_TOKEN}')
    return config


wait_until = partial(waiting.wait_until, interval_s=0.005)


def send(port: int, tls: ssl.SSLContext | None, request: bytes, waits: bool = True, source: str = "") -> bytes:
    """Connect, send, optionally read the start of the reply, and reset the connection."""
    target = "127.0.0.1", port
    with suppress(ConnectionError, ssl.SSLError), socket.create_connection(target, DEADLINE_S, (source, 0)) as plain:
        plain.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with plain if tls is None else tls.wrap_socket(plain, server_hostname="127.0.0.1") as connection:
            connection.sendall(request)
            return connection.recv(65_536) if waits else b""
    return b""


def logon(session: str, options: str) -> bytes:
    return framed(f"35=A|49={session}|56=ORDINAL|34=1|52={utc_now()}|98=0|108=30|141=Y|{options}")


def log_on(port: int, tls: ssl.SSLContext | None, session: str) -> None:
    wait_until(lambda: b"\x0135=A\x01" in send(port, tls, logon(session, "554=demo|8013=Y|")))


def reconnect(venue: RunningVenue, tls: ssl.SSLContext | None) -> None:
    """Connect to every socket of the venue, in ways that succeed, fail and are abandoned."""
    base, unique = venue.port_base, time.monotonic_ns()
    for port, session in ((base + ORDER_ENTRY, "ACME-1"), (base + DROP_COPY, "ACME-DC")):
        log_on(port, tls, session)
        for options in ("553=other|554=demo|", "554=demo|8013=S|"):
            send(port, tls, logon(session, options))
        for options in ("554=wrong|", "554=|"):  # from the same address, they would delay every other Logon
            send(port, tls, logon(session, options), source="127.0.0.2")
        send(port, tls, logon(f"UNKNOWN-{unique}", ""))
        send(port, tls, logon(session, "554=demo|"), waits=False)
    for path in (b"/", b"/metrics", b"/health/ready", b"/missing"):
        assert send(base + HTTP, tls, b"GET %b HTTP/1.1\r\nHost: localhost\r\n\r\n" % path).startswith(b"HTTP/1.1 ")
    for offset in (ORDER_ENTRY, DROP_COPY, STREAMS, HTTP):
        send(base + offset, None, b"", waits=False)
        send(base + offset, None, b"8=FIX.4.4\x019=x\x01\r\n\r\n" * 20)
    send(base + STREAMS, tls, b"not a hello")
    for path in (venue.data / "run").glob("*.sock"):
        with suppress(ConnectionError), unix_address(path) as address, socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(DEADLINE_S)
            connection.connect(address)
            connection.sendall(b"not a hello")
            connection.recv(1)


def wait_for_monitor(venue: RunningVenue, tls: ssl.SSLContext | None) -> None:
    """Wait until the monitor holds the gateway's current list of rejected Logons, which belongs in the baseline."""
    send(venue.port_base + ORDER_ENTRY, tls, logon("END-OF-WARM-UP", ""))

    def read_console() -> bytes:
        url = f"{'https' if tls else 'http'}://127.0.0.1:{venue.port_base + HTTP}/api/v1/operator/sessions"
        with urlopen(Request(url, headers={"Authorization": "Bearer demo"}), context=tls) as response:
            return response.read()

    wait_until(lambda: b"END-OF-WARM-UP" in read_console())


@pytest.mark.soak
@pytest.mark.parametrize("has_tls", [True, False], ids=["tls", "plain"])
def test_no_process_grows_over_reconnects(tmp_path: Path, has_tls: bool) -> None:
    with running_venue(tmp_path / "data", write_venue(tmp_path, has_tls), tmp_path) as venue:
        tls = client_context(tmp_path / "authority.pem", tmp_path / "venue.pem") if has_tls else None
        started = measure(venue)  # a start leaves a few reference cycles
        venue.kill("sequencer")  # every stream client reconnects
        for _ in range(17):  # fills caches and the list of recent failed Logons
            reconnect(venue, tls)
        wait_for_monitor(venue, tls)
        before = measure(venue)
        for _ in range(ROUNDS):
            reconnect(venue, tls)
        # The minimum of several samples excludes work in progress, such as a poll by the monitor.
        samples = [measure(venue) for _ in range(3)]
        while len(samples) < MAX_SAMPLES and any(count_growth(name, before, samples) >= MAX_GROWTH for name in before):
            time.sleep(0.13)  # so that the samples fall at different points of the monitor's polling interval
            samples.append(measure(venue))
    for name, usage in before.items():
        assert samples[-1][name]["leaked"] == started[name]["leaked"], name
        assert count_growth(name, before, samples) < MAX_GROWTH, name
        assert min(sample[name]["descriptors"] for sample in samples) - usage["descriptors"] < ROUNDS // 2, name
