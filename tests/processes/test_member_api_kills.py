"""The member API under kills and stalls, with TLS, and on a cluster."""

import asyncio
import os
import random
import re
import signal
import ssl
import sys
from collections import Counter
from contextlib import aclosing, suppress
from datetime import datetime
from decimal import Decimal
from ipaddress import ip_address
from pathlib import Path

import aiohttp
import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from exchange.telemetry.status_socket import fetch_status
from ordinal import ApiError, AsyncClient, RejectError
from ordinal.client.member import OrderEvent
from tests.kit.configs import DISTANT_DAY_END, write_cluster, write_demo
from tests.kit.fix_client import values
from tests.kit.member_client import MemberClient, build_order, open_member
from tests.kit.operations import administer
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S, until

pytestmark = pytest.mark.long

KILLS = 3
LIMITS = "\n[limits]\nstall_timeout_ms = 120_000\n"


class Trader:
    """Sends random requests from several tasks, and records their outcomes and its event stream."""

    def __init__(self, client: AsyncClient) -> None:
        self.client = client
        self.outcomes: dict[str, str] = {}
        """By client order ID: the order ID or the reject code that the caller received."""
        self.events: list[OrderEvent] = []
        self.is_stopping = False

    async def trade(self, name: str) -> None:
        choices = random.Random(name)
        while not self.is_stopping:
            cl_ord_id = f"{name}-{len(self.outcomes)}"
            enter = choices.choice((self.client.buy, self.client.sell))
            symbol, price = choices.choice(("ALFA", "GAMA")), choices.choice(("9.99", "10.00", "10.01", "10.001"))
            try:
                order = await enter(symbol, choices.randint(1, 9), price, client_order_id=cl_ord_id)
            except RejectError as error:
                self.outcomes[cl_ord_id] = error.code
                continue
            self.outcomes[cl_ord_id] = order.order_id
            with suppress(RejectError):  # it may have been filled
                await self.client.replace(order.order_id, quantity=10)
                await self.client.cancel(order.order_id)
            await asyncio.sleep(0.01)

    async def follow(self) -> None:
        async with aclosing(self.client.follow_events("start")) as events:
            async for event in events:
                self.events.append(event)

    def list_first_reports(self) -> list[tuple[str, str | None]]:
        """List the acknowledgements and rejects. A retry that overtakes the news of a reject adds a duplicate's."""
        reports = (it for it in self.events if it.event in ("accepted", "rejected"))
        return [(it.client_order_id, it.code or it.order_id) for it in reports if it.code != "DUPLICATE_CL_ORD_ID"]


def group_by_partition(exec_ids: list[str]) -> list[str]:
    return sorted(exec_ids, key=lambda exec_id: exec_id.rsplit("-", 2)[0])


async def kill_at_random(venue: RunningVenue, traders: list[Trader]) -> None:
    choices = random.Random(1)
    for role in (*["monitor"] * KILLS, "gateway", None):
        counts = [len(it.outcomes) + choices.randint(10, 60) for it in traders]
        await until(lambda: all(len(it.outcomes) >= n for it, n in zip(traders, counts, strict=True)))  # noqa: B023
        await asyncio.sleep(choices.random() / 20)
        if role is not None:
            await asyncio.to_thread(lambda: venue.kill(venue.find(role)))  # noqa: B023


async def test_each_order_has_one_outcome_and_each_stream_equals_the_drop_copy(tmp_path: Path) -> None:
    config = write_demo(tmp_path, DISTANT_DAY_END, append=LIMITS, clearing=True, market_data=True, layout="standard")
    with running_venue(tmp_path / "data", config) as venue:
        url, sessions = f"http://{venue.host}:{venue.http_port}", ("ACME-DC", "BOLT-DC")
        for comp_id in sessions:  # a drop copy starts at its first Logon, and the next one receives the backlog
            await (await venue.logged_on(comp_id, port=venue.drop_copy_port)).log_off()
        async with (
            AsyncClient(url, "acme", timeout_s=DEADLINE_S) as acme,
            AsyncClient(url, "bolt", timeout_s=DEADLINE_S) as bolt,
            asyncio.TaskGroup() as group,
        ):
            traders = [Trader(acme), Trader(bolt)]
            await acme.get_book("BETA")
            resting = await acme.buy("BETA", 1, "5.00", client_order_id="resting")
            traders[0].outcomes["resting"] = resting.order_id
            following = [group.create_task(trader.follow()) for trader in traders]
            trading = [group.create_task(it.trade(f"t{n}{m}")) for n, it in enumerate(traders) for m in range(6)]
            await kill_at_random(venue, traders)
            for trader in traders:
                trader.is_stopping = True
            await asyncio.gather(*trading)

            assert await acme.buy("BETA", 1, "5.00", client_order_id="resting") == resting
            with pytest.raises(ApiError, match=r"^conflict"):
                await acme.buy("GAMA", 1, "5.00", client_order_id="resting")
            assert (await acme.list_orders(), await bolt.list_orders()) == ([resting], [])
            assert (await acme.get_book("BETA")).bids == [(Decimal("5.00"), 1)]
            for trader, comp_id in zip(traders, sessions, strict=True):
                await check_reports(venue, trader, comp_id)
            for task in following:
                task.cancel()
    assert len(venue.events("process died")) == KILLS + 1


