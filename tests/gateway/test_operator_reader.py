"""The gateway applies reference data changes and reset commands without a restart."""

from typing import Any

import argon2

from exchange.records.codec import encode
from exchange.records.trading.operator_commands import SessionReset
from exchange.records.trading.reference_data import SessionDisabled, SessionRemoved
from ordinal.monitor.idle_sessions import list_all_sessions
from tests.kit.fix_client import values
from tests.kit.in_process_venue import PASSWORD_HASH, SYMBOL_PARTITIONS, Venue, venue
from tests.kit.records import UNITS, instrument_set, participant_set, session_set
from tests.kit.waiting import until

RESET = "35=5|49=ORDINAL|56=ACME-1|34={}|52=T|58=SESSION_RESET: log on again with MsgSeqNum(34)=1|"
REMOVED = "35=5|49=ORDINAL|56=DUNE-1|34={}|52=T|58=SESSION_REMOVED: the operator revoked the session or its password|"
RESET_REPLY = "35=A|49=ORDINAL|56=ACME-1|34=1|52=T|98=0|108=30|141=Y|"
LOGON_REPLY = "35=A|49=ORDINAL|56=ACME-1|34=1|52=T|98=0|108=30|"


async def reset(running: Venue, session: str = "ACME-1") -> None:
    """Publish a reset command and wait until the gateway has read it."""
    end = await running.command("sym-1", "operator", [encode(SessionReset(session, "ana", "store lost"))])
    await until(lambda: running.gateway.status().operator["sym-1"] == end)


async def add_dune(running: Venue) -> None:
    """Add a participant, an instrument and two sessions, as `ordinal admin` does."""
    for partition in SYMBOL_PARTITIONS:
        await running.command(partition, "refdata", [encode(participant_set("DUNE", "user-2"))])
    added = [
        encode(instrument_set("EPSI", UNITS, 1000)),
        encode(session_set("DUNE-1", PASSWORD_HASH)),
        encode(session_set("DUNE-DC", PASSWORD_HASH, purpose="drop_copy")),
    ]
    await running.command("sym-1", "refdata", added)
    await until(lambda: "DUNE-1" in running.fix_port().registry.sessions)


async def test_invalid_reference_data_is_ignored(running: Venue) -> None:
    await running.command("sym-1", "refdata", [encode((20, {"symbol": ""})), encode((99,)), b"\xc1"])
    await add_dune(running)


async def test_a_session_added_at_run_time_trades_an_instrument_added_at_run_time(running: Venue) -> None:
    acme = await running.logged_on()
    await add_dune(running)
    assert "DUNE-DC" not in running.fix_port().registry.sessions  # it enters no orders
    dune = await running.logged_on("DUNE-1")
    await dune.order("D1", "sell 10 EPSI 1.05")
    assert [frame.split("|37=")[0] for frame in await dune.frames(1)] == ["35=8|49=ORDINAL|56=DUNE-1|34=2|52=T"]
    await acme.order("A1", "buy 10 EPSI 1.05")
    assert "|150=F|39=2|" in (await dune.frames(1))[0]
    await dune.order("D2", "sell 10 GAMA 1.05")
    assert "|37=sym-2-" in (await dune.frames(1))[0]


async def test_restarted_gateway_loads_added_sessions_before_listening(running: Venue) -> None:
    await add_dune(running)
    await running.restart_gateway()
    assert "DUNE-1" in running.fix_port().registry.sessions
    await running.logged_on("DUNE-1")


def dune_1(password: str) -> bytes:
    """Return a record that adds DUNE-1 with the given password."""
    password_hash = argon2.PasswordHasher(time_cost=1, memory_cost=8, parallelism=1).hash(password)
    return encode(session_set("DUNE-1", password_hash))


REMOVAL = encode(SessionRemoved("DUNE-1", "ana", "password lost"))


async def test_removed_session_is_logged_out_and_keeps_its_seq_nums_when_added_again(running: Venue) -> None:
    await add_dune(running)
    dune = await running.logged_on("DUNE-1")
    await dune.order("D1", "sell 10 ALFA 1.05")
    await dune.frames(1)
    await running.command("sym-1", "refdata", [REMOVAL])
    assert await dune.frames(1) == [REMOVED.format(4)]
    await dune.send(dune.frame("5"))
    assert await dune.until_closed() == []
    stranger = await running.logging_on("DUNE-1", dune.number)
    assert await stranger.until_closed() == []
    assert [rejected.reason for rejected in running.gateway.status().rejected_logons] == [
        "UNKNOWN_SENDER_COMP_ID: no session has this SenderCompID(49) (DUNE-1)"
    ]
    await running.command("sym-1", "refdata", [dune_1("new")])
    await until(lambda: "DUNE-1" in running.fix_port().registry.sessions)
    old = await running.logging_on("DUNE-1", dune.number)
    assert await old.until_closed() == []
    dune = await running.logging_on("DUNE-1", dune.number, body="98=0|108=30|554=new|")
    assert await dune.frames(1) == ["35=A|49=ORDINAL|56=DUNE-1|34=5|52=T|98=0|108=30|"]


