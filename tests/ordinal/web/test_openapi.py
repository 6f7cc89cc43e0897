"""What code generators need of the OpenAPI documents. tests/processes/test_client_install.py runs a real one."""

import json
import re

from ordinal.admin.service import ADMIN_ROUTES
from ordinal.game.routes import GUARDED_ROUTES, OPEN_ROUTES
from ordinal.sandbox.routes import ROUTES as SANDBOX_ROUTES
from ordinal.web.openapi import build_document, build_public_document
from ordinal.web.sign_in import SIGN_IN_ROUTE

DOCUMENT = build_document((*ADMIN_ROUTES, SIGN_IN_ROUTE, *SANDBOX_ROUTES, *OPEN_ROUTES, *GUARDED_ROUTES))
OPERATIONS = [operation for methods in DOCUMENT["paths"].values() for operation in methods.values()]


def test_names_are_short_and_unique() -> None:
    schemas = DOCUMENT["components"]["schemas"]
    assert [name for name, it in schemas.items() if not name.isidentifier() or it.get("title", name) != name] == []
    assert set(re.findall(r'"#/components/schemas/([^"]+)"', json.dumps(DOCUMENT))) <= set(schemas)
    assert "status" in schemas["Instrument"]["properties"]
    assert "largest_order" in schemas["InstrumentSettings"]["properties"]
    assert len({operation["operationId"] for operation in OPERATIONS}) == len(OPERATIONS)


def test_each_operation_has_one_audience() -> None:
    tags = {operation["operationId"]: operation["tags"] for operation in OPERATIONS}
    names = "list_trades", "list_fills", "put_instrument", "sandbox_list_fills", "get_game"
    audiences = ["public", "member", "operator", "sandbox", "game"]
    assert [tags[name] for name in names] == [[audience] for audience in audiences]
    assert [tag["name"] for tag in DOCUMENT["tags"]] == audiences
    assert [it["operationId"] for it in OPERATIONS if it["tags"] == ["public"] and "security" in it] == []


def test_the_public_port_has_the_public_and_member_operations() -> None:
    public = [operation for methods in build_public_document()["paths"].values() for operation in methods.values()]
    assert public == [operation for operation in OPERATIONS if operation["tags"] in (["public"], ["member"])]