async def check_reports(venue: RunningVenue, trader: Trader, comp_id: str) -> None:
    for symbol in ("ALFA", "GAMA"):  # the last report of each partition
        order = await trader.client.buy(symbol, 1, "1.00", client_order_id=f"last-{symbol}")
        trader.outcomes[order.client_order_id] = order.order_id
    await until(lambda: sum(it.client_order_id.startswith("last-") for it in trader.events) == 2)
    assert Counter(trader.list_first_reports()) == Counter(trader.outcomes.items())
    drop_copy, copies = await venue.logged_on(comp_id, port=venue.drop_copy_port), list[str]()
    for _ in range(2):
        copies += await drop_copy.until("|11=last-")
    drop_copy.close()
    reports = [it.exec_id for it in trader.events if it.order is not None]  # an OrderCancelReject has no ExecID
    assert group_by_partition(reports) == group_by_partition(values(copies, 17))


async def try_cursor(member: MemberClient, cursor: str) -> object:
    """Return the code with which the event stream rejects a cursor, or None."""
    async with member.open_stream(cursor=cursor) as stream:
        return stream.first.get("code")


async def test_a_timeout_says_how_to_find_the_outcome_and_rejects_no_cursor(tmp_path: Path) -> None:
    config = write_demo(tmp_path, DISTANT_DAY_END, append=LIMITS, clearing=True, layout="standard")
    with running_venue(tmp_path / "data", config) as venue:
        async with open_member(venue, "acme") as acme:
            await acme.enter()
            order = build_order(client_order_id="slow")
            cursor = (await acme.expect("GET", "member"))["cursor"]
            ahead = re.sub(r"(?<=sym-1:)\d+", lambda end: str(int(end[0]) + 1), cursor)
            with venue.paused(*venue.find_all("matcher:sym-1:a", "matcher:sym-1:b")):
                (status, error), code = await asyncio.gather(
                    acme.call("POST", "orders", order), try_cursor(acme, ahead)
                )
                assert await acme.fail("POST", "orders", order | {"symbol": "GAMA"}) == (409, "conflict")
            assert (status, error["code"]) == (504, "outcome_unknown")
            assert error["message"].endswith("repeat the request, or GET /api/v1/orders?client_order_id=slow")
            entered = await acme.expect("POST", "orders", order)
            assert (code, await try_cursor(acme, ahead)) == ("not_ready", None)
            assert (await acme.expect("GET", "orders", client_order_id="slow"))["orders"] == [entered]
            assert len((await acme.expect("GET", "orders"))["orders"]) == 2


async def read_alfa(member: MemberClient) -> int | str:
    """Return the balance in ALFA, or the code of the error."""
    status, reply = await member.call("GET", "balances")
    return int(reply["balances"].get("ALFA", {"total": 0})["total"]) if status == 200 else reply["code"]


async def test_a_ledger_that_is_behind_gives_an_error_and_no_stale_balance(tmp_path: Path) -> None:
    config = write_demo(tmp_path, DISTANT_DAY_END, append=f"{LIMITS}hang_timeout_s = 600\n", clearing=True)
    with running_venue(tmp_path / "data", config) as venue:
        venue.wait_until_healthy()
        async with open_member(venue, "acme") as acme, open_member(venue, "bolt") as bolt:
            await acme.enter("buy", "9")
            await bolt.enter("sell", "2")
            assert await read_alfa(acme) == 2
            [fill] = (await acme.expect("GET", "fills"))["fills"]
            clearers = venue.find_all("clearer:sym-1:a", "clearer:sym-1:b")
            with venue.paused(*clearers):
                assert await read_alfa(acme) == 2
                administer(venue, "bust", fill["trade_id"], "--why", "test")
                assert await read_alfa(acme) == "not_ready"
            assert await read_alfa(acme) == 0
            with venue.paused(*clearers):
                assert (await bolt.enter("sell", "3"))["status"] == "filled"
                await asyncio.to_thread(venue.kill, *venue.find_all("ledger", "monitor"))
                async with asyncio.timeout(DEADLINE_S):
                    message = ""
                    while not message.startswith("the ledger has not booked your latest trades"):
                        with suppress(aiohttp.ClientError):  # until both have restarted
                            message = (await acme.call("GET", "balances"))[1]["message"]
                        await asyncio.sleep(0.1)
            assert await read_alfa(acme) == 3


