"""Slow and hostile clients, TLS, and the client's retries."""

import asyncio
import os
import pickle
import socket
import ssl
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import trustme

from exchange.hosting.process_config import LedgerServiceEntry
from exchange.records.ledger.operations import Chain, Transfer
from exchange.runtime.operating_system import unix_address
from exchange.streams.tls import TlsEntry
from ordinal.api.errors import ApiError
from ordinal.api.ledger.operations import Deposit
from ordinal.api.ledger.responses import Outcome
from ordinal.client.ledger import connect
from ordinal.http import child_query
from ordinal.web.ledger_api.statement_job import StatementJob
from tests.kit.macos import needs_linux
from tests.kit.site_checks import assert_site_is_protected
from tests.kit.waiting import DEADLINE_S, until
from tests.ordinal.web.ledger_api.conftest import Api
from tests.tidy.sources import CLI_AND_CONFIG_LIBRARIES, packages_loaded_by

HEADERS = b" HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer write\r\n"
POST = b"POST /v1/operations" + HEADERS
STATUS = b"GET /v1/status" + HEADERS + b"\r\n"
DEPOSIT = Deposit("bob", "1", "USD")


async def wait_closed(reader: asyncio.StreamReader) -> None:
    with suppress(ConnectionResetError):
        await asyncio.wait_for(reader.read(), DEADLINE_S)


async def test_malformed_and_large_requests_get_coded_errors(api: Api) -> None:
    api.start(ledger_request_bytes=100)
    for data, expected in (
        (b"8=FIX.4.4\r\n\r\n", b'"malformed_http"'),
        (POST + b"A: b\r\n" * 40 + b"\r\n", b'"malformed_http"'),
        (POST + b"Content-Length: 101\r\n\r\n", b'"too_large"'),
        (POST + b"Transfer-Encoding: chunked\r\n\r\n65\r\n" + b" " * 101, b'"too_large"'),
        (POST + b"Idempotency-Key: 1\r\n\r\n", b"use the field `reference`"),
        (POST.replace(b"write", b"\xff") + b"\r\n", b"Connection: close"),
    ):
        reader, _ = await api.send(data)
        assert expected in await reader.readuntil(b"}")


async def test_client_without_a_token_is_disconnected_and_not_asked_for_its_body(api: Api) -> None:
    for request, expect, status in (
        (b"POST /v1/operations", b"100-continue", b"401"),
        (b"GET /openapi.json", b"", b"200"),
        (b"GET /nothing", b"", b"404"),
        (b"GET /nothing", b"more", b"417"),
    ):
        reader, _ = await api.send(request + b" HTTP/1.1\r\nHost: localhost\r\nExpect: " + expect + b"\r\n\r\n")
        response = await reader.read()
        assert (response[9:12], b"Connection: close" in response) == (status, True)


async def test_invalid_host_in_the_target_does_not_leak_a_connection(api: Api) -> None:
    api.start(ledger_connections=1)
    _, writer = await api.send(b"GET http://xn--a/ HTTP/1.1\r\nHost: localhost\r\n\r\n" * 40)
    writer.close()
    assert (await asyncio.wait_for(api.request("/v1/status"), 15))[0] == 200


async def test_slow_senders_are_disconnected(api: Api) -> None:
    api.start(ledger_client_timeout_ms=300)
    readers = [(await api.send(data))[0] for data in (b"", POST, POST + b"Content-Length: 9\r\n\r\n{")]
    idle, headers, body = [await asyncio.wait_for(reader.read(), 30) for reader in readers]
    assert (idle, headers, body[:12]) == (b"", b"", b"HTTP/1.1 408")


async def test_client_that_does_not_read_loses_its_connection(api: Api, tmp_path: Path) -> None:
    await api.venue.submit(*[Chain((Transfer("alice", "bob", "USD", 1),) * 64)] * 40)
    api.start(ledger_connections=1)
    api.server.listen_unix(tmp_path / "api")
    assert (tmp_path / "api").stat().st_mode & 0o777 == 0o600
    with socket.socket(socket.AF_UNIX) as slow, unix_address(tmp_path / "api") as address:
        slow.connect(address)
        slow.sendall((b"GET /v1/accounts/bob/history" + HEADERS + b"\r\n") * 20)
        async with connect(tmp_path / "api") as ledger:
            assert (await ledger.get_status()).commit_index == 44


