"""A failed TLS handshake is reported as a rejected logon, and a peer cannot make TLS itself costly."""

import asyncio
import contextlib
import hmac
import socket
import ssl
from pathlib import Path

import pytest
import trustme
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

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

    await find_largest_slice(16_384, 20)  # the largest records, which arrive in parts
    assert await find_largest_slice(60, 5_000) > 4_096  # as short as a Heartbeat
    await find_largest_slice(1, 5_000)
    assert await find_largest_slice(1, 5_000) < 200
    member.transport.abort()


def seal_handshake_record(key_log: Path, server_hello: bytes, content: bytes) -> bytes:
    """Encrypt a client's first record after a handshake of TLS 1.2 with AES-128-GCM (RFC 5246 and RFC 5288)."""
    client_random, master_secret = map(bytes.fromhex, key_log.read_text().split()[-2:])
    seed = chained = b"key expansion" + server_hello[11:43] + client_random
    keys = b""
    for _ in range(2):
        chained = hmac.digest(master_secret, chained, "sha256")
        keys += hmac.digest(master_secret, chained + seed, "sha256")
    number, kind = (1).to_bytes(8), b"\x16\x03\x03"
    sealed = number + AESGCM(keys[:16]).encrypt(keys[32:36] + number, content, number + kind + len(content).to_bytes(2))
    return kind + len(sealed).to_bytes(2) + sealed


@pytest.mark.parametrize("ending", [b"", b"\x01\x00\x00\x01"], ids=["whole", "followed by part of another"])
async def test_peer_that_asks_for_a_renegotiation_is_disconnected(running: Venue, ending: bytes) -> None:
    context = client_context(await enable_mutual_tls(running), running.directory / "venue.pem")
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers("ECDHE-ECDSA-AES128-GCM-SHA256")
    context.keylog_filename = key_log = running.directory / "keys"
    incoming, outgoing, received = ssl.MemoryBIO(), ssl.MemoryBIO(), b""
    tls = context.wrap_bio(incoming, outgoing, server_hostname="127.0.0.1")
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    while True:
        with contextlib.suppress(ssl.SSLWantReadError):
            tls.do_handshake()
            break
        writer.write(outgoing.read())
        incoming.write(data := await reader.read(65_536))
        assert data
        received += data

    empty_client_hello = b"\x01\x00\x00\x00"
    writer.write(seal_handshake_record(key_log, received, empty_client_hello + ending))
    await until(lambda: not running.fix_port().acceptor.connections)
    writer.close()
    assert [logon.reason for logon in running.fix_port().rejected_logons.recent] == [
        "TLS_FAILED: the TLS handshake failed (RENEGOTIATION_NOT_SUPPORTED)"
    ]
