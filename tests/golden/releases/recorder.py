"""Records the golden log of this release, for `python -m tests.golden.releases`.

It upgrades the venue of the previous golden log, and continues its trading day with everything that this release adds.
The file holds a backup, the digests that its audit printed, the record schemas, and two more backups: one after a
restore, and one after retention has removed records.
"""

import asyncio
import os
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path
from unittest import mock

from packaging.version import Version

from tests.kit import fix_client
from tests.kit.fake_clock import FakeClock
from tests.kit.fix_client import FixClient
from tests.kit.moves import choose_place, move
from tests.kit.operations import edit_config
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import wait_until
from tests.tidy.sources import ROOT

DIRECTORY = Path(__file__).parent
RELEASES = sorted((path.name.removesuffix(".tar.xz") for path in DIRECTORY.glob("*[0-9].tar.xz")), key=Version)
"""Those with a golden log. The name of a sample ends with its kind instead."""
POST_ONLY = "18=6|"


def unpack(name: str, directory: Path) -> Path:
    """Unpack a golden log or a sample into a new subdirectory, and return that."""
    (directory / name).mkdir()
    subprocess.run(["tar", "-xf", DIRECTORY / f"{name}.tar.xz", "-C", directory / name], check=True)
    return directory / name


def copy_as_data(backup: Path, data: Path) -> None:
    """Make a data directory that continues a backup's log, without the effects of a restore."""
    shutil.copytree(backup / "log", data / "log")
    (data / "has-run").touch()  # a venue with an ID would refuse the log as an incomplete copy


@contextmanager
def using(clock: FakeClock) -> Iterator[None]:
    """Give this clock to the venue, its commands and the FIX clients, so that the log never ages."""
    with clock.installed(), mock.patch.object(fix_client, "utc_now", clock.format_time):
        yield


def admin(venue: RunningVenue, command: str) -> None:
    venue.output("admin", *shlex.split(command), "--why", "for the golden log")


def format_terms(terms: str) -> str:
    """Return the FIX fields of a GTC limit order in ZETA. `terms` are such as `sell 10 105`: side, quantity, price."""
    side, quantity, price = terms.split()
    return f"55=ZETA|54={1 if side == 'buy' else 2}|60={fix_client.utc_now()}|38={quantity}|40=2|44={price}|59=1|"


async def expect(client: FixClient, cl_ord_id: str, expected: str) -> None:
    """Check the first reply to a request."""
    *_, reply = await client.until(f"|11={cl_ord_id}|")
    assert expected in reply, reply


async def enter(client: FixClient, cl_ord_id: str, terms: str, options: str = "") -> None:
    """Send an order that must be accepted."""
    await client.send(client.frame("D", f"11={cl_ord_id}|{format_terms(terms)}{options}"))
    await expect(client, cl_ord_id, "|150=0|")


async def replace(client: FixClient, order: str, cl_ord_id: str, terms: str, expected: str, options: str = "") -> None:
    """Send a replace of the order with the ClOrdID `order`, and check the first reply."""
    await client.send(client.frame("G", f"11={cl_ord_id}|41={order}|{format_terms(terms)}{options}"))
    await expect(client, cl_ord_id, expected)


async def cancel(client: FixClient, order: str, side: str) -> None:
    await client.cancel(f"CANCELS-{order}", order, side, "ZETA")
    await expect(client, f"CANCELS-{order}", "|150=4|")


async def trade(seller: FixClient, buyer: FixClient, price: int) -> None:
    await enter(seller, f"SELLS-AT-{price}", f"sell 1 {price}")
    await enter(buyer, f"BUYS-AT-{price}", f"buy 1 {price}")
    await buyer.until("|39=2|")


def list_instruments(venue: RunningVenue) -> None:
    """List ZETA, and a contract whose `max_price` cuts off its band. The second command's author has used sudo."""
    units = "--partition sym-1 --tick 0.01 --lot 1 --largest-order 1000000 --price-band 10"
    admin(venue, f"instrument add ZETA {units} --reference-price 100 --max-position 1000000")
    with mock.patch.dict(os.environ, SUDO_USER="ana"):
        admin(venue, f"instrument add MIST {units} --reference-price 0.90 --cash-settled --max-price 1")


