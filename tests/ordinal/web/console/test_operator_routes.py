"""The console's JSON endpoints, against a running venue."""

import json
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from ordinal.http.tokens import hash_token
from ordinal.web.console.operator_routes import CONSOLE_ROUTES
from tests.kit.configs import write_demo
from tests.kit.operations import add_credentials
from tests.kit.ports import PORT_OFFSETS, free_port_base
from tests.kit.program import ORDINAL
from tests.kit.running_venue import http
from tests.kit.site_checks import assert_site_is_protected
from tests.kit.waiting import wait_until
from tests.ordinal.web.console.traded_venue import HOSTILE, TradedVenue, traded_venue
from tests.tidy.sources import ROOT

STATIC = ROOT / "ordinal" / "web" / "console" / "static"


@pytest.fixture(scope="module")
def traded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TradedVenue]:
    with traded_venue(tmp_path_factory.mktemp("console")) as venue:
        yield venue


def get_when(port: int, path: str, is_done: Callable[[Any], object]) -> Any:
    """Repeat a request until it succeeds with a body that satisfies `is_done`."""
    request = partial(http, port, f"/api/v1/operator/{path}")
    return json.loads(wait_until(request, lambda it: it[0] == 200 and is_done(json.loads(it[1])))[1])


def get(traded: TradedVenue, path: str, is_done: Callable[[Any], object] = bool) -> Any:
    return get_when(traded.venue.http_port, path, is_done)


@pytest.mark.long
def test_sessions_have_sequence_numbers_and_rejected_logons_are_grouped(traded: TradedVenue) -> None:
    body = get(traded, "sessions", lambda body: [row["count"] for row in body["rejected_logons"]] == [2])
    assert body["sessions"][0] == {
        "name": "ACME-1", "participant": "ACME", "purpose": "order_entry", "gateway": None,
        "next_in": 6, "next_out": 8, "in_flight": 0, "disabled": False, "unread_ms": None, "is_overdue": False,
        "rejected_reports": 0,
    }  # fmt: skip
    assert body["rejected_logons"][0]["reason"].endswith("(<img/src...)")


@pytest.mark.long
def test_latest_orders_are_newest_first(traded: TradedVenue) -> None:
    orders = get(traded, "orders")["orders"]
    assert [order["cl_ord_id"] for order in orders] == ["s2", "s1", "b3", "b2", HOSTILE]
    assert orders[0] | {"time": ""} == {
        "order_id": traded.sell_id, "time": "", "session": "BOLT-1", "cl_ord_id": "s2", "symbol": "BETA",
        "side": "sell", "quantity": "40", "price": "9.90", "terms": "limit, good till cancel",
    }  # fmt: skip


@pytest.mark.long
def test_trace_follows_an_order_to_the_ledger(traded: TradedVenue) -> None:
    records = get(traded, f"trace?order_id={traded.order_id}", lambda body: len(body["records"]) == 6)["records"]
    assert sorted((record["partition"], record["kind"]) for record in records) == [
        ("clearing", "transaction"), ("sym-1", "new_order"), ("sym-1", "order_accepted"), ("sym-1", "trade"),
        ("user-1", "fill"), ("user-1", "order_accepted"),
    ]  # fmt: skip
    assert (records[0]["details"]["price"], records[0]["session"], records[0]["msg_seq_num"]) == ("9.90", "ACME-1", 2)


@pytest.mark.long
def test_book_at_a_past_position(traded: TradedVenue) -> None:
    position = int(traded.sell_id.rpartition("-")[2])
    book = get(traded, f"book?symbol=BETA&position={position}&depth=1")
    assert (book["partition"], book["position"], book["status"]) == ("sym-1", position, "continuous")
    assert book["bids"] == [{"price": "9.90", "quantity": "100", "orders": 1}]
    empty = get(traded, "book?symbol=BETA&position=0")
    assert (empty["bids"], empty["time"]) == ([], None)


@pytest.mark.long
def test_balances(traded: TradedVenue) -> None:
    page = get(traded, "balances", lambda page: any(item["balances"] for item in page["items"]))
    balances = {item["account"]: item["balances"] for item in page["items"]}["BOLT"]
    assert {asset: (balance["total"], balance["held"]) for asset, balance in balances.items()} == {
        "BETA": ("-40", "0"),
        "USD": ("396.00", "0.00"),
    }


@pytest.mark.long
@pytest.mark.parametrize(
    ("path", "key", "expected", "total"),
    [
        ("instruments?search=ta", "symbol", ["BETA", "DLTA"], 2),
        ("instruments?sort=trades&limit=2", "symbol", ["BETA", "ALFA"], 4),
        ("operator/instruments?offset=3", "status", ["continuous"], 4),
        ("operator/sessions?search=crux&offset=1&limit=2", "name", ["CRUX-2", "CRUX-DC"], 4),
        ("admin/instruments?search=a&offset=1&limit=1", "symbol", ["BETA"], 4),
        ("admin/participants?search=OL", "name", ["BOLT"], 1),
        ("admin/sessions?search=crux&limit=1", "comp_id", ["CRUX-1"], 4),
        ("admin/sessions?search=none", "comp_id", [], 0),
    ],
)
async def test_lists_are_searched_and_paged(
    traded: TradedVenue, path: str, key: str, expected: list[str], total: int
) -> None:
    async with aiohttp.request("GET", f"{traded.url}/api/v1/{path}", headers={"Authorization": "Bearer demo"}) as reply:
        body = await reply.json()
    assert ([row[key] for row in next(iter(body.values()))], body["total"]) == (expected, total)


