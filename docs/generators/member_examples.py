"""The example requests of the member API's reference. tests/ordinal/web/member_api/ sends each to a venue."""

import json
from collections.abc import Iterator
from typing import NamedTuple

from ordinal.http.openapi import Json

INTRODUCTION = """\
The examples work on the [demo](../../getting-started.md). Set these variables, and `ORDER_ID` to the `order_id` of one
of your open orders. Each new order needs a new `client_order_id`.

```sh
URL=http://127.0.0.1:9080
TOKEN=acme
```"""


class _Example(NamedTuple):
    purpose: str
    query: str = ""
    body: Json | None = None


def _make_order(client_order_id: str, **terms: str) -> Json:
    return {"client_order_id": client_order_id, "symbol": "ALFA", "side": "buy", "quantity": "10", **terms}


_REQUESTS = {
    "GET /api/v1/balances": [_Example("Read your balances")],
    "GET /api/v1/fills": [_Example("List your latest 20 fills in ALFA", "symbol=ALFA&limit=20")],
    "GET /api/v1/member": [_Example("Check your token")],
    "POST /api/v1/orders": [
        _Example("Buy 10 ALFA for at most 9.50 each", body=_make_order("limit-1", price="9.50")),
        _Example("Buy at the market", body=_make_order("market-1", type="market")),
        _Example(
            "Sell at the market once the price has fallen to 8",
            body=_make_order("stop-1", side="sell", type="stop", stop_price="8"),
        ),
        _Example(
            "Show only 10 of 100, and keep the order until you cancel it",
            body=_make_order("iceberg-1", quantity="100", price="9.40", display_quantity="10", time_in_force="gtc"),
        ),
    ],
    "GET /api/v1/orders": [
        _Example("List your open orders in ALFA", "symbol=ALFA"),
        _Example("Find an order whose reply was lost", "client_order_id=limit-1"),
    ],
    "DELETE /api/v1/orders": [_Example("Cancel your buy orders in ALFA", "symbol=ALFA&side=buy")],
    "GET /api/v1/orders/{order_id}": [_Example("Read an order")],
    "PATCH /api/v1/orders/{order_id}": [
        _Example("Change the price and the quantity", body={"price": "9.60", "quantity": "20"})
    ],
    "DELETE /api/v1/orders/{order_id}": [_Example("Cancel an order")],
    "GET /api/v1/positions": [_Example("Read your positions and PnL")],
    "GET /api/v1/statement": [_Example("List the entries since the start of 2026", "first_day=2026-01-01")],
}
_STREAM = "GET /api/v1/member/stream"
_MESSAGES = (
    {"type": "authenticate", "token": "acme"},
    {"type": "enter", "request_id": "1", "order": _make_order("stream-1", price="9.50")},
    {"type": "cancel_all", "request_id": "2", "symbol": "ALFA"},
)


def format_examples(route: str) -> Iterator[str]:
    """Yield the Markdown blocks of a member route's examples. Raises KeyError if it has none."""
    if route == _STREAM:
        yield "Connect to `ws://127.0.0.1:9080/api/v1/member/stream`. Send each message after the reply to the last:"
        yield "```json\n" + "\n".join(map(json.dumps, _MESSAGES)) + "\n```"
        return
    method, path = route.replace("{order_id}", "$ORDER_ID").split()
    option = "" if method == "GET" else f"-X {method} "
    for purpose, query, body in _REQUESTS[route]:
        command = f'curl {option}"$URL{path}{query and "?"}{query}" -H "Authorization: Bearer $TOKEN"'
        if body is not None:
            command += f" \\\n  -d '{_wrap_json(body)}'"
        yield from (f"{purpose}:", f"```sh\n{command}\n```")


def _wrap_json(body: Json) -> str:
    """Return an object with four fields in a line, which fits the page."""
    fields = [f"{json.dumps(name)}: {json.dumps(value)}" for name, value in body.items()]
    return "{" + ",\n       ".join(", ".join(fields[at : at + 4]) for at in range(0, len(fields), 4)) + "}"
