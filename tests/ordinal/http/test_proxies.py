"""The client and the path of a request that has come through a reverse proxy."""

import pytest

from ordinal.http.proxies import Proxies
from ordinal.http.tokens import read_handshake_secret

PROXIES = Proxies(["127.0.0.1/32", "10.0.0.0/24", "fd00::/64"], "https://school.test/class")


@pytest.mark.parametrize(
    ("peer", "lines", "client"),
    [
        ("127.0.0.1", ["192.0.2.1"], "192.0.2.1"),
        ("127.0.0.1", ["203.0.113.9, 127.0.0.1,192.0.2.1"], "192.0.2.1"),
        ("127.0.0.1", ["203.0.113.9", "192.0.2.1"], "192.0.2.1"),
        ("127.0.0.1", ["203.0.113.9, 192.0.2.1, 10.0.0.7", "fd00::1"], "192.0.2.1"),
        ("::ffff:127.0.0.1", ["192.0.2.1:50000"], "192.0.2.1"),
        ("127.0.0.1", ["::ffff:192.0.2.1"], "192.0.2.1"),
        ("127.0.0.1", ["[2001:DB8:0::1]:443"], "2001:db8::1"),
        ("127.0.0.1", ["fe80::1%chosen text"], "fe80::1"),
        ("127.0.0.1", ["10.0.0.7"], "10.0.0.7"),
        ("127.0.0.1", ["203.0.113.9, unknown, 10.0.0.7"], "10.0.0.7"),
        ("127.0.0.1", ["203.0.113.9,"], "127.0.0.1"),
        ("127.0.0.1", ["member ACME"], "127.0.0.1"),
        ("127.0.0.1", [], "127.0.0.1"),
        ("127.0.0.2", ["203.0.113.9"], "127.0.0.2"),
    ],
)
def test_client_is_the_last_address_that_is_no_trusted_proxy(peer: str, lines: list[str], client: str) -> None:
    assert PROXIES.find_client(peer, lines) == client


def test_no_proxy_is_trusted_unless_it_is_named() -> None:
    assert Proxies((), "https://school.test").find_client("127.0.0.1", ["192.0.2.1"]) == "127.0.0.1"


def test_the_public_host_is_a_sign_of_a_proxy_in_any_spelling() -> None:
    hosts = ("school.test", "School.TEST", "school.test:443", "school.test:9080")
    assert [PROXIES.is_forwarded("/", {"Host": host}) for host in hosts] == [True, True, True, False]


def test_unparsed_request_names_its_client_only_in_complete_headers() -> None:
    head = b"POST / HTTP/1.1\r\nx-forwarded-for: 203.0.113.9\r\nX-Forwarded-For: 192.0.2.1\r\n"
    assert PROXIES.peek_client("127.0.0.1", head) == "127.0.0.1"
    assert PROXIES.peek_client("127.0.0.1", head + b"\r\n\r\nX-Forwarded-For: 203.0.113.9\r\n\r\n") == "192.0.2.1"


def test_only_whole_segments_are_removed_from_a_path() -> None:
    paths = ("/class/play", "/class/", "/play", "/classic/play", "/class")
    assert list(map(PROXIES.remove_prefix, paths)) == ["/play", "/", "/play", "/classic/play", "/class"]


def test_a_handshake_has_its_token_in_a_header_or_a_subprotocol() -> None:
    offers = ("ordinal, bearer.YSBiPz8-", "bearer.YQ", "ordinal, bearer.é", "ordinal, bearer.A", "chat")
    assert [read_handshake_secret({"Sec-WebSocket-Protocol": it}) for it in offers] == ["a b??>", "a", "", "", ""]
    assert read_handshake_secret({"Authorization": "Bearer acme"}) == "acme"
