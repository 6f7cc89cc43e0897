"""The rules by which Ordinal verifies the certificate of a TLS peer."""

import ssl
from pathlib import Path


def create_trusting_context(
    authorities: str | Path | None, purpose: ssl.Purpose = ssl.Purpose.SERVER_AUTH
) -> ssl.SSLContext:
    """Return `ssl.create_default_context` for the CAs in the PEM file `authorities`, without strict verification.

    Strict verification enforces the formal rules of RFC 5280, such as that a CA states its key usage. A private CA
    from a plain `openssl req -x509` does not, and venues that began on Python 3.11 or 3.12 depend on such CAs.
    Signatures, validity periods, host names and a CA's right to sign are verified either way.

    Raises OSError, including ssl.SSLError, if the file is unreadable or invalid.
    """
    context = ssl.create_default_context(purpose, cafile=authorities)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
