"""Moves a venue between one host and a cluster, with real members, and through every interruption."""

import signal
from contextlib import ExitStack
from functools import partial
from itertools import pairwise
from pathlib import Path

import pytest

from exchange.copying.cluster_backup import connect
from exchange.streams.api import LogError
from exchange.streams.jetstream.log_reader import NatsLogReader
from exchange.streams.moving import CopyTakenError
from ordinal.backup.move_places import open_copy
from ordinal.config.deployment import Deployment as VenueDeployment
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import OBSERVER
from ordinal.errors import CommandError
from ordinal.history.venue_log import observer_config
from tests.kit.configs import CONFIGS, DISTANT_DAY_END, SEQUENCER_2, SPREAD, write_demo
from tests.kit.fix_client import FixClient, numbers, utc_now, values
from tests.kit.member_client import add_token, build_order, open_member
from tests.kit.moves import Place, choose_place, list_move_arguments, move, try_move
from tests.kit.postgres import PostgresServer
from tests.kit.running_venue import RunningVenue, call
from tests.kit.stock_quickfix import StockClient
from tests.kit.waiting import until, wait_for, wait_until
from tests.ordinal.dropcopy.conftest import postgres  # noqa: F401 - a fixture
from tests.ordinal.dropcopy.system.deployment import Deployment
from tests.processes.killed_moves import kill_at_each_step
from tests.processes.orders import CONTRACT, fill, rest

pytestmark = pytest.mark.long

ID = ("[venue]\n", '[venue]\nid = "0123456789abcdef0123456789abcdef"\n')
DEFAULT_CLOCK = "\n[limits]\ntick_interval_ms = 1000\n"
"""On three nodes, the faster clock of `write_demo` would take much of the CPU time."""
DEPOSIT = {"reference": "wire-1", "operation": {"type": "deposit", "account": "ACME", "amount": "7", "asset": "USD"}}


def add_second_disk(directory: Path) -> tuple[str, str]:
    return "settle_level = 1", f'second_disk = "{directory}/first-copy"'


def create_venue(directory: Path, *changes: tuple[str, str], append: str = "", layout: str = "standard") -> Place:
    options = {"clearing": True, "market_data": True, "funded": True}
    config = write_demo(directory, ID, DISTANT_DAY_END, *changes, append=append, layout=layout, **options)
    place = choose_place(config, directory / "first")
    assert place.run("create").returncode == 0
    return place


def send_order(client: StockClient, cl_ord_id: str, terms: str) -> dict[int, str]:
    """Send a good-till-cancel order, and return its first report."""
    side, quantity, symbol, price = terms.split()
    fields = {11: cl_ord_id, 54: "1" if side == "buy" else "2", 38: quantity, 55: symbol, 44: price}
    client.send("D", fields | {40: "2", 59: "1"})
    return next_report(client, cl_ord_id)


def next_report(client: StockClient, cl_ord_id: str, status: str = "") -> dict[int, str]:
    while (report := client.report()).get(11) != cl_ord_id or status not in ("", report[39]):
        pass
    return report


def read_balances(venue: RunningVenue, token: str) -> dict[str, str]:
    _, reply = call(f"{venue.ledger_url}/v1/accounts/ACME/balances", token)
    return {asset: it["total"] for asset, it in reply.get("balances", {}).items() if asset in ("USD", "ALFA", "RAIN")}


