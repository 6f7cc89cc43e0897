"""Tools and later starts work with entities that the log has and the config lacks."""

import asyncio
from pathlib import Path

import pytest

from exchange.hosting.engine import open_local_history
from exchange.record_text import record_to_json, record_to_line
from gateway.sessions.credentials import hashed_password
from tests.kit.configs import PASSWORD_HASH, write_demo
from tests.kit.operations import add_credentials, administer, apply
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import until, wait_until
from tests.ordinal.fix_tools.books import read_book

pytestmark = pytest.mark.long

PROJECTION = """
[projection.sessions]
partition = "sym-1"
records = "session_set"
"""
REFERENCES = """
[[account]]
name = "D1"
participant = "DUNE"

[[session]]
comp_id = "DUNE-DC"
participant = "DUNE"
purpose = "drop_copy"
scope_sessions = ["DUNE-1"]

[bots]
makers = ["DUNE-2"]
password = "demo"

[[bots.instrument]]
symbol = "ECHO"
price = "50"
volatility = "0.1"
"""


async def send_one_order(venue: RunningVenue) -> None:
    client = await venue.logged_on("DUNE-1", heart_bt_int=300)
    await client.order("A", "buy 1 ALFA 9.90")
    await client.until("|150=0|")
    await client.send(client.frame("5", ""))
    await client.until_closed()


@pytest.fixture(scope="module")
def stopped(tmp_path_factory: pytest.TempPathFactory) -> RunningVenue:
    """A stopped venue whose instrument ECHO, participant DUNE and its two sessions are only in the log."""
    directory = tmp_path_factory.mktemp("entities")
    with running_venue(directory / "data", write_demo(directory, append=PROJECTION, layout="single")) as venue:
        administer(venue, "instrument", "add", "ECHO", "--tick", "0.05", "--lot", "1", "--largest-order", "900")
        administer(venue, "participant", "add", "DUNE")
        for name in ("DUNE-1", "DUNE-2"):
            administer(venue, "session", "add", name, "--participant", "DUNE", stdin="demo\n")
        asyncio.run(send_one_order(venue))
    return venue


@pytest.mark.parametrize(
    ("typed", "names"),
    [
        ("book CONFIG --data DATA E", ["ECHO"]),
        ("admin CONFIG session reset --data DATA DU", ["DUNE-1", "DUNE-2"]),
        ("tail CONFIG user-1 --data DATA --stream sym-1/D", ["sym-1/DUNE"]),
    ],
)
def test_the_shell_completes_their_names(stopped: RunningVenue, typed: str, names: list[str]) -> None:
    words = typed.replace("CONFIG", str(stopped.config)).replace("DATA", str(stopped.data))
    asked = {"_ORDINAL_COMPLETE": "complete_bash", "COMP_WORDS": f"ordinal {words}"}
    asked["COMP_CWORD"] = str(len(typed.split()))
    done = ordinal(variables=asked)
    assert (done.stdout.split(), done.stderr) == (names, "")


def test_messages_knows_a_session_that_has_never_connected(stopped: RunningVenue) -> None:
    done = stopped.run("messages", "DUNE-2")
    assert (done.returncode, done.stderr) == (0, "DUNE-2: no messages have been logged\n")


def test_no_record_shows_a_hash(stopped: RunningVenue) -> None:
    log = open_local_history(stopped.data)
    records = [
        record
        for partition, stored in log.partitions.items()
        for stream in stored.stream_ends
        for record in log.stream_records(partition, stream)
    ]
    assert {"venue", "refdata", "projection/sym-1/sessions"} <= {record.stream for record in records}
    texts = [f"{record_to_line(record)} {record_to_json(record)}" for record in records]
    assert [text for text in texts if "$argon2" in text or b"$argon2".hex() in text] == []


def test_status_has_the_stored_sequence_numbers_after_a_restart(stopped: RunningVenue) -> None:
    def read_numbers() -> dict[str, tuple[int, int]]:
        rows = venue.report("status")["sessions"]
        return {row["name"]: (row["next_in"], row["next_out"]) for row in rows if row["next_in"]}

    with running_venue(stopped.data, stopped.config) as venue:
        assert wait_until(lambda: read_numbers().get("DUNE-1")) == (4, 5)
        assert read_numbers()["BOLT-DC"] == (1, 1)  # it has never logged on


async def test_the_files_and_the_bots_may_name_them(stopped: RunningVenue, tmp_path: Path) -> None:
    config = write_demo(tmp_path, append=PROJECTION + REFERENCES, layout="single")
    hashes = {"DUNE-1": hashed_password("by a start"), "DUNE-DC": PASSWORD_HASH, "GONE-1": PASSWORD_HASH}
    add_credentials(tmp_path, "".join(f'{name} = "{text}"\n' for name, text in hashes.items()))
    assert ordinal("book", str(config), "ECHO", "--data", str(stopped.data)).returncode == 0
    with running_venue(stopped.data, config, None, "--bots") as venue:
        assert venue.wait_for_events("edits not applied")[0]["problems"].startswith(
            "passwords.GONE-1: names no session"
        )
        (await venue.logged_on("DUNE-1", "by a start")).close()
        await until(lambda: all(read_book(venue, "ECHO")), interval_s=0.2)
        credentials = tmp_path / "demo.credentials.toml"
        credentials.write_text(credentials.read_text().replace(hashes["DUNE-1"], PASSWORD_HASH))
        code, printed = apply(venue, "--confirm")
        assert (code, "session[DUNE-1].password changed" in printed, "GONE-1 stays" in printed) == (0, True, True)


def test_the_first_start_rejects_an_unknown_name(tmp_path: Path) -> None:
    config = write_demo(tmp_path, layout="single")
    add_credentials(tmp_path, f'GONE-1 = "{PASSWORD_HASH}"\n')
    with RunningVenue(tmp_path / "data", config) as venue:
        assert venue.process.wait(60) == 2
    assert "demo.credentials.toml: passwords.GONE-1: unused; not the name of a session" in venue.log.read_text()
