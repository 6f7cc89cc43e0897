"""The session settings of a profile, over TCP against a scripted venue."""

import asyncio
import base64
import hmac
import time
from pathlib import Path

import pytest

from ordinal.dropcopy.config import load_config
from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.errors import IngestionError, InvalidInputError
from ordinal.dropcopy.health import ComponentCheck, assess_health, confirm_current, read_facts
from ordinal.dropcopy.service import create_role
from tests.ordinal.dropcopy.recorder.running import query, read_fill_ids, read_holes, read_source, recording, until
from tests.ordinal.dropcopy.rig import CONFIG, make_config
from tests.ordinal.dropcopy.scripted_venue import ScriptedVenue

GENERIC = make_config(profile={"name": "generic"})
on_sqlite = pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)


def check_source(database: Database) -> ComponentCheck:
    with database.read() as connection:
        return assess_health(read_facts(connection), GENERIC, time.time_ns()).checks[0]


def select_sent(venue: ScriptedVenue, msg_type: str) -> list[dict[str, str]]:
    return [message for message in venue.received if message["35"] == msg_type]


def read_log(database: Database) -> bytes:
    return b"".join(row.raw for row in query(database, "SELECT raw FROM dropcopy_log"))


async def test_example_profile_logs_on_subscribes_and_probes(database: Database, monkeypatch) -> None:
    monkeypatch.setenv("SECRET", "s3cret")
    example = load_config(CONFIG.with_name("other-venue.toml")).profile.model_dump(
        exclude={"reset", "no_trading_until"}
    )
    async with ScriptedVenue() as venue:
        venue.handlers["AD"] = lambda it: venue.send("AQ", f"568={it['568']}|749=0|750=0|")
        async with recording(database, venue.address, example, signing_secret_env="SECRET"):
            await until(lambda: check_source(database).code is None)
            venue.send("1", "50=DROPCOPY|57=BACKOFFICE|")  # is rejected
            venue.send("2", "7=4|16=0|")
            await until(lambda: select_sent(venue, "3"))
            venue.disconnect()
            await until(lambda: len(select_sent(venue, "H")) == 2)
    assert {(message["50"], message["57"]) for message in venue.received} == {("BACKOFFICE", "DROPCOPY")}
    assert [(it["569"], it["263"]) for it in select_sent(venue, "AD")] == [("0", "1"), ("0", "1")]
    for logon in select_sent(venue, "A"):
        text = f"{logon['52']}\x01A\x01{logon['34']}\x01ACME-DC\x01ORDINAL".encode()
        signature = base64.b64encode(hmac.digest(b"s3cret", text, "sha256"))
        assert (logon["9406"], logon["95"], logon["96"]) == ("Y", "44", signature.decode())
        assert signature not in read_log(database)


@on_sqlite
async def test_reset_flag_opens_a_hole_at_each_successful_logon_but_the_first(database: Database) -> None:
    profile = {"logon_fields": {"141": "Y"}}
    async with ScriptedVenue() as venue:
        for password, holes in ("wrong", 0), ("demo", 0), ("wrong", 0), ("demo", 1):
            rows = read_source(database).last_position
            async with recording(database, venue.address, profile, password=password):
                await until(lambda rows=rows: read_source(database).last_position > rows)
            assert read_holes(database) == [("session_reset", None)] * holes
    assert {(logon["34"], logon["141"]) for logon in select_sent(venue, "A")} == {("1", "Y")}


@on_sqlite
@pytest.mark.parametrize(
    ("body", "error"),
    [
        ("raise ValueError('bad key ' + secret)", "ValueError: 'bad key ******'"),
        ("return None", "TypeError: 'it returned NoneType instead of a dict of tags and values'"),
        ("return {34: '1'}", "ValueError: 'it returned 34, which is not a tag that a hook may set'"),
    ],
)
async def test_failing_hook_is_the_health_reason(database: Database, tmp_path: Path, monkeypatch, body, error) -> None:
    monkeypatch.setenv("SECRET", "s3cret")
    (hook := tmp_path / "hook.py").write_text(f"def sign_logon(logon, secret):\n    {body}\n")
    async with (
        ScriptedVenue() as venue,
        recording(database, venue.address, {"logon_hook": hook}, signing_secret_env="SECRET"),
    ):
        await until(lambda: "hook" in check_source(database).reason)
        assert check_source(database).reason.startswith(f"profile.logon_hook failed with {error};")
    assert venue.received == []


