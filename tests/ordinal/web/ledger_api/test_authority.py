"""An operation whose token loses its authority while it waits is not submitted."""

import asyncio

import pytest

from exchange.records.trading.entities import Token
from ordinal.http.tokens import hash_token
from tests.exchange.ledger.service.harness import transfers
from tests.kit.waiting import until
from tests.ordinal.web.ledger_api.conftest import Api


@pytest.mark.parametrize(
    ("secret", "role", "refusal"),
    [("new", "administrator", (401, "unauthorized")), ("admin", "treasury", (403, "forbidden"))],
    ids=["replaced", "demoted"],
)
async def test_operation_that_waits_for_room_is_checked_again(
    api: Api, secret: str, role: str, refusal: tuple[int, str]
) -> None:
    service = await api.venue.start_service(ledger_in_flight_operations=1)
    api.start()
    api.venue.suspend_syncs()
    first = asyncio.create_task(service.submit(transfers(1)))
    await until(lambda: service.status().in_flight == 1)
    unfreeze = {"operation": {"type": "unfreeze_account", "account": "alice"}}
    waiting = asyncio.create_task(api.fail("/v1/operations", unfreeze))
    await until(lambda: service.status().waiting_requests == 1)
    api.server.set_tokens({hash_token(secret): Token(name="admin", role=role)})
    api.venue.resume_syncs()
    await first
    assert await waiting == refusal
    assert (await service.submit(transfers(2))).transactions[0].id == 6