@pytest.mark.long
def test_balances_are_searched_by_account_and_asset(traded: TradedVenue) -> None:
    (item,) = get(traded, "balances?search=ol&asset=bet", lambda page: page["items"][0]["balances"])["items"]
    assert (item["account"], list(item["balances"]), item["total"]) == ("BOLT", ["BETA"], 1)
    assert list(get(traded, "account?account=BOLT&search=us")["balances"]) == ["USD"]


@pytest.mark.long
def test_trace_finds_an_order_by_cl_ord_id(traded: TradedVenue) -> None:
    trace = get(traded, "trace?search=s2")
    assert (trace["order_id"], [match["session"] for match in trace["matches"]]) == (traded.sell_id, ["BOLT-1"])


@pytest.mark.long
def test_book_at_a_past_time(traded: TradedVenue) -> None:
    time = get(traded, f"trace?order_id={traded.order_id}")["records"][0]["time"]
    assert get(traded, f"book?symbol=BETA&time={time}")["bids"] == [{"price": "9.90", "quantity": "100", "orders": 1}]
    assert get(traded, "book?symbol=BETA&time=2001-01-01T00:00:00Z")["position"] == 0


@pytest.mark.long
def test_messages_are_newest_first_and_hide_the_password(traded: TradedVenue) -> None:
    page = get(traded, "messages?session=BOLT-1&search=NewOrderSingle&offset=1", lambda page: page["total"] == 2)
    assert [(row["kind"], "ClOrdID(11)=s1 " in row["text"]) for row in page["messages"]] == [("in", True)]
    assert "Password(554)=***" in get(traded, "messages?session=BOLT-1&search=Logon")["messages"][-1]["text"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("path", "status", "message"),
    [
        ("trace?order_id=--help", 400, "--help is not an OrderID; expected PARTITION-POSITION with one of sym-1"),
        ("trace?order_id=sym-1-999999999", 404, "sym-1-999999999: no order has this OrderID"),
        ("book?symbol=%00%E2%80%AE", 400, "demo: no instrument \\x00\\u202e; allowed: ALFA, BETA, GAMA, DLTA"),
        ("book?symbol=BETA&position=999999999", 400, "position: 999999999 is beyond the end of sym-1; allowed: 0 to"),
        ("book?symbol=BETA&position=-1", 400, "parameters: "),
        ("book?symbol=BETA&time=2001-01-01T00:00:00", 400, "parameters: Expected `datetime` with a timezone"),
        ("trace?search=none", 404, "none: no order has this OrderID, ExecID or ClOrdID"),
        ("trace", 400, "parameters: give either order_id or search"),
        ("messages?session=../ACME-1", 400, "parameters: "),
        ("account?account=NONE", 404, ""),
        ("sessions?page=2", 400, "parameters: "),
    ],
)
def test_bad_request_is_explained(traded: TradedVenue, path: str, status: int, message: str) -> None:
    found, text = traded.venue.http(f"/api/v1/operator/{path}")
    assert (found, json.loads(text)["message"][: len(message)]) == (status, message)


@pytest.mark.long
async def test_no_query_of_the_console_is_served_without_a_token(traded: TradedVenue) -> None:
    async with aiohttp.ClientSession(traded.url, headers={"X-Forwarded-For": "192.0.2.1"}) as session:
        for route in CONSOLE_ROUTES:
            async with session.get(route.path) as response:
                assert response.status == 401


@pytest.mark.long
async def test_other_sites_cannot_use_the_port(traded: TradedVenue) -> None:
    await assert_site_is_protected(f"{traded.url}/api/v1/operator/sessions")
    await assert_site_is_protected(f"{traded.url}/api/v1/admin/tokens", "demo")
    await assert_site_is_protected(f"{traded.url}/api/v1/member", "acme")


@pytest.mark.long
async def test_wrong_token_appears_in_the_metrics_and_the_log(traded: TradedVenue) -> None:
    remote = {"Authorization": "Bearer guess", "Host": "10.0.0.1"}  # a local request to the demo needs no token
    async with aiohttp.request("GET", f"{traded.url}/metrics", headers=remote):
        pass
    series = 'ordinal_http_wrong_tokens_total{process="services"} 1.0'
    wait_until(lambda: traded.venue.http("/metrics")[1], lambda text: series in text)
    events = traded.venue.wait_for_events("wrong token")
    assert [(it["peer"], it["path"]) for it in events] == [("127.0.0.1", "/metrics")]


@pytest.mark.long
def test_queries_work_without_a_supervisor(tmp_path: Path) -> None:
    port_base, config = free_port_base(PORT_OFFSETS), write_demo(tmp_path)
    add_credentials(tmp_path, f'\n[tokens.demo]\nsha256 = "{hash_token("demo")}"\nrole = "viewer"\n')
    with ExitStack() as stack:

        def start(name: str) -> None:
            command = [ORDINAL, "process", str(config), name, "--data", str(tmp_path), "--port-base", str(port_base)]
            stack.callback(stack.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL)).terminate)

        start("monitor")
        start("sequencer")
        start("operator")  # which publishes the tokens
        assert get_when(port_base + 80, "sessions", bool) == {
            "sessions": [],
            "rejected_logons": [],
            "garbled_messages": [],
            "total": 0,
            "connected": 0,
        }
        assert http(port_base + 80, "/api/v1/operator/balances")[0] == 404
        assert get_when(port_base + 80, "orders", bool) == {"orders": []}


def test_vendored_uplot_has_the_pinned_version() -> None:
    version = json.loads((ROOT / "package.json").read_text())["dependencies"]["uplot"]
    assert f"(v{version})" in (STATIC / "vendor" / "uplot" / "uPlot.iife.min.js").read_text().splitlines()[0]


def test_no_script_parses_text_as_markup() -> None:
    sinks = ("innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "DOMParser")
    assert [(file.name, sink) for file in STATIC.rglob("*.js") for sink in sinks if sink in file.read_text()] == []