BOT = """
import sys
from ordinal import Client

client = Client(sys.argv[1], "acme", cancel_on_disconnect=True)
for symbol in sys.stdin:
    print(client.buy(symbol.strip(), 1, 1).order_id, flush=True)
"""


async def test_the_orders_of_a_bot_go_whatever_ends_its_connection(tmp_path: Path) -> None:
    config = write_demo(tmp_path, DISTANT_DAY_END, append=LIMITS, clearing=True, layout="standard")
    with running_venue(tmp_path / "data", config) as venue:
        url, pipe = f"http://{venue.host}:{venue.http_port}", asyncio.subprocess.PIPE
        bot = await asyncio.create_subprocess_exec(sys.executable, "-c", BOT, url, stdin=pipe, stdout=pipe)
        failures = (
            lambda: bot.send_signal(signal.SIGSTOP),
            lambda: venue.kill(venue.find("monitor")),
            lambda: venue.kill(venue.find("gateway")),
            bot.kill,
        )
        try:
            async with AsyncClient(url, "acme", timeout_s=DEADLINE_S) as phone:
                for fail in failures:
                    cursor = await phone.get_cursor()
                    bot.stdin.write(b"ALFA\nGAMA\n")
                    quotes = {(await bot.stdout.readline()).decode().strip() for _ in range(2)}
                    await asyncio.to_thread(fail)
                    async with asyncio.timeout(DEADLINE_S), aclosing(phone.follow_events(cursor)) as events:
                        canceled = (it async for it in events if it.order.reason == "CANCEL_ON_DISCONNECT")
                        assert {(await anext(canceled)).order_id for _ in quotes} == quotes
                    with suppress(ProcessLookupError):
                        bot.send_signal(signal.SIGCONT)
        finally:
            with suppress(ProcessLookupError):
                bot.kill()
            await bot.wait()


async def test_orders_need_neither_a_client_certificate_nor_that_of_the_gateway(tmp_path: Path) -> None:
    venue_authority, member_authority = trustme.CA(), trustme.CA()
    write_server_certificate(venue_authority, tmp_path / "venue.pem")
    member_authority.cert_pem.write_to_path(tmp_path / "members.pem")
    tables = '\n[tls]\ncertificate = "venue.pem"\nkey = "venue.pem"\nclient_authorities = "members.pem"\n'
    tls = ssl.create_default_context()
    venue_authority.configure_trust(tls)
    member_authority.issue_cert("acme").configure_cert(tls)
    config = write_demo(tmp_path, append=tables + LIMITS, clearing=True, layout="standard")
    with running_venue(tmp_path / "data", config) as venue:
        url = f"https://{venue.host}:{venue.http_port}"
        async with AsyncClient(url, "acme", tls=tls, timeout_s=DEADLINE_S) as client:
            assert (await client.buy("ALFA", 1, 1)).status == "new"
            # The monitor now has another certificate than the gateway, as it would on another host.
            write_server_certificate(venue_authority, tmp_path / "venue.pem")
            venue.kill("services")
            assert (await client.buy("ALFA", 1, 1)).status == "new"
            assert await client.get_balances() == {}


def write_server_certificate(authority: trustme.CA, path: Path) -> None:
    """Write a new key and a certificate that, like those of public authorities, cannot identify a client."""
    key, issuer = ec.generate_private_key(ec.SECP256R1()), x509.load_pem_x509_certificate(authority.cert_pem.bytes())
    issuer_key = serialization.load_pem_private_key(authority.private_key_pem.bytes(), None)
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "venue")])
    builder = x509.CertificateBuilder(
        issuer.subject, name, key.public_key(), x509.random_serial_number(), datetime(2000, 1, 1), datetime(3000, 1, 1)
    )
    for extension in (
        x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))]),
        x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH]),
        x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key()),
    ):
        builder = builder.add_extension(extension, critical=False)
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    path.write_bytes(private + builder.sign(issuer_key, hashes.SHA256()).public_bytes(pem))


