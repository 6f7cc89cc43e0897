"""Host, Origin and token checks of the monitor's port."""

from dataclasses import replace

import pytest

from ordinal.exchange.hosting.process_config import MonitorEntry
from ordinal.exchange.records.trading.entities import Token
from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.http.tokens import check_account, hash_token
from ordinal.web.access import check_site, identify_viewer, may_read_session_metrics

TOKENS = {
    hash_token("demo"): Token(name="demo", role="administrator"),
    hash_token("V"): Token(name="clerk", role="viewer"),
    hash_token("M"): Token(name="acme", role="viewer", accounts=("ACME",)),
}
LOOPBACK = MonitorEntry("127.0.0.1", 9080, {})
PUBLIC = replace(LOOPBACK, host="0.0.0.0", http_hosts=("venue.example.com",))
BOOK, PRIVATE = "/api/v1/book", "/api/v1/operator/sessions"


def decide(entry: MonitorEntry, path: str, headers: dict[str, str], peer: str = "127.0.0.1") -> str:
    try:
        headers = {"Host": "127.0.0.1:9080"} | headers
        check_site(entry, headers)
        if path == PRIVATE:
            check_account(identify_viewer(entry, TOKENS, headers, peer), None)
    except ApiError as error:
        return error.code
    return "served"


@pytest.mark.parametrize("host", ["localhost", "LocalHost:80", "10.1.2.3:9080", "[::1]:9080", "venue.example.com:443"])
def test_addresses_and_listed_names_are_served(host: str) -> None:
    assert decide(PUBLIC, BOOK, {"Host": host}) == "served"


@pytest.mark.parametrize(
    "host", ["", "evil.test", "127.0.0.1.evil.test", "localhost.evil.test:9080", "evil.test@127.0.0.1", "[::1", "[abc]"]
)
def test_other_names_are_refused(host: str) -> None:
    assert decide(PUBLIC, BOOK, {"Host": host}) == "forbidden_host"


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
    assert decide(LOOPBACK, BOOK, {"Origin": origin}) == expected


@pytest.mark.parametrize("listed", ["https://app.test", "*"])
def test_listed_origin_needs_a_token_for_private_data_even_on_loopback(listed: str) -> None:
    entry, page = (
        replace(LOOPBACK, cors_origins=(listed,)),
        {"Origin": "https://app.test", "Sec-Fetch-Site": "cross-site"},
    )
    assert [decide(entry, path, page) for path in (BOOK, PRIVATE)] == ["served", "unauthorized"]
    assert decide(entry, PRIVATE, page | {"Authorization": "Bearer V"}) == "served"
    assert not may_read_session_metrics(entry, TOKENS, page | {"Host": "localhost"}, "127.0.0.1")


def test_another_site_cannot_trigger_an_operator_request() -> None:
    sites = ("same-origin", "none", "same-site", "cross-site")
    decisions = [decide(LOOPBACK, PRIVATE, {"Sec-Fetch-Site": site}) for site in sites]
    assert decisions == ["served", "served", "forbidden_origin", "forbidden_origin"]


@pytest.mark.parametrize(
    ("entry", "headers", "peer"),
    [
        (replace(LOOPBACK, host="0.0.0.0"), {}, "127.0.0.1"),
        (LOOPBACK, {}, "10.0.0.7"),
        (LOOPBACK, {"Host": "10.0.0.1"}, "127.0.0.1"),
        (LOOPBACK, {"X-Forwarded-For": "10.0.0.7"}, "127.0.0.1"),
        (replace(LOOPBACK, http_hosts=("venue.example.com",)), {}, "127.0.0.1"),
    ],
    ids=["listening address", "peer", "host", "proxy header", "published name"],
)
def test_operator_paths_need_a_token_off_loopback(entry: MonitorEntry, headers: dict[str, str], peer: str) -> None:
    assert decide(entry, BOOK, headers, peer) == "served"
    given = ({}, *({"Authorization": f"Bearer {secret}"} for secret in "XMV"))
    decisions = [decide(entry, PRIVATE, headers | token, peer) for token in given]
    assert decisions == ["unauthorized", "unauthorized", "forbidden", "served"]


def test_session_metrics_need_any_valid_token_off_loopback() -> None:
    assert may_read_session_metrics(LOOPBACK, TOKENS, {"Host": "localhost:9080"}, "127.0.0.1")
    assert not may_read_session_metrics(LOOPBACK, TOKENS, {"Host": "evil.test"}, "127.0.0.1")
    assert not may_read_session_metrics(PUBLIC, TOKENS, {"Host": "monitor"}, "10.0.0.7")
    assert may_read_session_metrics(PUBLIC, TOKENS, {"Host": "monitor", "Authorization": "Bearer V"}, "10.0.0.7")
    with pytest.raises(ApiError, match="unknown token"):
        may_read_session_metrics(PUBLIC, TOKENS, {"Host": "monitor", "Authorization": "Bearer X"}, "10.0.0.7")
    with pytest.raises(ApiError, match="only these accounts"):
        may_read_session_metrics(PUBLIC, TOKENS, {"Host": "monitor", "Authorization": "Bearer M"}, "10.0.0.7")


def test_without_the_demo_token_loopback_gets_no_private_data() -> None:
    """Through an SSH tunnel, or a proxy that adds no header, every member is a loopback client."""
    tokens, headers = {hash_token("V"): TOKENS[hash_token("V")]}, {"Host": "127.0.0.1:9080"}
    with pytest.raises(ApiError) as caught:
        identify_viewer(LOOPBACK, tokens, headers, "127.0.0.1")
    assert caught.value.code == "unauthorized"
    assert not may_read_session_metrics(LOOPBACK, tokens, headers, "127.0.0.1")
    assert may_read_session_metrics(LOOPBACK, tokens, headers | {"Authorization": "Bearer V"}, "127.0.0.1")
