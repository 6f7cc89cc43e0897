"""A host and a cluster of each release continue from their data directories, and from their backups.

venue_sample.py has the day that they have recorded. ACME has offered 10 and then 5 ALFA at 10.00, and BOLT has bought 4
and then 2 of them. ACME's session, its drop-copy ingestion and the stored cursors have seen only the first trade.
"""

import json
import re
from datetime import UTC, datetime
from pathlib import Path

import pytest

from ordinal import Client
from tests.golden.releases.ingester import Ingester
from tests.golden.releases.recorder import admin, unpack
from tests.golden.releases.samples import list_samples, read_notes
from tests.golden.releases.venue_sample import PASSWORD, TAPE, VIEWER, add_backup, add_second_disk, format_config
from tests.kit.fix_client import FixClient, numbers, values
from tests.kit.joining import format_url
from tests.kit.moves import Place, choose_place
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, call
from tests.kit.waiting import until_equal, wait_for

pytestmark = pytest.mark.long

HOSTS, CLUSTERS = list_samples("host"), list_samples("cluster")


def open_sample(name: str, directory: Path) -> Place:
    sample = unpack(name, directory)
    return choose_place(sample / "venue.toml", sample / "data")


def read_totals(client: Client) -> dict[str, str]:
    return {asset: str(balance.total) for asset, balance in client.get_balances().items()}


def list_fills(client: Client) -> list[str]:
    return [f"{it.client_order_id} {it.quantity} {it.price}" for it in reversed(client.list_fills(limit=None))]


def summarize_fills(frames: list[str]) -> list[tuple[str, ...]]:
    """Return the OrderID, LastQty and LeavesQty of each fill."""
    fills = [frame for frame in frames if "|150=F|" in frame]
    return list(zip(values(fills, 37), values(fills, 32), values(fills, 151), strict=True))


def format_day(seconds: float) -> str:
    return f"{datetime.fromtimestamp(seconds, UTC):%F}"


def list_logged_orders(venue: RunningVenue) -> list[str]:
    """Return the day, direction and ClOrdID of ACME's orders and reports in the message log, sorted."""
    messages = map(json.loads, venue.output("messages", "ACME-1", "--json").splitlines())
    fields = ((message, field) for message in messages for field in message.get("fields", ()))
    return sorted(
        f"{format_day(it['time'] / 1e9)} {it['kind']} {field['value']}" for it, field in fields if field["tag"] == "11"
    )


def read_backup_day(venue: RunningVenue) -> str:
    found = re.search(r"^ordinal_last_backup_time_seconds (.+)", venue.http("/metrics")[1], re.MULTILINE)
    return format_day(float(found[1])) if found else ""


def complete_upgrade(cluster: Place) -> None:
    """Activate any new decoder versions (docs/venue/rolling-upgrade.md, "Upgrade a stopped cluster")."""
    done = cluster._replace(data=cluster.data / "n1").run("process", "operator")
    assert done.returncode == 0, done.stdout + done.stderr


async def continue_trading(venue: RunningVenue) -> None:
    """Have BOLT buy 5 more. Everyone continues from where they were, and gets each trade once."""
    sample = venue.config.parent
    notes = read_notes(sample)
    admin(venue, "accept-clock")
    first, second = notes["order_ids"]
    acme = await FixClient.connect(venue.order_entry_port, "ACME-1", notes["next_out"])
    await acme.log_on(f"98=0|108=300|554={PASSWORD}|789={notes['next_in']}|")
    missed = await acme.until("|32=2|")
    assert (numbers(missed)[0], summarize_fills(missed)) == (notes["next_in"], [(first, "2", "4")])
    await acme.send(acme.frame("2", "7=2|16=4|"))
    assert values(await acme.until("|32=4|"), 11) == ["FIRST", "SECOND", "FIRST"]

    with Client(format_url(venue), notes["token"]) as bolt:
        assert [(it.client_order_id, str(it.open_quantity), str(it.price)) for it in bolt.list_orders()] == [
            ("BID", "3", "9.50")
        ]
        bolt.buy("ALFA", 5, "10.00", client_order_id="BUYS-5")
        assert summarize_fills(await acme.until("|32=1|")) == [(first, "4", "0"), (second, "1", "4")]
        fills = (event.fill for event in bolt.follow_events(notes["cursor"], timeout_s=60) if event.fill)
        assert [next(fills).quantity for _ in range(3)] == [2, 4, 1]
        assert list_fills(bolt) == ["BUYS-4 4 10.00", "BUYS-2 2 10.00", "BUYS-5 4 10.00", "BUYS-5 1 10.00"]
        assert read_totals(bolt) == {"ALFA": "11", "USD": "1140.00"}

    status, page = call(f"{format_url(venue)}/{TAPE}&{notes['tape']}", VIEWER)
    assert status == 200, page
    assert [it["payload"]["quantity"] for it in page["records"] if it["kind"] == "trade"] == [2, 4, 1]

    ingester = Ingester(sample / "books", f"sqlite:///{sample}/books/dropcopy.db")
    async with ingester.running(f"{venue.host}:{venue.drop_copy_port}"):
        await until_equal(lambda: ingester.list_rows("fills", "quantity price"), ["4 10", "2 10", "4 10", "1 10"])
        await until_equal(ingester.list_problems, [])  # the feed heartbeats agree


