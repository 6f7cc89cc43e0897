"""Records the same short day on one host and on a cluster: the config, all of the data directory and two backups.

A golden log has every kind of record, but only the local engine's log. These samples have what surrounds it, and what
the members and consumers keep in order to continue.
"""

import asyncio
import os
import signal
from hashlib import sha256
from pathlib import Path
from typing import Any

from ordinal import Client
from tests.golden.releases.samples import in_the_past, write_notes
from tests.kit.configs import adapt_to_release, set_trial
from tests.kit.fix_client import values
from tests.kit.joining import format_url
from tests.kit.member_client import add_token
from tests.kit.moves import Place, choose_place
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, call
from tests.kit.waiting import wait_until
from tests.ordinal.dropcopy.system.deployment import Deployment
from tests.ordinal.history.audit.outsider import select_lines
from tests.tidy.sources import ROOT

PASSWORD = "the password of the sample"
VIEWER = "the-token-of-a-viewer-in-the-sample"
TAPE = "api/v1/admin/streams/sym-1/records?stream=tape"
_VENUE = """\
[venue]
name = "sample"
id = "5a3b1e5a3b1e5a3b1e5a3b1e5a3b1e00"
credentials = "credentials.toml"
require_credit_check = true
"""
_HOST = """\
layout = "single"

[limits]
segment_bytes = 1_048_576
"""
_CLUSTER = """\
engine = "jetstream"

[node]
n1 = { host = "127.0.0.1", nats_port = 9041, route_port = 9051 }
n2 = { host = "127.0.0.1", nats_port = 9042, route_port = 9052 }
n3 = { host = "127.0.0.1", nats_port = 9043, route_port = 9053 }

[partition.sym-1]
[partition.user-1]
[partition.clearing]

[process.services]
node = "n1"
runs = ["gateway", "ledger", "monitor"]
order_entry_port = 9001
drop_copy_port = 9002
market_data_port = 9003
ledger_port = 9070
http_port = 9080

[process.decoders-a]
node = "n2"
runs = [
    "matcher:sym-1:a", "partitioner:sym-1:a", "marketdata:sym-1:a", "clearer:sym-1:a", "clock:sym-1:a",
    "transactor:clearing:a", "risk:clearing:a", "clock:clearing:a",
]

[process.decoders-b]
node = "n3"
runs = [
    "matcher:sym-1:b", "partitioner:sym-1:b", "marketdata:sym-1:b", "clearer:sym-1:b", "clock:sym-1:b",
    "transactor:clearing:b", "risk:clearing:b", "clock:clearing:b",
]
"""
"""One process for each node costs half as much as the standard layout, which release 1.5 also lacks for a cluster."""
_ENTITIES = """
[[asset]]
name = "USD"
scale = 2

[[instrument]]
symbol = "ALFA"
tick = "0.01"
lot = "1"
largest_order = 1000

[[instrument]]
symbol = "BETA"
tick = "0.01"
lot = "1"
largest_order = 1000

[[participant]]
name = "ACME"
opening_balances = { ALFA = 100 }

[[participant]]
name = "BOLT"
opening_balances = { USD = 1000 }

[[participant]]
name = "CRUX"

[[session]]
comp_id = "ACME-1"
participant = "ACME"

[[session]]
comp_id = "ACME-DC"
participant = "ACME"
purpose = "drop_copy"
feed_heartbeat_s = 1
"""
_CREDENTIALS = """\
[secrets]
jetstream = "{secret}"

[passwords]
ACME-1 = "{password}"
ACME-DC = "{password}"

[tokens.viewer]
sha256 = "{viewer}"
role = "viewer"
"""
_INGESTER = f"""\
source.connect = "venue.example:9002"
source.sender_comp_id = "ACME-DC"
source.target_comp_id = "ORDINAL"
source.password = "{PASSWORD}"
profile.name = "ordinal"
booking.default_account = "ACME"
monitoring.staleness_limit_s = 10
"""


def _check(place: Place, command: str, *arguments: str) -> str:
    done = place.run(command, *arguments)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def format_config(engine: str) -> str:
    """Return the venue's config. `engine` continues the table `[venue]`, and may add others."""
    return _VENUE + engine + _ENTITIES


def add_backup(place: Place) -> str:
    """Add a backup to the sample's folder, and return the command's output."""
    return _check(place, "backup", "--add", str(place.config.with_name("backups")))


