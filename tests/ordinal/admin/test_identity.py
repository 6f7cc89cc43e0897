"""One token serves the operator API, the ledger API and the console, and each command records who gave it."""

import json
import re
from contextlib import closing
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from tests.kit.configs import write_demo
from tests.kit.operations import USER
from tests.kit.ports import PORT_OFFSETS, free_port_base
from tests.kit.program import ordinal
from tests.ordinal.cli.terminal import TerminalProcess

pytestmark = pytest.mark.long

DEPOSIT = {"operation": {"type": "deposit", "account": "shop", "asset": "USD", "amount": "5"}}


async def test_tokens_on_every_port(tmp_path: Path) -> None:
    config, base = write_demo(tmp_path, clearing=True), free_port_base(PORT_OFFSETS)
    place = "--data", str(tmp_path / "data"), "--port-base", str(base)

    def run(command: str, line: str) -> Any:
        return json.loads(ordinal(command, str(config), *line.split(), "--json", *place).stdout)

    async def send(method: str, port: int, path: str, token: str = "", body: object = None) -> tuple[int, Any]:
        url, headers = f"http://127.0.0.1:{base + port}{path}", {"Authorization": f"Bearer {token}"} if token else {}
        async with aiohttp.request(method, url, json=body, headers=headers) as response:
            return response.status, await response.json()

    async def try_ports(token: str) -> list[int]:
        """Return the statuses of the console, the operator API and a deposit."""
        return [
            (await send("GET", 80, "/api/v1/operator/sessions", token))[0],
            (await send("GET", 80, "/api/v1/admin/participants", token))[0],
            (await send("POST", 70, "/v1/operations", token, DEPOSIT))[0],
        ]

    with (tmp_path / "log").open("w") as log, closing(TerminalProcess("run", str(config), *place, log=log)) as terminal:
        (code,) = re.findall(r"/#/sign-in\?code=(\S+)", "\n".join(terminal.wait_for("Ctrl-C stops it")))
        opened = run("ledger", "open shop")["transaction"]
        assert run("ledger", f"transaction {opened}")["submitter"] == USER

        bank = run("admin", "token add bank --role treasury --shared-references")["secret"]
        assert await try_ports(bank) == [200, 200, 200]
        assert run("ledger", "history shop")["items"][0]["submitter"] == "bank"
        paid = run("ledger", "deposit shop 1 USD --ref wire-7")["transaction"]
        deposit = {"type": "deposit", "account": "shop", "amount": "1", "asset": "USD"}
        _, retry = await send("POST", 70, "/v1/operations", bank, {"operation": deposit, "reference": "wire-7"})
        assert retry == {"transaction": paid, "status": "ok", "duplicate": True}
        run("admin", "token revoke bank")
        assert await try_ports(bank) == [401, 401, 401]

        assert await try_ports("") == [200, 401, 401]
        run("admin", "token revoke demo")  # the venue is no longer the demo
        assert await try_ports("") == [401, 401, 401]

        assert (await send("POST", 80, "/api/v1/sign-in?code=guess"))[0] == 401
        _, signed_in = await send("POST", 80, f"/api/v1/sign-in?code={code}")
        assert await try_ports(signed_in["secret"]) == [200, 200, 403]
        assert (await send("POST", 80, f"/api/v1/sign-in?code={code}"))[0] == 401
