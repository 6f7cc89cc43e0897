"""A renewed certificate is served to new connections, and anything unusable is ignored and reported."""

import ssl
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import trustme
from cryptography.hazmat.primitives import serialization

from exchange.streams.certificate import Certificate
from exchange.streams.tls import TlsEntry
from tests.kit.revocation import create_client, create_list, shake_hands

NOW = datetime.now(UTC)
DAY = timedelta(days=1)
AUTHORITY = trustme.CA()


class Port:
    """A server whose first certificate is for `old.test`."""

    def __init__(self, directory: Path, expiry: datetime = NOW + 99 * DAY) -> None:
        self.chain, self.key = directory / "venue.crt", directory / "venue.key"
        self.issue("old.test", not_after=expiry)
        self.certificate = Certificate(TlsEntry(str(self.chain), str(self.key)))
        self._context = self.certificate.create_context()

    def issue(self, name: str, **validity: datetime) -> None:
        issued = AUTHORITY.issue_cert(name, **validity)
        self.chain.write_bytes(issued.cert_chain_pems[0].bytes() + AUTHORITY.cert_pem.bytes())
        issued.private_key_pem.write_to_path(self.key)

    def look_twice(self, now: datetime = NOW) -> list[str]:
        """Return the codes of the problems after two looks at the files."""
        self.certificate.renew(now)
        self.certificate.renew(now)
        return list(self.certificate.list_problems(now))

    def read_name(self) -> str:
        """Return the name in the certificate that a new connection gets."""
        trusting = ssl.create_default_context()
        trusting.check_hostname = False
        AUTHORITY.configure_trust(trusting)
        to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
        client = trusting.wrap_bio(to_client, to_server)
        for end in (client, self._context.wrap_bio(to_server, to_client, server_side=True)):
            with pytest.raises(ssl.SSLWantReadError):
                end.do_handshake()
        client.do_handshake()
        return client.getpeercert()["subjectAltName"][0][1]


def test_a_renewal_is_loaded_once_its_files_have_stopped_changing(tmp_path: Path) -> None:
    port = Port(tmp_path)
    for name in ("draft.test", "new.test"):
        port.issue(name)
        port.certificate.renew(NOW)
        assert port.read_name() == "old.test"
    port.certificate.renew(NOW)
    assert (port.read_name(), port.certificate.list_problems(NOW)) == ("new.test", {})


def test_a_renewal_ends_the_problem_of_an_expired_certificate(tmp_path: Path) -> None:
    port = Port(tmp_path, expiry=NOW + DAY)
    assert (port.look_twice(), port.look_twice(NOW + 2 * DAY)) == (["CERTIFICATE_EXPIRING"], ["CERTIFICATE_INVALID"])
    port.issue("new.test")
    assert port.look_twice(NOW + 2 * DAY) == []


def encrypt_key(port: Port) -> None:
    key = serialization.load_pem_private_key(port.key.read_bytes(), None)
    encryption = serialization.BestAvailableEncryption(b"secret")
    port.key.write_bytes(key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption))


SPOILERS: dict[str, Callable[[Port], object]] = {
    "empty": lambda port: port.chain.write_bytes(b""),
    "cut in the certificate": lambda port: port.chain.write_bytes(port.chain.read_bytes()[:200]),
    "cut in the chain": lambda port: port.chain.write_bytes(port.chain.read_bytes()[:-200]),
    "cut in the key": lambda port: port.key.write_bytes(port.key.read_bytes()[:100]),
    "key missing": lambda port: port.key.unlink(),
    "key of another": lambda port: AUTHORITY.issue_cert("x.test").private_key_pem.write_to_path(port.key),
    "key of another type": lambda port: AUTHORITY.issue_cert(
        "x.test", key_type=trustme.KeyType.RSA
    ).private_key_pem.write_to_path(port.key),
    "key encrypted": encrypt_key,
    "expired": lambda port: port.issue("new.test", not_after=NOW - DAY),
    "not valid yet": lambda port: port.issue("new.test", not_before=NOW + DAY),
}


@pytest.mark.parametrize("spoiler", SPOILERS)
def test_an_unusable_pair_is_ignored_and_reported_until_it_is_corrected(tmp_path: Path, spoiler: str) -> None:
    port = Port(tmp_path)
    port.issue("new.test")
    SPOILERS[spoiler](port)
    assert (port.look_twice(), port.read_name()) == (["CERTIFICATE_NOT_LOADED"], "old.test")
    port.issue("new.test")
    assert (port.look_twice(), port.read_name()) == ([], "new.test")


def test_a_certificate_that_starts_later_is_loaded_at_that_time(tmp_path: Path) -> None:
    port = Port(tmp_path)
    port.issue("new.test", not_before=NOW + DAY)
    assert (port.look_twice(), port.look_twice(NOW + 2 * DAY)) == (["CERTIFICATE_NOT_LOADED"], [])


def test_a_revocation_list_applies_without_a_restart(tmp_path: Path) -> None:
    port, authorities, member = Port(tmp_path), tmp_path / "members.pem", AUTHORITY.issue_cert("member.test")
    AUTHORITY.cert_pem.write_to_path(authorities)
    port.certificate = Certificate(TlsEntry(str(port.chain), str(port.key), str(authorities)))
    server, client = port.certificate.create_context(), create_client(AUTHORITY, member)
    session = shake_hands(client, server).session
    authorities.write_bytes(AUTHORITY.cert_pem.bytes() + create_list(AUTHORITY, member.cert_chain_pems[0]))
    assert port.look_twice() == []
    with pytest.raises(ssl.SSLCertVerificationError, match="certificate revoked"):
        shake_hands(client, server, session)