async def refuse_replaces_for_limits(venue: RunningVenue, seller: FixClient) -> None:
    """Have the band and three limits each reject a replace, which cancels its offer."""
    admin(venue, "participant change CRUX --set max_notional=2000")
    admin(venue, "instrument change ZETA --set min_notional=500")
    for name, terms, code in (
        ("BAND", "sell 10 120", "PRICE_OUTSIDE_BAND"),
        ("LARGEST-ORDER", "sell 2000000 106", "QUANTITY_TOO_LARGE"),
        ("MAX-NOTIONAL", "sell 100 106", "NOTIONAL_TOO_LARGE"),
        ("MIN-NOTIONAL", "sell 4 105", "NOTIONAL_TOO_SMALL"),
    ):
        await enter(seller, name, "sell 10 105")
        await replace(seller, name, f"BREAKS-{name}", terms, f"|58={code}")
    admin(venue, "participant change CRUX --unset max_notional")
    admin(venue, "instrument change ZETA --unset min_notional")


async def refuse_replace_for_expiry(seller: FixClient) -> None:
    """Send a replace whose ExpireTime has passed, which cancels its offer."""
    await enter(seller, "EXPIRY", "sell 10 105")
    terms = format_terms("sell 10 106").replace("59=1|", "59=6|126=20200101-00:00:00|")
    await seller.send(seller.frame("G", f"11=HAS-EXPIRED|41=EXPIRY|{terms}"))
    await expect(seller, "HAS-EXPIRED", "|58=INVALID_EXPIRY")


async def overtake_waiting_order(venue: RunningVenue, buyer: FixClient) -> None:
    """Send a bid that waits for funds while the ledger is paused. Lower another bid, which does not wait behind it."""
    await enter(buyer, "BID", "buy 10 95")
    with venue.paused(*venue.find_all("transactor:clearing:a", "transactor:clearing:b")):
        await buyer.send(buyer.frame("D", f"11=WAITS|{format_terms('buy 200000 92')}"))
        await replace(buyer, "BID", "RETREATS", "buy 10 94", "|150=5|")
    await expect(buyer, "WAITS", "|58=INSUFFICIENT_CREDIT")


async def refuse_replaces_for_book_and_funds(seller: FixClient, buyer: FixClient) -> None:
    """Have a post-only replace meet the bid at 94, and then have that bid's own replace exceed its member's funds."""
    await enter(seller, "POST-ONLY", "sell 10 105", POST_ONLY)
    await replace(seller, "POST-ONLY", "WOULD-TRADE", "sell 4 94", "|58=POST_ONLY_WOULD_TRADE", POST_ONLY)
    await cancel(seller, "POST-ONLY", "sell")
    await replace(buyer, "RETREATS", "LACKS-FUNDS", "buy 200000 93", "|58=INSUFFICIENT_CREDIT")


async def refuse_replaces_for_phases(venue: RunningVenue, seller: FixClient) -> None:
    """Try to raise one offer during a halt, and another after the close."""
    for name in ("HALT", "CLOSE"):
        await enter(seller, name, "sell 10 105")
    admin(venue, "instrument halt ZETA")
    await replace(seller, "HALT", "WHILE-HALTED", "sell 10 106", "|58=INSTRUMENT_HALTED")
    admin(venue, "phase closed ZETA")
    await replace(seller, "CLOSE", "WHILE-CLOSED", "sell 10 106", "|58=MARKET_CLOSED")


async def cross_post_only_orders(venue: RunningVenue, seller: FixClient, buyer: FixClient) -> None:
    """In an auction with a time limit, enter two post-only orders and make them cross. They trade in the uncross."""
    admin(venue, "phase reopening-auction ZETA --for 600")
    await enter(seller, "AUCTION-OFFER", "sell 1 102", POST_ONLY)
    await enter(buyer, "AUCTION-BID", "buy 1 99", POST_ONLY)
    await replace(buyer, "AUCTION-BID", "CROSSES", "buy 1 102", "|150=5|", POST_ONLY)
    admin(venue, "phase continuous ZETA")
    await buyer.until("|39=2|")


async def extend_volatility_auction(venue: RunningVenue, seller: FixClient, buyer: FixClient) -> None:
    """Have a price far below the band start a volatility auction and extend it. Then end that without a trade."""
    admin(venue, "instrument change ZETA --set volatility_auction_s=600")
    await enter(buyer, "LOW-BID", "buy 1 2")
    await enter(seller, "LOW-OFFER", "sell 1 2")
    admin(venue, "phase continuous ZETA")
    await cancel(seller, "LOW-OFFER", "sell")
    await cancel(buyer, "LOW-BID", "buy")
    admin(venue, "phase continuous ZETA")