def add_second_disk(place: Place) -> Place:
    """Return the place with the sample's second disk. That needs an absolute path, which no stored config may have."""
    disk = f'\n[durability]\nsecond_disk = "{place.data.with_name("second-disk")}"\n'
    config = set_trial(place.beside("two-disks", place.config.read_text() + disk).config, True)  # both are on one disk
    return place._replace(config=adapt_to_release(config, Path(os.environ.get("PYTHONPATH") or ROOT)))


def _write_config(sample: Path, engine: str) -> Place:
    password = ordinal("hash-password", stdin=PASSWORD).stdout.strip()
    credentials = _CREDENTIALS.format(secret="5" * 64, password=password, viewer=sha256(VIEWER.encode()).hexdigest())
    (sample / "credentials.toml").touch(0o600)
    (sample / "credentials.toml").write_text(credentials)
    (sample / "venue.toml").write_text(format_config(engine))
    return choose_place(sample / "venue.toml", sample / "data")


async def _enter_offers(venue: RunningVenue, bolt: Client) -> dict[str, Any]:
    """Have ACME offer 10 and then 5 at one price, see 4 of them bought, and log off."""
    acme = await venue.logged_on("ACME-1", PASSWORD, heart_bt_int=300)
    await acme.order("FIRST", "sell 10 ALFA 10.00")
    await acme.order("SECOND", "sell 5 ALFA 10.00")
    order_ids = values(await acme.until("|11=SECOND|"), 37)
    bolt.buy("ALFA", 4, "10.00", client_order_id="BUYS-4")
    await acme.until("|32=4|")
    await acme.log_off(acknowledges=True)
    return {"order_ids": order_ids, "next_out": acme.number, "next_in": acme.last_received() + 1}


def _trade(venue: RunningVenue, place: Place, books: Path) -> dict[str, Any]:
    """Trade 4 ALFA, which everyone sees, and take a backup. Then trade 2 more, which only the buyer sees."""
    token = add_token(venue, "bolt", "BOLT")
    with Client(format_url(venue), token) as bolt:
        books.mkdir()
        with Deployment(books, _INGESTER, "sqlite:///dropcopy.db", venue.drop_copy_port) as ingester:
            ingester.start()
            ingester.wait_until_healthy()
            notes = asyncio.run(_enter_offers(venue, bolt))
            ingester.wait_for(lambda: len(ingester.fills()), 1)
            assert ingester.stop("run", signal.SIGTERM) == 0
        _, page = call(f"{format_url(venue)}/{TAPE}", VIEWER)
        notes |= {
            "token": token,
            "cursor": bolt.get_cursor(),
            "tape": f"from={page['next']}&last_time={page['last_time']}",
        }
        add_backup(place)

        bolt.buy("ALFA", 2, "10.00", client_order_id="BUYS-2")
        bolt.buy("ALFA", 3, "9.50", client_order_id="BID", time_in_force="gtc")
        _check(place, "ledger", "deposit", "BOLT", "250", "USD", "--ref", "wire-1")
        wait_until(lambda: bolt.get_balances()["USD"].total == 1190)
    digests = select_lines(add_backup(place), "digest")
    place.config.with_name("digests.txt").write_text("".join(f"{line}\n" for line in digests))
    return notes


def _record_day(place: Place, running: Place, scratch: Path) -> None:
    _check(running, "create")
    with RunningVenue(place.data, running.config, log=scratch / "venue.log", port_base=place.port_base) as venue:
        venue.wait_for_banner()
        write_notes(place.config.parent, _trade(venue, place, place.config.with_name("books")))


def record_cluster(sample: Path, scratch: Path) -> None:
    """Record three nodes on the real clock, because a NATS server ignores libfaketime."""
    place = _write_config(sample, _CLUSTER)
    _record_day(place, place, scratch)


def record_host(sample: Path, scratch: Path) -> None:
    """Record a host with two disks and two pending commands, and a restored directory that has not been started."""
    with in_the_past(scratch):
        place = _write_config(sample, _HOST)
        _record_day(place, running := add_second_disk(place), scratch)
        for command in (("instrument", "halt", "BETA"), ("kill", "participant", "CRUX")):
            pending = running.run("admin", *command, "--why", "given while the venue was down")
            assert "PENDING" in pending.stdout + pending.stderr
        running.config.unlink()
        backup = max((sample / "backups").iterdir())
        _check(place._replace(data=sample / "restored"), "restore", str(backup), "--why", "a drill")
