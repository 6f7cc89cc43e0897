"""The checks of Host and Origin. The tests of each server show that its port has them."""

from pathlib import Path

import pytest
import trustme

from exchange.streams.tls import TlsEntry
from ordinal.api.errors import ApiError
from ordinal.http.sites import Site, check_fetch_site, check_site, list_hosts

SITE = Site(list_hosts(["0.0.0.0", "Venue.example.com"]))


def decide(headers: dict[str, str], site: Site = SITE) -> str:
    headers = {"Host": "127.0.0.1:9080"} | headers
    try:
        check_site(site, headers)
        check_fetch_site(headers)
    except ApiError as error:
        return error.code
    return "served"


@pytest.mark.parametrize("host", ["localhost", "LocalHost:80", "10.1.2.3:9080", "[::1]:9080", "venue.example.com:443"])
def test_addresses_and_listed_names_are_served(host: str) -> None:
    assert decide({"Host": host}) == "served"


@pytest.mark.parametrize(
    "host", ["", "evil.test", "127.0.0.1.evil.test", "localhost.evil.test:9080", "evil.test@127.0.0.1", "[::1", "[abc]"]
)
def test_other_names_are_refused(host: str) -> None:
    assert decide({"Host": host}) == "forbidden_host"


def test_names_of_the_certificate_are_served(tmp_path: Path) -> None:
    pem = str(tmp_path / "venue.pem")
    certificate = trustme.CA().create_child_ca().issue_cert("10.0.0.1", "ledger.example.com", "*.venue.test")
    certificate.private_key_and_cert_chain_pem.write_to_path(pem)
    site = Site(list_hosts([], TlsEntry(pem, pem)))
    assert site.hosts == {"ledger.example.com", "*.venue.test"}
    hosts = ("ledger.example.com:9070", "n1.venue.test", "venue.test", "a.n1.venue.test", "example.com")
    assert [decide({"Host": host}, site) for host in hosts] == ["served"] * 2 + ["forbidden_host"] * 3


@pytest.mark.parametrize(
    ("origin", "expected"),
    [
        ("http://127.0.0.1:9080", "served"),
        ("https://127.0.0.1:9080", "served"),
        ("http://127.0.0.1:8000", "forbidden_origin"),
        ("http://evil.test", "forbidden_origin"),
        ("null", "forbidden_origin"),
    ],
)
def test_origin_must_equal_host(origin: str, expected: str) -> None:
    assert decide({"Origin": origin}) == expected


@pytest.mark.parametrize("listed", ["https://app.test", "*"])
def test_listed_origin_is_served(listed: str) -> None:
    assert decide({"Origin": "https://app.test", "Sec-Fetch-Site": "cross-site"}, Site((), (listed,))) == "served"


def test_another_site_cannot_embed_a_private_route() -> None:
    decisions = [decide({"Sec-Fetch-Site": site}) for site in ("same-origin", "none", "same-site", "cross-site")]
    assert decisions == ["served", "served", "forbidden_origin", "forbidden_origin"]
