"""A revoked certificate is refused, however old its list is, and no other is."""

import ssl
from datetime import UTC, datetime
from pathlib import Path

import pytest
import trustme

from exchange.runtime.certificate_trust import create_verifying_context
from tests.kit.revocation import create_client, create_list, shake_hands

ROOT, WITHOUT_LIST = trustme.CA(), trustme.CA()
INTERMEDIATE, REVOKED_INTERMEDIATE = ROOT.create_child_ca(), ROOT.create_child_ca()
VENUE, STOLEN, STOLEN_BELOW = ROOT.issue_cert("venue"), ROOT.issue_cert("stolen"), INTERMEDIATE.issue_cert("stolen")
CLIENTS = {
    "not revoked": (ROOT.issue_cert("member"), None),
    "not revoked by its intermediate CA": (INTERMEDIATE.issue_cert("member"), None),
    "of a CA without a list": (WITHOUT_LIST.issue_cert("member"), None),
    "revoked": (STOLEN, "certificate revoked"),
    "revoked by its intermediate CA": (STOLEN_BELOW, "certificate revoked"),
    "of a revoked intermediate CA": (REVOKED_INTERMEDIATE.issue_cert("member"), "certificate revoked"),
    "expired": (ROOT.issue_cert("member", not_after=datetime(2021, 1, 1, tzinfo=UTC)), "certificate has expired"),
}
AUTHORITIES = (
    ROOT.cert_pem.bytes()
    + create_list(
        ROOT, STOLEN.cert_chain_pems[0], REVOKED_INTERMEDIATE.cert_pem, ROOT.cert_pem
    )  # a root's number revokes nothing
    + WITHOUT_LIST.cert_pem.bytes()
    + create_list(INTERMEDIATE, STOLEN_BELOW.cert_chain_pems[0], has_key_id=True)
    + create_list(REVOKED_INTERMEDIATE)
)


def create_context(directory: Path, pem: bytes, purpose: ssl.Purpose, own: trustme.LeafCert = VENUE) -> ssl.SSLContext:
    (directory / "authorities.pem").write_bytes(pem)
    context = create_verifying_context(directory / "authorities.pem", purpose)
    context.check_hostname, context.verify_mode = False, ssl.CERT_REQUIRED
    own.configure_cert(context)
    return context


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
@pytest.mark.parametrize("name", CLIENTS)
def test_server_refuses_only_revoked_clients_also_when_they_resume(
    tmp_path: Path, name: str, version: ssl.TLSVersion
) -> None:
    certificate, problem = CLIENTS[name]
    server, client = create_context(tmp_path, AUTHORITIES, ssl.Purpose.CLIENT_AUTH), create_client(ROOT, certificate)
    client.maximum_version = version
    if problem is None:
        assert shake_hands(client, server, shake_hands(client, server).session).session_reused
        return
    session = None
    for _ in range(2):
        with pytest.raises(ssl.SSLCertVerificationError) as refused:
            shake_hands(client, server, session)
        assert refused.value.verify_message == problem
        session = refused.value.session


def test_client_refuses_a_revoked_server(tmp_path: Path) -> None:
    client = create_context(tmp_path, AUTHORITIES, ssl.Purpose.SERVER_AUTH)
    shake_hands(client, create_context(tmp_path, AUTHORITIES, ssl.Purpose.CLIENT_AUTH))
    with pytest.raises(ssl.SSLCertVerificationError, match="certificate revoked"):
        shake_hands(client, create_context(tmp_path, AUTHORITIES, ssl.Purpose.CLIENT_AUTH, STOLEN))


@pytest.mark.parametrize("name", ["first", "second"])
def test_list_of_another_authority_revokes_nothing_even_with_the_same_name(tmp_path: Path, name: str) -> None:
    own, other = (trustme.CA(organization_unit_name=it) for it in ("first", name))
    member = own.issue_cert("member")
    pem = own.cert_pem.bytes() + create_list(other, member.cert_chain_pems[0], has_key_id=name == "first")
    shake_hands(create_client(ROOT, member), create_context(tmp_path, pem, ssl.Purpose.CLIENT_AUTH))
