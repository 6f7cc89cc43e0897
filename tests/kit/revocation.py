"""Certificate revocation lists, and TLS handshakes in memory."""

import ssl
from contextlib import suppress
from datetime import UTC, datetime

import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

_ISSUED, _EXPIRED = datetime(2020, 1, 1, tzinfo=UTC), datetime(2020, 2, 1, tzinfo=UTC)


def create_list(authority: trustme.CA, *revoked: trustme.Blob, has_key_id: bool = False) -> bytes:
    """Return a list in PEM that has long expired."""
    key = serialization.load_pem_private_key(authority.private_key_pem.bytes(), None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    issuer = x509.load_pem_x509_certificate(authority.cert_pem.bytes()).subject
    builder = x509.CertificateRevocationListBuilder(issuer, _ISSUED, _EXPIRED)
    for certificate in revoked:
        serial = x509.load_pem_x509_certificate(certificate.bytes()).serial_number
        builder = builder.add_revoked_certificate(x509.RevokedCertificateBuilder(serial, _ISSUED).build())
    if has_key_id:
        builder = builder.add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key()), False)
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def create_client(authority: trustme.CA, certificate: trustme.LeafCert) -> ssl.SSLContext:
    """Return the context of a client that trusts `authority` and presents `certificate`."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    authority.configure_trust(context)
    certificate.configure_cert(context)
    return context


def shake_hands(client: ssl.SSLContext, server: ssl.SSLContext, session: ssl.SSLSession | None = None) -> ssl.SSLObject:
    """Return the client's end, or raise the error of either end. The error's `session` is the client's, to resume."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    own = client.wrap_bio(to_client, to_server, session=session)
    other = server.wrap_bio(to_server, to_client, server_side=True)
    try:
        for end in (own, other) * 3:
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLError as error:
        _read_tickets(own)
        vars(error)["session"] = own.session
        raise
    _read_tickets(own)
    return own


def _read_tickets(client: ssl.SSLObject) -> None:
    with suppress(ssl.SSLError):
        client.read()
