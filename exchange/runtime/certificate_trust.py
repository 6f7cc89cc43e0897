"""The rules by which Ordinal verifies the certificate of a TLS peer."""

import ssl
from pathlib import Path

from exchange.runtime.revocation_lists import enforce_lists


def create_verifying_context(
    authorities: str | Path | None, purpose: ssl.Purpose = ssl.Purpose.SERVER_AUTH
) -> ssl.SSLContext:
    """Return a context that trusts the CAs in the PEM file `authorities`. With None, a client trusts the system's CAs.

    Unlike `ssl.create_default_context`, it does not enforce the formal rules of RFC 5280, such as that a CA states its
    key usage. A private CA from a plain `openssl req -x509` does not, and venues that began on Python 3.11 or 3.12
    depend on such CAs. Signatures, validity periods, host names and a CA's right to sign are still verified.

    A chain must end at a root CA, so an intermediate CA in the file is not trusted by itself. It must have no
    certificate that a revocation list in the file revokes, however old that list is.

    Raises OSError, including ssl.SSLError, if the file is unreadable or invalid.
    """
    context = ssl.create_default_context(purpose, cafile=authorities)
    context.verify_flags &= ~(ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN)
    if authorities:
        enforce_lists(context, Path(authorities).read_bytes())
    return context
