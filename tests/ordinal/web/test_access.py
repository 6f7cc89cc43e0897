"""When the demo serves private data without a token."""

from dataclasses import replace

import pytest

from exchange.hosting.process_config import MonitorEntry
from exchange.records.trading.entities import Token
from ordinal.api.errors import ApiError
from ordinal.http.tokens import hash_token
from ordinal.web.access import identify_viewer

TOKENS = {
    hash_token("demo"): Token(name="demo", role="administrator"),
    hash_token("V"): Token(name="clerk", role="viewer"),
}
LOOPBACK = MonitorEntry("127.0.0.1", 9080, {})


def decide(entry: MonitorEntry, headers: dict[str, str], peer: str = "127.0.0.1") -> str:
    try:
        return identify_viewer(entry, TOKENS, {"Host": "127.0.0.1:9080"} | headers, peer).name
    except ApiError as error:
        return error.code


def test_the_local_console_of_the_demo_is_a_viewer() -> None:
    assert identify_viewer(LOOPBACK, TOKENS, {"Host": "localhost:9080"}, "127.0.0.1").role == "viewer"
    assert decide(LOOPBACK, {"Authorization": "Bearer X"}) == "unauthorized"


@pytest.mark.parametrize(
    ("entry", "headers", "peer"),
    [
        (replace(LOOPBACK, host="0.0.0.0"), {}, "127.0.0.1"),
        (LOOPBACK, {}, "10.0.0.7"),
        (LOOPBACK, {"Host": "10.0.0.1"}, "127.0.0.1"),
        (LOOPBACK, {"X-Forwarded-For": "10.0.0.7"}, "127.0.0.1"),
        (replace(LOOPBACK, http_hosts=("venue.example.com",)), {}, "127.0.0.1"),
        (replace(LOOPBACK, public_url="https://localhost"), {}, "127.0.0.1"),
        (replace(LOOPBACK, trusted_proxies=("127.0.0.1/32",)), {}, "127.0.0.1"),
        (LOOPBACK, {"Host": "evil.test"}, "127.0.0.1"),
        (replace(LOOPBACK, cors_origins=("*",)), {"Origin": "https://app.test"}, "127.0.0.1"),
    ],
    ids=["address", "peer", "host", "proxy header", "name", "URL", "trusted proxy", "foreign name", "listed origin"],
)
def test_operator_paths_need_a_token_off_loopback(entry: MonitorEntry, headers: dict[str, str], peer: str) -> None:
    given = ({}, *({"Authorization": f"Bearer {secret}"} for secret in "XV"))
    assert [decide(entry, headers | token, peer) for token in given] == ["unauthorized", "unauthorized", "clerk"]


def test_without_the_demo_token_loopback_gets_no_private_data() -> None:
    """Through an SSH tunnel, or a proxy that adds no header, every member is a loopback client."""
    tokens, headers = {hash_token("V"): TOKENS[hash_token("V")]}, {"Host": "127.0.0.1:9080"}
    with pytest.raises(ApiError) as caught:
        identify_viewer(LOOPBACK, tokens, headers, "127.0.0.1")
    assert caught.value.code == "unauthorized"