@pytest.mark.parametrize(
    "data", [b"", POST[:30], b"POST /nothing HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n{"]
)
@needs_linux
async def test_flood_evicts_only_its_own_connections(api: Api, data: bytes) -> None:
    api.start(ledger_connections=8, ledger_client_timeout_ms=600_000)
    known, known_writer = await api.send(STATUS)
    await known.readuntil(b"200 OK")
    other, other_writer = await api.send(b"", source="127.0.0.2")
    flood = [asyncio.create_task(wait_closed((await api.send(data))[0])) for _ in range(40)]
    assert (await api.request("/v1/status"))[0] == 200
    # Not always the first 36: a connection counts as new again when its request is read, which may be late.
    await until(lambda: sum(closing.done() for closing in flood) >= 36)
    for closing in flood:
        closing.cancel()
    for reader, writer in ((known, known_writer), (other, other_writer)):
        writer.write(STATUS)
        await reader.readuntil(b"200 OK")
    assert api.server.disconnects.counts["evicted"] == 36


@needs_linux
async def test_connections_with_a_token_cannot_fill_the_port(api: Api) -> None:
    api.start(ledger_connections=8, ledger_client_timeout_ms=600_000)
    for _ in range(20):
        reader, _ = await api.send(POST + b"Content-Length: 2\r\nExpect: 100-continue\r\n\r\n")
        await reader.readuntil(b"100 Continue")
    other, writer = await api.send(b"", source="127.0.0.2")
    assert (await api.request("/v1/status"))[0] == 200
    writer.write(STATUS)
    await other.readuntil(b"200 OK")


async def test_listed_origin_may_use_a_token(api: Api) -> None:
    api.port = api.server.listen_tcp(LedgerServiceEntry("127.0.0.1", 0, cors_origins=("https://app.test",)), bool)
    allowed = b"Access-Control-Allow-Origin: https://app.test\r\n"
    preflight = b"OPTIONS /v1/operations HTTP/1.1\r\nHost: localhost\r\nAccess-Control-Request-Method: POST\r\n"
    for request, origin, status, is_allowed in (
        (preflight, b"app.test", b"204", True),
        (preflight, b"app.test.evil.test", b"403", False),
        (STATUS[:-2], b"app.test", b"200", True),
        (STATUS[:-2].replace(b"write", b"wrong"), b"app.test", b"401", True),
        (STATUS[:-2], b"evil.test", b"403", False),
    ):
        reader, _ = await api.send(request + b"Origin: https://" + origin + b"\r\n\r\n")
        head = await reader.readuntil(b"\r\n\r\n")
        assert (head[9:12], allowed in head, b"Authorization" in head) == (status, is_allowed, status == b"204")


async def test_other_sites_cannot_use_the_port(api: Api) -> None:
    await assert_site_is_protected(f"{api.url}/v1/status", "admin")


async def test_operation_is_executed_only_under_a_listed_name(api: Api) -> None:
    api.port = api.server.listen_tcp(LedgerServiceEntry("127.0.0.1", 0, http_hosts=("ledger.test",)), bool)
    body = b'{"operation":{"type":"withdrawal","account":"alice","amount":"1","asset":"USD"}}'
    for host, status, balance in ((b"evil.test", b"403", "100.00"), (b"ledger.test:9070", b"200", "99.00")):
        reader, _ = await api.send(POST.replace(b"localhost", host) + b"Content-Length: %d\r\n\r\n" % len(body) + body)
        assert (await reader.readuntil(b"}"))[9:12] == status
        assert (await (await api.connect()).get_balances("alice")).balances["USD"].total == balance


async def test_wrong_token_is_counted(api: Api) -> None:
    assert await api.fail("/v1/status", token="wrong") == (401, "unauthorized")
    assert api.server.wrong_tokens.count == 1


async def test_token_cannot_take_the_memory_of_another(api: Api) -> None:
    api.start(ledger_token_bytes=2)
    reader, writer = await api.send(POST + b"Content-Length: 2\r\nExpect: 100-continue\r\n\r\n")
    await reader.readuntil(b"100 Continue")
    assert await api.fail("/v1/status", token="write") == (429, "overloaded")
    assert (await api.request("/v1/status", token="read"))[0] == 200
    writer.write(b"{}")
    await reader.readuntil(b"invalid_request")
    assert (await api.request("/v1/status", token="write"))[0] == 200


