"""The recorder over TCP, against a scripted venue and both databases."""

import ssl
from pathlib import Path

import pytest
import trustme
from sqlalchemy import text

from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.errors import RoleLockError
from tests.ordinal.dropcopy.recorder.running import query, read_fill_ids, read_holes, read_source, recording, until
from tests.ordinal.dropcopy.scripted_venue import ScriptedVenue


async def test_half_received_report_arrives_with_the_resend(database: Database) -> None:
    async with ScriptedVenue() as venue, recording(database, venue.address):
        await venue.logged_on.wait()
        for number in range(21):
            venue.send("8", f"17={number}|150=F|453=2|448=A|448=B|20001=x|", deliver=number < 20)
        venue.write(venue.frame("8", 22, "17=20|150=F|")[:40])
        venue.disconnect()
        await until(lambda: read_source(database).next_in == 24)
    assert read_fill_ids(database) == [str(number) for number in range(21)]
    assert read_holes(database) == []
    assert query(database, "SELECT count(*), max(position), count(unreadable) FROM dropcopy_log") == [(25, 25, 0)]
    assert (venue.received[-1]["35"], read_source(database).connected) == ("5", False)


async def test_wrong_password_is_explained_and_never_stored(database: Database) -> None:
    async with ScriptedVenue() as venue:
        async with recording(database, venue.address, password="hunter2"):
            await until(lambda: "rejected" in (read_source(database).reason or ""))
            assert read_source(database).reason == (
                "the venue rejected the Logon: wrong password *******; check the password and other keys in [source]"
            )
        venue.password = "hunter2"
        async with recording(database, venue.address, password="hunter2"):
            await until(lambda: read_source(database).in_sync_at)
    stored = b"".join(row.raw for row in query(database, "SELECT raw FROM dropcopy_log"))
    assert (b"hunter2" in stored, b"\x01554=*******\x01" in stored) == (False, True)
    assert len(read_holes(database)) == 1  # the venue might have reused the MsgSeqNum of its Logout


@pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)
async def test_tls_needs_a_trusted_certificate(database: Database, tmp_path: Path) -> None:
    authority, context = trustme.CA(), ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    authority.issue_cert("127.0.0.1").configure_cert(context)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    async with ScriptedVenue("FIXT.1.1", context) as venue:
        async with recording(database, venue.address, tls={}):
            await until(lambda: "CERTIFICATE_VERIFY_FAILED" in (read_source(database).reason or ""))
        async with recording(
            database, venue.address, fix_version="FIX.5.0SP2", tls={"authorities": tmp_path / "ca.pem"}
        ):
            await until(lambda: read_source(database).connected)
    assert [message["35"] for message in venue.received] == ["A", "5"]


async def test_silently_omitted_fill_is_recovered_across_a_kill(database: Database) -> None:
    beacon = "148=BEACON|58=sym-1/ACME position 1 day 20260105 from 1 reports 1 fills 1 digest d3d99e8b tick_age_ms 0|"
    async with ScriptedVenue() as venue:
        async with recording(database, venue.address, "ordinal") as task:
            await venue.logged_on.wait()
            venue.send("B", "148=NOT_DELIVERED|")
            venue.send("B", beacon)
            venue.send("B", "628=sym-1/ACME|630=2|148=NOT_DELIVERED|")
            await until(lambda: venue.received[-1]["35"] == "AD")
            task.cancel()
        venue.disconnect()
        async with recording(database, venue.address, "ordinal"):
            await venue.logged_on.wait()
            venue.send("B", beacon)
            await until(lambda: venue.received[-1]["35"] == "AD")
            venue.send("AQ", f"568={venue.received[-1]['568']}|748=1|750=0|")
            venue.send("AE", f"568={venue.received[-1]['568']}|17=A|150=F|")
            await until(lambda: read_fill_ids(database) == ["A"])
    assert read_holes(database) == [("unrecoverable", None), ("totals_mismatch", "recovered"), ("unrecoverable", None)]


async def test_failed_commit_stops_the_recorder_and_loses_nothing(database: Database) -> None:
    async with ScriptedVenue() as venue:
        with pytest.raises(RoleLockError):
            async with recording(database, venue.address) as task:
                await until(lambda: read_source(database).connected)
                with database.write() as connection:
                    connection.execute(text("UPDATE roles SET fence = fence + 1"))
                venue.send("8", "17=A|150=F|")
                await until(task.done)
        assert read_fill_ids(database) == []
        async with recording(database, venue.address):
            await until(lambda: read_fill_ids(database) == ["A"])
    assert read_holes(database) == []


async def test_unannounced_reset_is_a_hole_and_the_new_epoch_is_resent(database: Database) -> None:
    async with ScriptedVenue() as venue, recording(database, venue.address):
        await venue.logged_on.wait()
        venue.send("8", "17=A|150=F|")
        venue.disconnect()
        venue.reset()
        venue.send("8", "17=B|150=F|")
        await until(lambda: read_fill_ids(database) == ["A", "B"])
    assert query(database, "SELECT position, kind FROM holes") == [(3, "unannounced_reset")]
    assert query(database, "SELECT epoch, first_position FROM epochs ORDER BY epoch") == [(1, 1), (2, 3)]
    assert not any("141" in message for message in venue.received)