class Market:
    """Two members on QuickFIX, who stay connected while the venue moves, and ACME's drop copy in PostgreSQL."""

    def __init__(self, stack: ExitStack, venue: RunningVenue, directory: Path, database_url: str) -> None:
        (directory / "member").mkdir()
        config = (CONFIGS / "dropcopy.toml").read_text()
        self.ingestion = stack.enter_context(
            Deployment(directory / "member", config, database_url, venue.drop_copy_port)
        )
        self.ingestion.start()
        self.acme, self.bolt = (
            stack.enter_context(StockClient(directory / "member", venue.order_entry_port, name, reset="N", stored=True))
            for name in ("ACME-1", "BOLT-1")
        )
        self.treasury = venue.output("admin", "token", "add", "treasury", "--role", "treasury").split()[-1]
        self.trader = add_token(venue, "bot", "ACME")
        self.deposit = call(f"{venue.ledger_url}/v1/operations", self.treasury, DEPOSIT)[1]["transaction"]
        send_order(self.acme, "LONG", "buy 50 RAIN 0.40")
        send_order(self.bolt, "SHORT", "sell 50 RAIN 0.40")
        for name in ("FIRST", "SECOND"):
            assert send_order(self.acme, name, "sell 10 ALFA 10.00")[150] == "0"
        for name in ("WEB-1", "WEB-2"):
            order = {"client_order_id": name, "symbol": "GAMA", "side": "buy", "quantity": "1", "price": "1"}
            wait_until(partial(self._call, venue, "orders", order), lambda reply: reply[0] in (200, 201))
        venue.output("admin", "instrument", "halt", "BETA")
        venue.output("admin", "kill", "session", "CRUX-2")
        self.stopped_tokens = [add_token(venue, name, "BOLT") for name in ("killed", "disabled")]
        venue.output("admin", "kill", "session", "killed@services")
        venue.output("admin", "session", "disable", "disabled@services")

    def _call(self, venue: RunningVenue, path: str, body: object = None) -> tuple[int, dict]:
        return call(f"http://{venue.host}:{venue.http_port}/api/v1/{path}", self.trader, body)

    async def carry_on(self, venue: RunningVenue, step: int) -> None:
        """Check that nothing has changed, and trade with the oldest resting order."""
        venue.wait_until_healthy()
        for client in (self.acme, self.bolt):
            client.wait_for("logon")
        assert "DUPLICATE" in send_order(self.acme, "LONG", "buy 1 RAIN 0.10")[58]
        assert "HALTED" in send_order(self.bolt, f"BETA-{step}", "buy 1 BETA 1.00")[58]
        send_order(self.bolt, f"LIFT-{step}", "buy 10 ALFA 10.00")
        assert next_report(self.acme, ("FIRST", "SECOND")[step], status="2")[32] == "10"
        _, repeated = call(f"{venue.ledger_url}/v1/operations", self.treasury, DEPOSIT)
        assert (repeated["transaction"], repeated["duplicate"]) == (self.deposit, True)
        expected = {"USD": f"{10_000_087 + 100 * step}.00", "ALFA": str(99_990 - 10 * step), "RAIN": "50"}
        wait_for(lambda: read_balances(venue, self.treasury), expected)
        _, listed = wait_until(lambda: self._call(venue, "orders?symbol=GAMA"), lambda reply: reply[0] == 200)
        resting = {order["client_order_id"]: order["order_id"] for order in listed["orders"]}
        assert sorted(resting) == ["WEB-1", "WEB-2"][step:]
        async with open_member(venue, self.trader) as member:  # the monitor that has entered it no longer exists
            await member.expect("DELETE", f"orders/{resting[min(resting)]}")

        for token, refusal in zip(self.stopped_tokens, ("KILL_SWITCH", "disabled"), strict=True):
            async with open_member(venue, token) as member:
                assert refusal in str(await member.call("POST", "orders", build_order()))
        assert "KILL" in await rest(await venue.logged_on("CRUX-2"), f"KILLED-{step}", "buy 1 ALFA 1.00")
        await check_cancel_on_disconnect(venue, f"GONE-{step}")


async def check_cancel_on_disconnect(venue: RunningVenue, cl_ord_id: str) -> None:
    crux = await venue.logged_on("CRUX-1", fields="8013=Y|")
    await crux.send(crux.frame("D", f"11={cl_ord_id}|55=GAMA|54=1|60={utc_now()}|38=1|40=2|44=2.00|59=0|"))
    assert "|150=0|" in (await crux.until(f"|11={cl_ord_id}|"))[-1]
    await crux.heartbeat("READ")
    crux.vanish()
    wait_until(lambda: cl_ord_id not in venue.output("admin", "orders", "--participant", "CRUX"))


