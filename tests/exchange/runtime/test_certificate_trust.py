"""A private CA from a plain `openssl req -x509` is trusted, although it states no key usage."""

import ssl
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from exchange.streams.tls import TlsEntry, client_context, server_context
from ordinal.dropcopy.config import Tls


def create_authority_without_key_usage() -> trustme.CA:
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name.from_rfc4514_string("CN=Trial authority")
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), serial_number=1)
        .not_valid_before(datetime(2000, 1, 1, tzinfo=UTC))
        .not_valid_after(datetime(3000, 1, 1, tzinfo=UTC))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    pem = serialization.Encoding.PEM
    key_text = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return trustme.CA.from_pem(certificate.public_bytes(pem), key_text)


@pytest.fixture
def files(tmp_path: Path) -> Path:
    """Write `authority.pem`, the certificates `venue.pem` and `member.pem` that it has signed, and `stranger.pem`."""
    authority = create_authority_without_key_usage()
    authority.cert_pem.write_to_path(tmp_path / "authority.pem")
    for name, issuer in ("venue", authority), ("member", authority), ("stranger", trustme.CA()):
        issuer.issue_cert(name).private_key_and_cert_chain_pem.write_to_path(tmp_path / f"{name}.pem")
    return tmp_path


def shake_hands(files: Path, client: ssl.SSLContext) -> str | None:
    """Connect a client to a venue that requires a certificate, in memory. Return the version of TLS."""
    venue = str(files / "venue.pem")
    server = server_context(TlsEntry(venue, venue, str(files / "authority.pem")))
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client_end = client.wrap_bio(to_client, to_server, server_hostname="venue")
    server_end = server.wrap_bio(to_server, to_client, server_side=True)
    for end in (client_end, server_end) * 3:
        with suppress(ssl.SSLWantReadError):
            end.do_handshake()
    return server_end.version()


def test_venue_and_client_tool_trust_each_other(files: Path) -> None:
    assert shake_hands(files, client_context(files / "authority.pem", files / "member.pem")) == "TLSv1.3"


def test_venue_and_drop_copy_recorder_trust_each_other(files: Path) -> None:
    table = Tls.model_construct(authorities=files / "authority.pem", certificate=files / "member.pem")
    assert shake_hands(files, table.create_context()) == "TLSv1.3"


def test_certificate_of_another_authority_is_refused(files: Path) -> None:
    with pytest.raises(ssl.SSLCertVerificationError, match="unable to get local issuer certificate"):
        shake_hands(files, client_context(files / "authority.pem", files / "stranger.pem"))


def test_intermediate_authority_is_not_trusted_without_its_root(files: Path) -> None:
    intermediate = trustme.CA().create_child_ca()
    intermediate.cert_pem.write_to_path(files / "intermediate.pem")
    intermediate.issue_cert("venue").private_key_and_cert_chain_pem.write_to_path(files / "venue.pem")
    with pytest.raises(ssl.SSLCertVerificationError, match="unable to get issuer certificate"):
        shake_hands(files, client_context(files / "intermediate.pem", files / "member.pem"))