async def test_token_evicts_its_own_connections_before_those_of_its_neighbours(api: Api) -> None:
    api.start(ledger_connections=4)
    request = b"GET /v1/assets HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer %b\r\n\r\n"
    connections = []
    for token in (b"admin", b"bob", b"bob-2", b"bob", b"bob-2"):
        connections.append(await api.send(request % token))
        await connections[-1][0].readuntil(b"]")
    (reader, writer), (first_of_member, _) = connections[:2]
    writer.write(request % b"admin")
    await reader.readuntil(b"200 OK")
    await wait_closed(first_of_member)


async def test_member_cannot_keep_statements_from_the_operator(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """The member's statements do not end until the operator has its own."""
    runner, may_end = api.server._statements._for_members, asyncio.Event()

    async def answer_slowly(_request: bytes) -> bytes:
        await may_end.wait()
        return pickle.dumps(None)

    monkeypatch.setattr(runner, "_ask_child", answer_slowly)
    day = datetime.now(UTC).date()
    members = [await api.connect(token, timeout_s=DEADLINE_S) for token in ("bob", "bob-2")]
    requests = [asyncio.create_task(member.get_statement(day, "bob")) for member in members for _ in range(4)]
    await until(lambda: runner._queue.count("member bob") == 8)
    assert await api.fail(f"/v1/statements/{day}?account=bob", token="bob-2") == (429, "overloaded")
    assert "alice" in await (await api.connect()).get_statement(day)
    may_end.set()
    assert await asyncio.gather(*requests) == [""] * 8


async def test_unread_statements_keep_out_only_further_reads(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    async def write_much(_runner: object, _holder: str, write: Any, _job: StatementJob) -> None:
        os.truncate(write.args[0], 64 * 1024 * 1024)

    monkeypatch.setattr(child_query.QueryRunner, "run", write_much)
    api.start(ledger_client_timeout_ms=600_000)
    request = b"GET /v1/statements/2026-01-01 HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer write\r\n\r\n"
    reader, _ = await api.send(request)
    await reader.readuntil(b"200 OK")
    assert await api.fail("/v1/status", token="write") == (429, "overloaded")
    assert await (await api.connect("write")).submit(DEPOSIT) == Outcome(5, "ok")


async def test_tls_handshake_is_evicted(api: Api, tmp_path: Path) -> None:
    authority, pem, trusting = trustme.CA(), str(tmp_path / "venue.pem"), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pem)
    authority.configure_trust(trusting)
    api.start(tls=TlsEntry(pem, pem), ledger_connections=1)
    with pytest.raises(ApiError, match=r"unreachable.*CERTIFICATE_VERIFY_FAILED"):
        await (await api.connect()).get_status()
    idle, _ = await api.send(b"\x16\x03\x01")
    assert await (await api.connect(tls=trusting)).submit(DEPOSIT) == Outcome(5, "ok")
    await wait_closed(idle)
    await api.server.close()


async def test_concurrent_repeats_execute_once(api: Api) -> None:
    ledger = await api.connect()
    outcomes = await asyncio.gather(*(ledger.submit(DEPOSIT, "once") for _ in range(50)))
    assert {(outcome.transaction, outcome.status) for outcome in outcomes} == {(5, "ok")}
    assert (await ledger.get_balances("bob")).balances["USD"].total == "1.00"


async def interrupt_batch(api: Api) -> asyncio.Task[list[Outcome]]:
    """Stop the service after two deposits are executed and before they are acknowledged."""
    api.venue.suspend_syncs()
    pending = asyncio.create_task((await api.connect()).submit_batch([DEPOSIT, DEPOSIT]))
    await until(lambda: api.venue.service.indexes.compute == 6)
    api.venue.service.close()
    await api.server.close()
    api.venue.resume_syncs()
    await api.venue.start_service()
    return pending


async def test_client_retries_across_a_restart(api: Api) -> None:
    pending = await interrupt_batch(api)
    api.start(api.port)
    assert await pending == [Outcome(5, "ok", duplicate=True), Outcome(6, "ok", duplicate=True)]


async def test_failed_retry_does_not_hide_an_unknown_outcome(api: Api) -> None:
    pending = await interrupt_batch(api)
    api.start(api.port)
    api.server.set_tokens({})
    with pytest.raises(ApiError, match=r"^outcome_unknown"):
        await pending


@pytest.mark.long
def test_imports_are_light() -> None:
    heavy = CLI_AND_CONFIG_LIBRARIES | {"wasmtime", "structlog", "uvloop", "gateway.fix"}
    assert heavy & packages_loaded_by("ordinal.client") == set()
    assert {"aiohttp", "wasmtime"} & packages_loaded_by("ordinal.cli.app") == set()
