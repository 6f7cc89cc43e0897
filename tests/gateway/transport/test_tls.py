"""A failed TLS handshake is reported as a rejected logon, and a peer cannot make TLS itself costly."""

import asyncio
import contextlib
import shutil
import socket
import ssl
from pathlib import Path

import pytest
import trustme

from exchange.streams.tls import TlsEntry, client_context, server_context
from tests.kit.fix_client import LOGON, framed, utc_now
from tests.kit.in_process_venue import Venue, enable_mutual_tls
from tests.kit.waiting import until


def test_minimum_version_is_tls_1_2(tmp_path: Path) -> None:
    certificate = tmp_path / "venue.pem"
    trustme.CA().issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(certificate)
    context = server_context(TlsEntry(str(certificate), str(certificate)))
    assert context.minimum_version == ssl.TLSVersion.TLSv1_2


async def test_failed_handshake_is_recorded_as_a_rejected_logon(running: Venue) -> None:
    path = await enable_mutual_tls(running)
    rejected = running.fix_port().rejected_logons.recent
    with contextlib.suppress(OSError):  # with TLS 1.3 the client learns it when it reads
        reader, writer = await asyncio.open_connection("127.0.0.1", running.port, ssl=client_context(path, None))
        writer.close()
        assert await reader.read() == b""
    await until(lambda: len(rejected) == 1)
    with socket.create_connection(("127.0.0.1", running.port)) as plain:
        plain.sendall(b"8=FIX.4.4\x019=5\x0135=A\x0110=000\x01")
        await until(lambda: len(rejected) == 2)
    assert [logon.reason for logon in rejected] == [
        "TLS_FAILED: the TLS handshake failed (PEER_DID_NOT_RETURN_A_CERTIFICATE)",
        "TLS_FAILED: the TLS handshake failed (WRONG_VERSION_NUMBER)",
    ]


async def test_records_before_the_logon_are_decrypted_in_small_slices(running: Venue) -> None:
    tls = client_context(await enable_mutual_tls(running), running.directory / "venue.pem")
    _, flood = await asyncio.open_connection("127.0.0.1", running.port, ssl=tls)
    (served,) = running.fix_port().acceptor.connections
    sizes: list[int] = []
    served.data_received = lambda data: sizes.append(len(data))  # type: ignore[method-assign]
    for _ in range(5_000):
        flood.write(b"8")
    await until(lambda: sum(sizes) == 5_000)
    assert max(sizes) < 200  # a record has 23 bytes, and a turn 4,096
    flood.transport.abort()


async def test_session_whose_records_carry_little_data_is_decrypted_in_small_slices_again(running: Venue) -> None:
    tls = client_context(await enable_mutual_tls(running), running.directory / "venue.pem")
    reader, member = await asyncio.open_connection("127.0.0.1", running.port, ssl=tls)
    member.write(framed(f"35=A|49=ACME-1|56=ORDINAL|34=1|52={utc_now()}|{LOGON}"))
    await reader.readuntil(b"\x0135=A\x01")
    sizes: list[int] = []
    running.connection().data_received = lambda data: sizes.append(len(data))  # type: ignore[method-assign]

    async def find_largest_slice(record_bytes: int, count: int) -> int:
        sizes.clear()
        for _ in range(count):
            member.write(b"8" * record_bytes)
        await until(lambda: sum(sizes) == record_bytes * count)
        return max(sizes)

    for record_bytes, count in ((16_384, 20), (60, 5_000), (60, 5_000)):
        assert await find_largest_slice(record_bytes, count) > 4_096
    await find_largest_slice(1, 5_000)
    assert await find_largest_slice(1, 5_000) < 200
    member.transport.abort()


@pytest.mark.skipif(shutil.which("openssl") is None, reason="needs the openssl command")
async def test_peer_that_asks_for_a_renegotiation_is_disconnected(running: Venue) -> None:
    await enable_mutual_tls(running)
    rejected = running.fix_port().rejected_logons.recent
    peer = await asyncio.create_subprocess_exec(
        *("openssl", "s_client", "-tls1_2", "-connect", f"127.0.0.1:{running.port}"),
        *("-cert", running.directory / "venue.pem"),
        stdin=asyncio.subprocess.PIPE,
    )
    peer.stdin.write(b"R\n")  # its command for a renegotiation
    await peer.wait()
    assert [logon.reason for logon in rejected] == [
        "TLS_FAILED: the TLS handshake failed (RENEGOTIATION_NOT_SUPPORTED)"
    ]