async def check_change_of_gateway(venue: RunningVenue, url: str, session: str, status_socket: Path) -> None:
    """Suspend the gateway in use while orders are on their way. Each must be entered exactly once."""
    async with AsyncClient(url, "acme", timeout_s=DEADLINE_S) as client:
        await client.cancel_all()
        gateway = await fetch_status(status_socket)
        connected = {it.name for it in gateway.services["gateway"].sessions if it.connected}
        assert session in connected
        os.kill(gateway.pid, signal.SIGSTOP)
        try:
            names = [f"hung-{number}" for number in range(20)]
            orders = await asyncio.gather(*(client.buy("ALFA", 1, 1, client_order_id=name) for name in names))
        finally:
            os.kill(gateway.pid, signal.SIGCONT)
        # The resumed gateway still has these orders in its input. It may notice the takeover or the closed connection
        # first, and logs a disconnect in either case.
        venue.wait_for_events("disconnected", process=status_socket.stem, session=session)
        orders.append(await client.buy("ALFA", 1, 1, client_order_id="resumed"))
        assert {order.order_id for order in await client.list_orders()} == {order.order_id for order in orders}
        assert await client.cancel_all() == 21


async def test_orders_move_from_a_hung_gateway_to_another(tmp_path: Path) -> None:
    second = '[process.gateway-2]\nruns = ["gateway"]\norder_entry_port = 9001\n\n[process.monitor]'
    limits = f"{LIMITS}hang_timeout_s = 600\n"  # the supervisor must not end the hang
    config = write_demo(tmp_path, DISTANT_DAY_END, ("[process.monitor]", second), append=limits, clearing=True)
    with running_venue(tmp_path / "data", config) as venue:
        venue.wait_until_healthy()
        await check_change_of_gateway(
            venue, f"http://{venue.host}:{venue.http_port}", "acme@monitor", venue.data / "run" / "gateway-1.sock"
        )
        with venue.paused("gateway-1", "gateway-2"):
            await until(lambda: "member API" in venue.reasons())
            assert venue.reasons()["member API"] == (
                "no gateway takes orders from monitor: "
                "gateway-1 did not answer within 2 s; gateway-2 did not answer within 2 s"
            )


def find_gateway_of(venue: RunningVenue, session: str) -> Path:
    """Return the status socket of the cluster's gateway that a session is logged on to."""
    logon = venue.wait_for_events("logged on", session=session)[-1]
    return next(venue.data.glob(f"*/run/{logon['process']}.sock"))


@pytest.mark.soak
async def test_another_node_serves_a_retry_and_a_cursor_and_changes_its_gateway(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data", write_cluster(tmp_path, funded=True)) as venue:  # n3 has no gateway
        first, second = (f"http://{venue.host}:{venue.http_port + number}" for number in (0, 2))
        async with (
            AsyncClient(first, "acme", timeout_s=DEADLINE_S) as one,
            AsyncClient(second, "acme", timeout_s=DEADLINE_S) as other,
        ):
            cursor = await one.get_cursor()
            order = await one.buy("ALFA", 1, 1, client_order_id="once", time_in_force="gtc")
            assert await other.buy("ALFA", 1, 1, client_order_id="once", time_in_force="gtc") == order
            await other.cancel(order.order_id)
            async with aclosing(other.follow_events(cursor)) as events:
                assert [(await anext(events)).event for _ in range(2)] == ["accepted", "canceled"]
            await one.sell("GAMA", 5, 10)
            async with AsyncClient(second, "bolt", timeout_s=DEADLINE_S, cancel_on_disconnect=True) as bolt:
                opening = (await other.get_balances())["GAMA"].total
                for count in range(1, 6):
                    # A read includes the fills that were reported to its own participant, through any node.
                    listener, reader = (one, other) if count % 2 else (other, one)
                    cursor = await listener.get_cursor()
                    await bolt.buy("GAMA", 1, 10)
                    async with aclosing(listener.follow_events(cursor)) as events:
                        assert (await anext(events)).event == "fill"
                    assert (await reader.get_balances())["GAMA"].total == opening - count
                quote = await bolt.buy("GAMA", 1, 9)
            async with AsyncClient(first, "bolt") as bolt, aclosing(bolt.follow_events("start")) as events:
                assert (await anext(it async for it in events if it.event == "canceled")).order_id == quote.order_id
        await check_change_of_gateway(venue, second, "acme@monitor-3", find_gateway_of(venue, "acme@monitor-3"))
