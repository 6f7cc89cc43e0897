"""Enforces the certificate revocation lists (CRLs) in a file of CAs.

OpenSSL's own check cannot serve. It rejects every certificate of a CA that has no list or an expired one, and its flag
that ignores the list's dates also accepts expired certificates. So the verified chain is checked after the handshake.
The lists' signatures are not verified, because their file is trusted anyway.
"""

import base64
import hashlib
import re
import ssl

from exchange.runtime.der import EXTENSIONS_TAG, VERSION_TAG, read_extension, read_signed_fields, split_der

_PEM_LIST = re.compile(rb"^-----BEGIN X509 CRL-----(.*?)-----END X509 CRL-----", re.MULTILINE | re.DOTALL)
_SEQUENCE_TAG, _LIST_EXTENSIONS_TAG, _KEY_ID_TAG = 0x30, 0xA0, 0x80
_AUTHORITY_KEY_ID = b"\x55\x1d\x23"
"""The object identifier 2.5.29.35."""
_CERT_REVOKED = 23
"""OpenSSL's X509_V_ERR_CERT_REVOKED."""

_Name = tuple[bytes, ...]
_Revoked = dict[tuple[_Name, bytes], set[bytes | None]]
"""By issuer and serial number, the key ID of each CA that has revoked it. None stands for a list without a key ID."""


def enforce_lists(context: ssl.SSLContext, pem: bytes) -> None:
    """Make a handshake fail if a list in `pem` revokes a certificate of the peer's chain. Raises ssl.SSLError.

    This applies to `wrap_bio`, which event loops use, and not to `wrap_socket`.
    """
    try:
        revoked = _read_lists(pem)
    except (ValueError, IndexError) as error:
        raise ssl.SSLError(ssl.SSL_ERROR_SSL, "a certificate revocation list is malformed") from error
    accepted: set[bytes] = set()

    class CheckedHandshake(ssl.SSLObject):
        def do_handshake(self) -> None:
            super().do_handshake()
            if (certificate := self.getpeercert(binary_form=True)) is None:
                return
            # A resumed session has no chain, and even a refused client has been sent a ticket with which to resume.
            digest = hashlib.sha256(certificate).digest()
            if self.session_reused and digest in accepted:
                return
            if self.session_reused or any(
                _is_revoked(it, revoked, it != certificate) for it in self.get_verified_chain()
            ):
                raise _create_error()
            accepted.add(digest)

    if revoked:
        context.sslobject_class = CheckedHandshake


def _read_lists(pem: bytes) -> _Revoked:
    revoked: _Revoked = {}
    for text in _PEM_LIST.findall(pem):
        fields = read_signed_fields(base64.b64decode(text))
        _algorithm, issuer, *entries = (content for tag, content in fields if tag == _SEQUENCE_TAG)
        name, key_id = _read_name(issuer), _read_key_id(dict(fields).get(_LIST_EXTENSIONS_TAG))
        for _, entry in split_der(b"".join(entries)):
            (_, serial), *_ = split_der(entry)
            revoked.setdefault((name, serial), set()).add(key_id)
    return revoked


def _is_revoked(certificate: bytes, revoked: _Revoked, is_authority: bool) -> bool:
    try:
        fields = read_signed_fields(certificate)
        serial, _algorithm, issuer, _validity, subject, *_ = (it for tag, it in fields if tag != VERSION_TAG)
        if is_authority and issuer == subject:
            return False  # a root often has the same serial number as the first certificate that it has issued
        if (key_ids := revoked.get((_read_name(issuer), serial))) is None:
            return False
        # Two CAs can have the same name, and number their certificates alike.
        key_id = _read_key_id(dict(fields).get(EXTENSIONS_TAG))
    except ValueError, IndexError:
        return True  # an odd encoding must not get past a list
    return key_id is None or not key_ids.isdisjoint((key_id, None))


def _read_name(name: bytes) -> _Name:
    """Return a name's types and values. A CA may write a value with another string type or case in its list."""
    attributes = (split_der(attribute) for _, group in split_der(name) for _, attribute in split_der(group))
    return tuple(part for (_, kind), (_, value) in attributes for part in (kind, value.lower()))


def _read_key_id(extensions: bytes | None) -> bytes | None:
    return dict(read_extension(extensions, _AUTHORITY_KEY_ID)).get(_KEY_ID_TAG)


def _create_error() -> ssl.SSLCertVerificationError:
    """Return an error with the attributes of one from OpenSSL, which callers read."""
    error = ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, "certificate verify failed: certificate revoked")
    error.library, error.reason = "SSL", "CERTIFICATE_REVOKED"
    error.verify_code, error.verify_message = _CERT_REVOKED, "certificate revoked"
    return error