async def trade_before_move(venue: RunningVenue) -> None:
    """Trade 3 ZETA, and leave an offer. CRUX sells, and BOLT, whose funds are checked, buys."""
    crux, bolt = await venue.logged_on("CRUX-1", heart_bt_int=300), await venue.logged_on("BOLT-1", heart_bt_int=300)
    await trade(crux, bolt, 100)  # ends the wide band
    await trade(crux, bolt, 101)  # only moves the band, which needs no record
    await refuse_replaces_for_limits(venue, crux)
    await refuse_replace_for_expiry(crux)
    await overtake_waiting_order(venue, bolt)
    await refuse_replaces_for_book_and_funds(crux, bolt)
    await refuse_replaces_for_phases(venue, crux)
    await cross_post_only_orders(venue, crux, bolt)
    await extend_volatility_auction(venue, crux, bolt)
    await enter(crux, "MOVES", "sell 10 109")
    await crux.log_off()
    await bolt.log_off()


async def trade_after_move(venue: RunningVenue) -> None:
    """In safe mode, lower the offer that has moved to 4 ZETA. Then leave safe mode, and trade those."""
    crux, bolt = await venue.logged_on("CRUX-1", heart_bt_int=300), await venue.logged_on("BOLT-1", heart_bt_int=300)
    # Safe mode hides that this one is wrong in itself, because its MaxFloor(111) exceeds its quantity.
    await replace(crux, "MOVES", "WRONG-IN-ITSELF", "sell 5 109", "|58=SAFE_MODE", "111=9|")
    await replace(crux, "MOVES", "DURING-SAFE-MODE", "sell 4 109", "|58=SAFE_MODE")
    admin(venue, "leave-safe-mode --confirm")
    await enter(bolt, "TAKES-THE-MOVED-OFFER", "buy 4 109")
    await bolt.until("|39=2|")
    await crux.log_off()
    await bolt.log_off()


def move_to_cluster_and_back(data: Path, config: Path) -> Path:
    """Return the new data directory. The cluster does not trade, because a NATS server ignores the fake clock."""
    first = choose_place(config, data)
    cluster, last = first.as_cluster("cluster", nodes=1), first._replace(data=data.with_name("moved"))
    with cluster.running_servers():
        move(first, cluster)
        move(cluster, last)
    return last.data


def use_additions(data: Path, config: Path) -> RunningVenue:
    """Use each rule, record kind, option, value and file that this release adds. Return the stopped venue."""
    with running_venue(data, config) as venue:
        venue.wait_until_healthy()
        list_instruments(venue)
        asyncio.run(trade_before_move(venue))
    with running_venue(move_to_cluster_and_back(data, config), config, None, "--safe-mode") as venue:
        asyncio.run(trade_after_move(venue))
        venue.wait_for_events("segment archived")  # a move writes no archives, and the backup needs some
        venue.wait_until_healthy()
    return venue


def record_restore(data: Path, config: Path, release: Path) -> None:
    """Restore the backup and back it up again. The next release does not continue this log, whose orders are gone."""
    restored = ordinal("restore", str(config), str(release / "backup"), "--data", str(data))
    assert restored.returncode == 0, restored.stdout + restored.stderr
    with running_venue(data, config) as venue:
        admin(venue, "leave-safe-mode --confirm")
    venue.output("backup", str(release / "after-restore"))


def record(directory: Path, previous: Path, release: Path) -> None:
    copy_as_data(previous / "backup", directory / "data")
    config = shutil.copytree(previous / "backup/config", directory / "config") / "venue.toml"
    venue = use_additions(directory / "data", config)
    venue.output("backup", str(release / "backup"))
    audit = ordinal("audit", str(release / "backup"))
    assert audit.returncode == 0, audit.stdout + audit.stderr
    digests = [line for line in audit.stdout.splitlines(keepends=True) if line.startswith("digest ")]
    (release / "digests.txt").write_text("".join(digests))
    shutil.copy(ROOT / "docs/reference/records.md", release)
    record_restore(directory / "restored", config, release)

    # Retention keeps what the last checkpoints need, and a new decoder has written only a few.
    edit_config(config, ('history = "archive"', 'history = "remove"'), ("checkpoint_s = 3600", "checkpoint_s = 2"))
    with running_venue(venue.data, config) as venue:
        wait_until(lambda: [event for event in venue.poll_events("segment archived") if event["history"] == "remove"])
    done = venue.run("backup", str(release / "after-removal"))
    assert done.returncode == 4, done.stderr  # the removed records are not proved


def record_log(release: Path, scratch: Path) -> None:
    clock = FakeClock(scratch)
    clock.set_shift(len(RELEASES) * timedelta(minutes=5))  # after the previous release's part of the day
    with using(clock):
        record(scratch, unpack(RELEASES[-1], scratch), release)