@pytest.mark.parametrize(
    ("profile", "error"),
    [
        ({"logon_hook": "missing.py"}, "cannot load"),
        ({"logon_hook": __file__}, "has no function sign_logon"),
        ({"logon_fields": {"34": "1"}}, "logon_fields has tag 34"),
        ({"logon_fields": {"58": "a\x01b"}}, "logon_fields.58"),
        ({"header_fields": {"55": "X"}}, "header_fields has tag 55"),
        ({"subscription": {"263": "0"}}, "miss the trades of an outage"),
        ({"probe": {"msg_type": "1"}}, "probe.msg_type"),
        ({"probe": {"msg_type": "H", "fields": {"790": "X"}}}, "probe.fields has tag 790"),
        ({"probe": {"msg_type": "H"}, "feed_heartbeats": True}, "remove probe"),
        ({"no_trading_until": {"time": "17:00", "time_zone": "UTC"}}, "needs an earlier reset"),
        (
            {
                "reset": {"time": "16:00", "time_zone": "UTC"},
                "no_trading_until": {"days": ["sunday"], "time": "17:00", "time_zone": "UTC"},
            },
            "beyond the next reset",
        ),
    ],
)
def test_unusable_setting_fails_at_start(profile: dict, error: str) -> None:
    with pytest.raises(InvalidInputError, match=error):
        create_role("recorder", make_config(profile={"name": "generic", **profile}))


@on_sqlite
async def test_large_gap_is_requested_in_parts(database: Database) -> None:
    async with ScriptedVenue() as venue:
        venue.resend_limit = 2500
        for number in range(1, 6001):
            venue.send("0" if 2499 <= number <= 2510 else "8", f"17={number}|150=F|")
        async with recording(database, venue.address, {"resend_request_messages": 2500}):
            await until(lambda: read_source(database).next_in == 6002)
    ranges = [(it["7"], it["16"]) for it in select_sent(venue, "2")]
    assert ranges == [("1", "2500"), ("2511", "5010"), ("5011", "6000")]
    assert len(read_fill_ids(database)) == 5988
    assert query(database, "SELECT first_seq_num, last_seq_num FROM holes") == [(2499, 2510)]


@on_sqlite
async def test_rejected_resend_request_is_the_health_reason(database: Database) -> None:
    async with ScriptedVenue() as venue:
        venue.resend_limit = 2500
        venue.send("8")
        async with recording(database, venue.address):
            await until(lambda: "reject" in check_source(database).reason)
            assert check_source(database).reason == (
                "waiting for the venue to resend from MsgSeqNum 1; the venue sent a reject (35=3): range exceeds 2500"
            )


@on_sqlite
@pytest.mark.parametrize("msg_type", ["3", "j"])
async def test_reject_of_the_logon_is_the_health_reason(database: Database, msg_type: str) -> None:
    async with ScriptedVenue() as venue:
        venue.handlers["A"] = lambda _: venue.send(msg_type, "45=1|58=tag 9406 is missing for demo|")
        async with recording(database, venue.address):
            await until(lambda: "rejected the Logon: tag 9406 is missing for ****" in check_source(database).reason)
    assert b"demo" not in read_log(database)


@on_sqlite
async def test_probes_keep_a_quiet_feed_current_until_they_are_rejected(database: Database) -> None:
    async with ScriptedVenue() as venue:
        venue.handlers["AF"] = lambda it: venue.send("8", f"584={it['584']}|150=I|")
        async with recording(database, venue.address, {"probe": {"msg_type": "AF"}}, limit_s=0.3):
            await until(lambda: len(select_sent(venue, "AF")) >= 3)
            venue.handlers["AF"] = lambda it: venue.send("j", f"45={it['34']}|380=4|58=not available|")
            await until(lambda: read_source(database).reason == "the venue sent a reject (35=j): not available")
            current_at, sent = read_source(database).current_at, len(venue.received)
            await until(lambda: len(venue.received) > sent + 1)
            assert read_source(database).current_at == current_at > 0


async def test_confirmation_makes_a_new_quiet_database_current(database: Database) -> None:
    with pytest.raises(IngestionError, match="first repair NOT_RUNNING"):
        confirm_current(database, GENERIC, "ann", "portal", time.time_ns())
    async with ScriptedVenue() as venue:
        async with recording(database, venue.address, limit_s=0.3):
            await until(lambda: check_source(database).code == "STALE")
            assert check_source(database).reason == (
                "not yet known to be current; if you have checked that no fill is missing,"
                " run `ordinal dropcopy confirm --by NAME --why TEXT`;"
                " profile.probe lets the recorder prove a quiet feed current"
            )
            confirm_current(database, GENERIC, "ann", "portal", now := time.time_ns())
            await until(lambda: check_source(database).code is None)
        async with recording(database, venue.address, limit_s=0.3):
            await until(lambda: check_source(database).code is None)
            assert read_source(database).current_at == now
            venue.send("4", "36=99|")
            await until(lambda: read_holes(database))
            await asyncio.sleep(0.2)  # the recorder reads the confirmation again
            assert read_source(database).current_at is None
    assert query(database, "SELECT who, why, confirmed_at FROM confirmations") == [("ann", "portal", now)]
