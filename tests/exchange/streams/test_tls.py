"""The venue's processes authenticate each other by its exact certificate, regardless of the CA."""

import asyncio
import ssl
from datetime import UTC, datetime
from pathlib import Path

import pytest
import trustme

from exchange.streams.tls import TlsEntry, check_streams_certificate, read_validity, streams_context


def certificate(authority: trustme.CA, file: Path) -> TlsEntry:
    """Issue a certificate and write it to `file`, followed by the CA's certificate."""
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(file)
    authority.cert_pem.write_to_path(file, append=True)
    return TlsEntry(str(file), str(file))


async def reach(ours: TlsEntry, theirs: TlsEntry) -> None:
    """Connect with the certificate `ours` to a server that presents `theirs`."""
    server_side = streams_context(theirs, server_side=True)
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0, ssl=server_side) as server:
        address = server.sockets[0].getsockname()
        reader, writer = await asyncio.open_connection(*address, ssl=streams_context(ours, server_side=False))
        writer.close()
        assert await reader.read() == b""


@pytest.mark.parametrize(
    ("end", "now", "problem"),
    [
        ("2031-01-01", "2029-12-31", "is not valid before 2030-01-01 00:00 UTC; check the system clock"),
        ("2031-01-01", "2030-12-17", ""),
        ("2031-01-01", "2030-12-19", "expires at 2031-01-01 00:00 UTC; renew it"),
        ("2060-01-01", "2060-01-02", "expired at 2060-01-01 00:00 UTC; renew it"),
        ("2030-01-02", "2030-01-01 21:00", ""),
        ("2030-01-02", "2030-01-01 22:00", "expires at 2030-01-02 00:00 UTC; renew it"),
    ],
)
def test_certificate_is_reported_near_and_outside_its_validity(
    tmp_path: Path, end: str, now: str, problem: str
) -> None:
    start, expiry, today = (datetime.fromisoformat(it).replace(tzinfo=UTC) for it in ("2030-01-01", end, now))
    file = tmp_path / "venue.pem"
    issued = trustme.CA().issue_cert("127.0.0.1", not_before=start, not_after=expiry)
    issued.private_key_and_cert_chain_pem.write_to_path(file)
    explanation = read_validity(TlsEntry(str(file), str(file))).explain(today)
    assert explanation.removeprefix("its TLS certificate ") == problem


def test_sequencer_with_a_different_certificate_is_rejected(tmp_path: Path) -> None:
    authority = trustme.CA()
    ours, theirs = certificate(authority, tmp_path / "ours.pem"), certificate(authority, tmp_path / "theirs.pem")
    check_streams_certificate(ours)
    asyncio.run(reach(ours, ours))
    with pytest.raises(ssl.SSLCertVerificationError):
        asyncio.run(reach(ours, theirs))