@pytest.mark.soak
async def test_a_venue_moves_to_a_cluster_and_back_with_everything(tmp_path: Path, postgres: PostgresServer) -> None:  # noqa: F811
    first = create_venue(tmp_path, add_second_disk(tmp_path), append=CONTRACT + DEFAULT_CLOCK)
    cluster, last, backups = first.as_cluster("cluster", nodes=3), first.as_host("last"), str(tmp_path / "backups")
    with ExitStack() as stack:
        with cluster.running_servers():
            with first.running() as venue:
                market = Market(stack, venue, tmp_path, postgres.create_schema())
                for count in range(3):  # so that the matchers remember a fencing token above the first
                    await check_cancel_on_disconnect(venue, f"EARLY-{count}")
                (tmp_path / "digests").write_text(venue.output("backup", "--add", backups))
                assert "the venue is running; stop it" in try_move(first, cluster).stderr
                assert "the venue can move" in move(first, cluster, "--prepare")
                send_order(market.acme, "LATE", "buy 1 DLTA 10.00")
            assert "take a new backup" in move(first, cluster)
        for refused in (first.run("run"), first.run("backup", "--add", backups), first.run("admin", "kill", "venue")):
            assert refused.returncode
            assert f"the venue has moved to {cluster.config} (generation 1)" in refused.stderr

        with cluster.running() as venue:
            await market.carry_on(venue, 0)
            # On the old host, the new config may name the old data directory.
            assert "kill switch" in cluster._replace(data=first.data).run("admin", "kill", "session", "ACME-2").stdout
            assert "was taken before the venue moved" in cluster.run("backup", "--add", backups).stdout
            move(cluster, last, "--prepare")
        with cluster.running_servers():
            move(cluster, last)
            node = cluster._replace(data=cluster.data / "n1")
            for refused in (cluster.run("backup", "--add", backups), node.run("run", "--node", "n1")):
                assert refused.returncode
                assert f"is retired, because the venue has moved to {last.config}" in refused.stderr

        with last.running() as venue:
            await market.carry_on(venue, 1)
            venue.output("admin", "instrument", "settle", "RAIN", "--price", "1", "--confirm")
            wait_for(lambda: read_balances(venue, market.treasury)["USD"], "10000237.00")
            market.ingestion.wait_for(lambda: len(market.ingestion.fills()), 3)
            market.ingestion.wait_until_healthy()
            assert "was taken before the venue moved" in venue.output("backup", "--add", backups)
            venue.assert_no_role_failed()
    for client in (market.acme, market.bolt):
        assert client.rejected == []
        assert not any(is_reset for _, _, is_reset in client.logons)
    audit = last.run("audit", "--verify", str(tmp_path / "digests"))
    assert audit.returncode == 0, audit.stdout + audit.stderr


async def trade(venue: RunningVenue) -> FixClient:
    """Leave ACME with a fill and an offer."""
    acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
    await rest(acme, "OFFER", "sell 20 GAMA 10.00")
    await fill(bolt, "BEFORE", "buy 10 GAMA 10.00")
    await acme.until("|32=10|")
    await acme.heartbeat("JOURNALED")
    return acme


async def check_offer_trades(venue: RunningVenue, acme: FixClient) -> None:
    await fill(await venue.logged_on("BOLT-1"), "AFTER", "buy 10 GAMA 10.00")
    assert values(await acme.until("|39=2|"), 11)[-1] == "OFFER"


async def is_open(place: Place) -> bool:
    """Return whether the venue's processes can read the log of the command partition in a place."""
    address = observer_config(load_venue(place.config, place.port_base), place.data).jetstream
    try:
        if address is None:
            place.read()
        else:  # a history would wait for an incomplete log
            async with connect(address, OBSERVER) as connection:
                await until(lambda: connection.connected)
                await NatsLogReader(connection, "command").fetch_info()
    except CommandError, ConnectionError, LogError:
        return False
    return True


