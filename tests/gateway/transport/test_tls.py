"""A failed TLS handshake is reported to the operator as a rejected logon."""

import asyncio
import contextlib
import socket
import ssl
from pathlib import Path

import trustme

from exchange.streams.tls import TlsEntry, client_context, server_context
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