async def test_restarted_gateway_applies_removals_and_the_latest_password(running: Venue) -> None:
    await add_dune(running)
    await running.command("sym-1", "refdata", [REMOVAL])
    assert "DUNE-1" not in running.fix_port().registry.sessions
    await running.restart_gateway()
    assert "DUNE-1" not in running.fix_port().registry.sessions
    # The session moves to another home partition. The gateway may read the two partitions in either order.
    await running.command("sym-2", "refdata", [dune_1("new"), REMOVAL, dune_1("newer")])
    await running.restart_gateway()
    dune = await running.logging_on("DUNE-1", body="98=0|108=30|141=Y|554=newer|")
    assert await dune.frames(1) == ["35=A|49=ORDINAL|56=DUNE-1|34=1|52=T|98=0|108=30|141=Y|"]


async def test_logon_fails_if_the_session_is_removed_during_authentication(running: Venue) -> None:
    await add_dune(running)
    authenticator = running.fix_port().authenticator
    original = authenticator.verify

    async def verify_and_remove(*logon: Any) -> str:
        fault = await original(*logon)
        await running.command("sym-1", "refdata", [REMOVAL])
        await until(lambda: "DUNE-1" not in running.fix_port().registry.sessions)
        return fault

    authenticator.verify = verify_and_remove  # type: ignore[method-assign]
    dune = await running.logging_on("DUNE-1", body="98=0|108=30|141=Y|554=demo|")
    assert await dune.until_closed() == []


async def test_reset_logs_out_the_client_and_restarts_both_seq_nums(running: Venue) -> None:
    client = await running.logged_on()
    await client.order("A1", "buy 10 ALFA 9.90")
    await client.frames(1)
    await reset(running)
    assert await client.frames(1) == [RESET.format(4)]
    # An order sent before the Logout reply is processed, and its report joins the backlog.
    await client.order("A2", "buy 10 ALFA 9.91")
    await client.send(client.frame("5"))
    assert await client.until_closed() == []
    await running.released()
    client = await running.logging_on(number=1)
    answer, again, report = await client.frames(3)
    assert answer == LOGON_REPLY
    assert "|34=2|52=T|97=Y|" in again and "|150=0|39=0|11=A1|" in again
    assert "|34=3|52=T|37=" in report and "|150=0|39=0|11=A2|" in report


async def test_reset_during_a_logon_applies_immediately(running: Venue) -> None:
    client = await running.logged_on()
    assert await client.log_off() == []
    await running.released()
    original = running.gateway._acquirer.acquire

    async def reset_and_acquire(*session: Any) -> Any:
        running.gateway._acquirer.acquire = original  # type: ignore[method-assign]
        await reset(running)
        return await original(*session)

    running.gateway._acquirer.acquire = reset_and_acquire  # type: ignore[method-assign]
    client = await running.logging_on(number=client.number)
    assert await client.frames(1) == [RESET_REPLY]


async def test_logon_with_old_seq_nums_gets_the_reset_flag_and_the_backlog(running: Venue) -> None:
    client = await running.logged_on()
    await client.order("A1", "buy 10 ALFA 9.90")
    await client.frames(1)
    assert await client.log_off() == []
    await running.released()
    await reset(running)
    stranger = await running.logging_on(number=client.number, body="98=0|108=30|554=wrong|")
    assert await stranger.until_closed() == []  # credentials come first
    for _ in range(2):  # the first time, the client disconnects without confirming the reset
        client.close()
        await running.released()
        client = await running.logging_on(number=client.number)
        answer, again = await client.frames(2)
        assert answer == RESET_REPLY
        assert "|34=2|52=T|97=Y|" in again and "|150=0|39=0|11=A1|" in again
    client.number = 1
    await client.log_on("98=0|108=30|141=Y|")
    await client.order("A2", "buy 10 ALFA 9.91")
    (report,) = await client.frames(1)
    assert "|34=3|52=T|37=" in report and "|150=0|39=0|11=A2|" in report
    assert await client.log_off() == []
    await running.restart_gateway()
    await running.reconnect(client, expected=6)


async def test_confirmed_reset_is_not_announced_again_after_failover(running: Venue) -> None:
    client = await running.logged_on()
    assert await client.log_off() == []
    await running.released()
    await reset(running)
    client = await running.logging_on(number=client.number)
    assert await client.frames(1) == [RESET_REPLY]
    client.number = 1
    await client.log_on("98=0|108=30|141=Y|")
    owned = running.session().owned
    assert owned is not None
    await until(
        lambda: (
            owned.journal.state.settled_inbound_seq_num == 1 and owned.store.writer.durable == owned.journal.position
        )
    )
    await running.fail_over()
    client = await running.connect(number=3)  # message 2 was lost
    await client.log_on()
    assert await client.frames(2) == [
        LOGON_REPLY.replace("|34=1|", "|34=2|"), "35=2|49=ORDINAL|56=ACME-1|34=3|52=T|7=2|16=0|",
    ]  # fmt: skip