async def test_a_move_that_is_killed_at_any_step_leaves_one_side_and_can_be_completed(tmp_path: Path) -> None:
    first = create_venue(tmp_path, add_second_disk(tmp_path))
    cluster, last = first.as_cluster("cluster", nodes=1), first.as_host("last")
    with first.running() as venue:
        acme = await trade(venue)
    with cluster.running_servers():
        for old, new in ((first, cluster), (cluster, last)):
            steps = kill_at_each_step(list_move_arguments(old, new), tmp_path / "steps")
            states = [(await is_open(old), await is_open(new)) for _ in steps]
            assert list(dict.fromkeys(states)) == [(True, False), (False, False), (False, True)]
            assert states == sorted(states, key=lambda it: (not it[0], it[1])), "no side opens again"
    with last.running() as venue:
        await check_offer_trades(venue, await venue.logged_on_again(acme))
    assert last.run("audit").returncode == 0


@pytest.mark.soak
async def test_a_crashed_venue_moves_with_its_pending_kill_switch_and_skips_sequence_numbers(tmp_path: Path) -> None:
    first = create_venue(tmp_path, *SPREAD, append=SEQUENCER_2, layout="separate")
    cluster = create_venue(tmp_path / "plain").as_cluster("cluster", nodes=1)._replace(port_base=first.port_base)
    with first.running() as venue:
        acme = await trade(venue)
        children = venue.pids()
        with venue.paused("gateway-1"):
            venue.kill(*children)
            venue.stop(signal.SIGKILL)
    assert "PENDING" in first.run("admin", "kill", "participant", "CRUX").stderr
    assert f"the new cluster's server nats://127.0.0.1:{first.port_base + 41} cannot" in try_move(first, cluster).stderr
    with cluster.running_servers():
        assert "the pending kill switch of participant CRUX is in force" in move(first, cluster)
    with cluster.running() as venue:
        venue.wait_until_healthy()
        again = await FixClient.connect(venue.order_entry_port, "ACME-1", acme.number)
        await again.log_on("98=0|108=30|554=demo|")
        # A power failure could have lost the journal's last records, and a member refuses a number that it has had.
        assert numbers(await again.frames(1))[0] > acme.last_received() + 1000
        await check_offer_trades(venue, again)
        assert "KILL" in await rest(await venue.logged_on("CRUX-1"), "KILLED", "buy 1 ALFA 1.00")


def wait_until_overtaken(place: Place) -> None:
    """Wait until retention has removed all that the venue has now."""
    end = place.read().partitions["sym-2"].end
    wait_until(lambda: place.read().find_floors().get("sym-2"), lambda floor: floor and floor.end > end, interval_s=1)


@pytest.mark.soak
async def test_a_venue_moves_on_and_on_while_retention_removes_its_history(tmp_path: Path) -> None:
    limits = "\n[limits]\nhistory_s = 1\nsegment_blocks = 100\ncheckpoint_s = 1\n"
    first = create_venue(tmp_path, ("[durability]\n", '[durability]\nhistory = "remove"\n'), append=limits)
    small, large = first.as_cluster("small", nodes=1), first.as_cluster("large", nodes=3, generation=2)
    small.config.write_text(f"{small.config.read_text()}nats_port = 9044\nroute_port = 9054\n")
    places = [first, small, large, first.as_host("last")]
    with first.running() as venue:
        acme = await trade(venue)
    for old, new in pairwise(places):
        with ExitStack() as servers:
            if new.is_cluster:
                servers.enter_context(new.running_servers())
            with old.running() as venue:
                venue.wait_until_healthy()
                move(old, new, "--prepare")
                wait_until_overtaken(old)
                assert old.run("backup", "--add", str(tmp_path / "backups")).returncode in (0, 4)
                venue.assert_no_role_failed()
            if old.is_cluster:
                servers.enter_context(old.running_servers())
            move(old, new)
    with places[-1].running() as venue:
        await check_offer_trades(venue, await venue.logged_on_again(acme))
        venue.wait_until_healthy()


def test_a_prepare_that_outlives_the_move_cannot_close_the_cluster(tmp_path: Path) -> None:
    first = create_venue(tmp_path, layout="single")
    cluster = first.as_cluster("cluster", nodes=1)
    with first.running():
        pass
    with cluster.running_servers():
        move(first, cluster, "--prepare")
        late = open_copy(VenueDeployment(load_venue(cluster.config, cluster.port_base), cluster.data))
        note = late.load_note()
        move(first, cluster)
        with pytest.raises(CopyTakenError):
            late.save_note(note)
        assert cluster.read().partitions