def verify_latest_backup(sample: Path) -> None:
    """Audit it in full, which must reproduce the digests that the release has published."""
    audit = ordinal("audit", str(max((sample / "backups").iterdir())), "--verify", str(sample / "digests.txt"))
    assert audit.returncode == 0, audit.stdout + audit.stderr


async def reopen(venue: RunningVenue) -> None:
    """Leave the safe mode of a restored venue, and trade 1 ALFA at 11.00."""
    assert "SAFE MODE " in venue.printed
    for command in ("accept-clock", "leave-safe-mode --confirm", "instrument resume ALFA"):
        admin(venue, command)
    acme = await venue.logged_on("ACME-1", PASSWORD)
    await acme.order("AFTER-THE-RESTORE", "sell 1 ALFA 11.00")
    await acme.until("|11=AFTER-THE-RESTORE|")
    with Client(format_url(venue), read_notes(venue.config.parent)["token"]) as bolt:
        bolt.buy("ALFA", 1, "11.00", client_order_id="BUYS-1")  # the offers at 10.00 are canceled
        assert list_fills(bolt) == ["BUYS-4 4 10.00", "BUYS-2 2 10.00", "BUYS-1 1 11.00"]
        assert read_totals(bolt) == {"ALFA": "7", "USD": "1179.00"}


@pytest.mark.parametrize("name", HOSTS)
async def test_a_host_continues(name: str, tmp_path: Path) -> None:
    place = open_sample(name, tmp_path)
    with add_second_disk(place).running() as venue:
        assert list_logged_orders(venue) == [
            "2025-03-05 in FIRST",
            "2025-03-05 in SECOND",
            "2025-03-05 out FIRST",
            "2025-03-05 out FIRST",
            "2025-03-05 out SECOND",
        ]
        commands = venue.report("admin", "commands")["commands"]
        pending = [it for it in commands if it["why"] == "given while the venue was down"]
        assert {
            (it["kind"], it["details"].get("name") or it["details"]["symbol"], it["outcome"]) for it in pending
        } == {
            ("instrument_halted", "BETA", "accepted"),
            ("kill_switch_set", "CRUX", "accepted"),
        }
        wait_for(lambda: read_backup_day(venue), "2025-03-05")
        await continue_trading(venue)
        assert "it continues the audit" in add_backup(place)
    venue.assert_no_role_failed()
    venue.assert_no_events("checkpoint rejected")
    verify_latest_backup(place.config.parent)


@pytest.mark.parametrize("name", HOSTS)
async def test_a_host_completes_a_restore_that_the_release_has_begun(name: str, tmp_path: Path) -> None:
    place = open_sample(name, tmp_path)
    with place._replace(data=place.data.with_name("restored")).running() as venue:
        assert ": a drill\n" in venue.printed  # the reason for safe mode
        await reopen(venue)
    venue.assert_no_role_failed()


@pytest.mark.parametrize("name", CLUSTERS)
async def test_a_cluster_continues(name: str, tmp_path: Path) -> None:
    place = open_sample(name, tmp_path)
    with place.running() as venue:
        complete_upgrade(place)
        await continue_trading(venue)
        assert "it continues the audit" in add_backup(place)
    venue.assert_no_role_failed()
    venue.assert_no_events("checkpoint rejected")
    verify_latest_backup(place.config.parent)


@pytest.mark.parametrize("name", CLUSTERS)
async def test_the_backup_of_a_cluster_is_restored(name: str, tmp_path: Path) -> None:
    place = open_sample(name, tmp_path)
    # One node reads a backup as three do, at a third of the cost.
    engine = 'engine = "jetstream"\n[jetstream]\ngeneration = 1\nreplicas = 1\n[node.n1]\nhost = "127.0.0.1"\n'
    place = place.beside("restored", format_config(engine))
    with place.running_servers():
        restored = place.run("restore", str(max(place.config.with_name("backups").iterdir())))
        assert restored.returncode == 0, restored.stdout + restored.stderr
    with place.running() as venue:
        complete_upgrade(place)
        await reopen(venue)
    venue.assert_no_role_failed()
