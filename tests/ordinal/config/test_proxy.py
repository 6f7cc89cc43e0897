"""`venue.public_url` and `venue.trusted_proxies`, and their options."""

import re
from pathlib import Path

import pytest

from ordinal.cli.venue_command import list_endpoints
from ordinal.config.demo_credentials import check_demo_credentials
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import plan_processes
from ordinal.config.proxy import read_proxy_options, warn_of_untrusted_proxy
from ordinal.errors import ConfigError, UsageError
from tests.kit.configs import write_demo
from tests.tidy.sources import ROOT

DEMO = ROOT / "config" / "demo.toml"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("HTTPS://School.Test:443/Class/", "https://school.test/Class"),
        ("http://school.test:80/", "http://school.test"),
        ("https://school.test:80/a/b.c", "https://school.test:80/a/b.c"),
        ("https://[2001:DB8:0::1]:8443", "https://[2001:db8::1]:8443"),
    ],
)
def test_url_gets_the_origin_that_a_browser_sends(text: str, expected: str) -> None:
    assert read_proxy_options(text, None).public_url == expected


@pytest.mark.parametrize(
    ("problem", "texts"),
    [
        ("not an HTTP URL", ["", "school.test", "wss://school.test", "https:///class", "https://school.test:0"]),
        ("has an invalid address or port", ["https://a.test:70000", "https://[::1", "https://2001:db8::1"]),
        ("has a user, a query or a fragment", ["https://me@a.test", "https://a.test/?", "https://a.test#x"]),
        ("has an invalid host name", ["https://école.test", "https://*.test", 'https://a"b']),
        ("has an invalid path", ["https://a.test//", "https://a.test/a/../b", "https://a.test/a b"]),
        ("its path begins with /play", ["https://a.test/play"]),
    ],
)
def test_invalid_url_is_refused(problem: str, texts: list[str]) -> None:
    for text in texts:
        with pytest.raises(UsageError, match=f'^--public-url ".*": {problem}'):
            read_proxy_options(text, None)


def test_proxies_are_addresses_or_networks() -> None:
    given = ["::1", "10.0.0.0/24", "::ffff:10.0.1.1"]
    assert read_proxy_options(None, given).trusted_proxies == ("::1/128", "10.0.0.0/24", "10.0.1.1/32")
    for text in ("localhost", "10.0.0.1/24", "127.0.0.1:80", "0.0.0.0/0", "::/0"):
        with pytest.raises(UsageError, match=f'^--trusted-proxy "{re.escape(text)}": '):
            read_proxy_options(None, [text])


def test_errors_name_the_keys(tmp_path: Path) -> None:
    keys = '[venue]\npublic_url = "school.test"\ntrusted_proxies = ["proxy"]\n'
    with pytest.raises(ConfigError) as caught:
        load_venue(write_demo(tmp_path, ("[venue]\n", keys)))
    assert [line.split(": ")[1] for line in caught.value.lines] == ["venue.public_url", "venue.trusted_proxies"]


def test_options_open_the_public_port_and_reach_every_http_port() -> None:
    venue = load_venue(DEMO, proxy=read_proxy_options("https://school.test/class", ["127.0.0.1"]))
    assert list_endpoints(venue, None, False)[-2:] == [
        "  public API       https://school.test/class/api/v1/",
        "  proxy to         http://127.0.0.1:9081",
    ]
    services = plan_processes(venue, Path("/nowhere"))["services"]
    assert services.monitor.trusted_proxies == services.ledger.trusted_proxies == ("127.0.0.1/32",)
    assert services.ledger.http_hosts == ("school.test",)
    with pytest.raises(ConfigError, match=r"demo token is not allowed on school\.test \(venue\.public_url\)"):
        check_demo_credentials(venue)


def test_a_public_url_without_a_trusted_proxy_is_warned_of(capsys: pytest.CaptureFixture[str]) -> None:
    warn_of_untrusted_proxy("", ())
    warn_of_untrusted_proxy("https://a.test", ("::1/128",))
    warn_of_untrusted_proxy("https://b.test", ())
    assert capsys.readouterr().err.startswith("warning: https://b.test: no proxy is trusted, so all clients")