async def test_backlog_survives_an_operator_reset(running: Venue) -> None:
    acme = await running.logged_on()
    await acme.order("A1", "buy 10 ALFA 9.90")
    await acme.frames(1)
    assert await acme.log_off() == []
    await running.released()
    bolt = await running.logged_on("BOLT-1")
    await bolt.order("B1", "sell 4 ALFA 9.90")
    await bolt.frames(2)
    await reset(running)
    acme = await running.logging_on(number=1)
    answer, again, report = await acme.frames(3)
    assert answer == LOGON_REPLY
    assert "|34=2|52=T|97=Y|" in again and "|150=0|39=0|11=A1|" in again
    assert "|34=3|52=T|37=" in report and "|150=F|39=1|11=A1|" in report


async def test_reset_is_applied_once_across_gateways(running: Venue) -> None:
    client = await running.logged_on()
    assert await client.log_off() == []
    await running.released()
    await reset(running)
    client = await running.logging_on(number=1)
    assert await client.frames(1) == [LOGON_REPLY]
    assert await client.log_off() == []
    await running.restart_gateway()
    await running.reconnect(client, expected=3)


async def test_logon_with_the_new_password_evicts_a_client_that_ignores_its_logout(running: Venue) -> None:
    await add_dune(running)
    old = await running.logged_on("DUNE-1")
    await old.order("D1", "sell 10 ALFA 1.05")
    await old.frames(1)
    await running.command("sym-1", "refdata", [REMOVAL, dune_1("new")])
    await until(lambda: "DUNE-1" in running.fix_port().registry.sessions)
    dune = await running.logging_on("DUNE-1", old.number, body="98=0|108=30|554=new|")
    assert await dune.frames(1) == ["35=A|49=ORDINAL|56=DUNE-1|34=5|52=T|98=0|108=30|"]
    assert len(running.fix_port().acceptor.connections) == 1  # two would write the same journal
    assert await old.until_closed() == [REMOVED.format(4)]
    await dune.order("D2", "sell 10 ALFA 1.07")
    assert "|34=6|" in (await dune.frames(1))[0]


async def test_reset_issued_while_no_gateway_runs_applies_once_at_the_next_logon(running: Venue) -> None:
    await (await running.logged_on()).heartbeat("A")
    await running.stop_gateway()
    await running.command("sym-1", "operator", [encode(SessionReset("ACME-1", "ana", "store lost"))])
    for number in (1, 2):
        await running.start_gateway()
        client = await running.logging_on("ACME-1", number)
        assert await client.frames(1) == [LOGON_REPLY.replace("|34=1|", f"|34={number}|")]
        await running.stop_gateway()


async def test_default_self_trade_prevention_applies_to_orders_without_their_own(running: Venue) -> None:
    await running.configure("ACME-1", self_trade_prevention="cancel_oldest")
    acme = await running.logged_on()
    await acme.order("A1", "buy 1 ALFA 1.00")
    await acme.order("A2", "sell 1 ALFA 1.00")
    await acme.send(acme.frame("D", "11=A3|55=ALFA|54=1|60=20260105-09:00:00|38=1|40=1|2964=1|"))
    reports = await acme.frames(5)
    assert (values(reports, 11), values(reports, 150)) == (["A1", "A2", "A1", "A3", "A3"], [*"00404"])


async def test_disabled_session_is_logged_out_and_rejected_across_a_restart() -> None:
    disabled = "SESSION_DISABLED: the operator disabled the session"
    async with venue() as running:
        acme = await running.logged_on()
        await running.publish(SessionDisabled("ACME-1", True, "ana", "fees unpaid"))
        assert values(await acme.frames(1), 58) == [disabled]
        await acme.send(acme.frame("5"))
        assert await acme.until_closed() == []
        await running.restart_gateway()
        assert [session.name for session in running.gateway.status().sessions if session.disabled] == ["ACME-1"]
        acme = await running.logging_on(body="98=0|108=30|141=Y|554=demo|")
        assert values(await acme.until_closed(), 58) == [disabled]
        await running.publish(SessionDisabled("ACME-1", False))
        await running.logged_on()


async def test_status_of_a_large_gateway_leaves_out_idle_sessions(running: Venue) -> None:
    await running.gateway.read_stored_numbers()
    await (await running.logged_on("ACME-1")).log_off()
    await running.logged_on("BOLT-1")
    tokens = [session_set(f"t{number}@monitor", participant="ACME") for number in range(600)]
    records = [session_set("ACME-NEW"), *tokens]
    await running.command("sym-1", "refdata", [*map(encode, records)])
    sessions = running.fix_port().registry.sessions
    await until(lambda: "t599@monitor" in sessions)
    await running.command("sym-1", "refdata", [encode(SessionDisabled("t1@monitor", True))])
    await until(lambda: sessions["t1@monitor"].disabled)
    status = running.gateway.status()
    listed = [row.name for row in status.sessions if row.purpose == "order_entry"]
    assert listed[:-500] == ["ACME-1", "BOLT-1", "t1@monitor"]
    assert status.has_sessions({"t0@monitor"})
    numbers = {row.name: row.next_in for row in list_all_sessions(status, (record.session for record in records))}
    assert [numbers[name] for name in ("ACME-1", "ACME-NEW", "t0@monitor")] == [3, 1, None]
