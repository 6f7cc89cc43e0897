"""What the operator adds and resets at run time reaches the gateway as records, without a restart."""

from typing import Any

import argon2

from exchange.records.codec import encode
from exchange.records.trading.operator_commands import session_reset
from exchange.records.trading.reference_data import instrument_added, participant_added, session_added, session_removed
from tests.gateway.in_process_venue import CENTS, PASSWORD_HASH, SYMBOL_PARTITIONS, Venue, on_uvloop, until, venue

RESET = "35=5|49=ORDINAL|56=ACME-1|34={}|52=T|58=SESSION_RESET: log on again with MsgSeqNum(34)=1|"
REMOVED = (
    "35=5|49=ORDINAL|56=DUNE-1|34={}|52=T|58=SESSION_REMOVED: the operator has withdrawn the session, or its password|"
)
TOLD = "35=A|49=ORDINAL|56=ACME-1|34=1|52=T|98=0|108=30|141=Y|"
ANSWER = "35=A|49=ORDINAL|56=ACME-1|34=1|52=T|98=0|108=30|"


async def reset(running: Venue, session: str = "ACME-1") -> None:
    """The operator's command, given and read by the gateway."""
    end = await running.command("sym-1", "operator", [encode(session_reset(session, "ana", "store lost"))])
    await until(lambda: running.gateway.status()["operator"]["sym-1"] == end)


async def add_dune(running: Venue) -> None:
    """A participant in both partitions, an instrument, and a session, as `ordinal admin` adds them."""
    for partition in SYMBOL_PARTITIONS:
        await running.command(partition, "refdata", [encode(participant_added("DUNE", "user-2", "ana"))])
    added = [
        encode(instrument_added("EPSI", CENTS, 1000, who="ana")),
        encode(session_added("DUNE-1", "DUNE", "order_entry", PASSWORD_HASH, "ana", "")),
        encode(session_added("DUNE-DC", "DUNE", "drop_copy", PASSWORD_HASH, "ana", "")),
    ]
    await running.command("sym-1", "refdata", added)
    await until(lambda: "DUNE-1" in running.gateway.sessions)


@on_uvloop
async def test_reference_data_that_matchers_pass_over_changes_nothing_for_the_gateway_either() -> None:
    async with venue() as running:
        await running.command("sym-1", "refdata", [encode(instrument_added("", CENTS, 1000)), encode((99,)), b"\xc1"])
        await add_dune(running)


@on_uvloop
async def test_a_session_added_at_run_time_trades_an_instrument_added_at_run_time() -> None:
    async with venue() as running:
        acme = await running.logged_on()
        await add_dune(running)
        assert "DUNE-DC" not in running.gateway.sessions  # it enters no orders
        dune = await running.logged_on("DUNE-1")
        await dune.order("D1", "sell 10 EPSI 1.05")
        assert [frame.split("|37=")[0] for frame in await dune.frames(1)] == ["35=8|49=ORDINAL|56=DUNE-1|34=2|52=T"]
        await acme.order("A1", "buy 10 EPSI 1.05")
        assert "|150=F|39=2|" in (await dune.frames(1))[0]
        await dune.order("D2", "sell 10 GAMA 1.05")
        assert "|37=sym-2-" in (await dune.frames(1))[0]


@on_uvloop
async def test_a_gateway_that_starts_again_knows_the_sessions_that_were_added_before_its_port_opens() -> None:
    async with venue() as running:
        await add_dune(running)
        await running.stop_gateway()
        await running.start_gateway()
        assert "DUNE-1" in running.gateway.sessions
        await running.logged_on("DUNE-1")


def dune_1(password: str) -> bytes:
    """DUNE-1 with another password than that of `add_dune`."""
    password_hash = argon2.PasswordHasher(time_cost=1, memory_cost=8, parallelism=1).hash(password)
    return encode(session_added("DUNE-1", "DUNE", "order_entry", password_hash, "ana", ""))


REMOVAL = encode(session_removed("DUNE-1", "ana", "password lost"))


@on_uvloop
async def test_a_removed_session_is_logged_out_and_unknown_until_it_is_added_again_with_its_numbers() -> None:
    async with venue() as running:
        await add_dune(running)
        dune = await running.logged_on("DUNE-1")
        await dune.order("D1", "sell 10 ALFA 1.05")
        await dune.frames(1)
        await running.command("sym-1", "refdata", [REMOVAL])
        assert await dune.frames(1) == [REMOVED.format(3)]
        await dune.send(dune.frame("5"))
        assert await dune.until_closed() == []
        stranger = await running.connect("DUNE-1", dune.number)
        await stranger.log_on()
        assert await stranger.until_closed() == []
        assert [rejected["reason"] for rejected in running.gateway.status()["rejected_logons"]] == [
            "UNKNOWN_SENDER_COMP_ID: SenderCompID(49) is no session here (DUNE-1)"
        ]
        await running.command("sym-1", "refdata", [dune_1("new")])
        await until(lambda: "DUNE-1" in running.gateway.sessions)
        old = await running.connect("DUNE-1", dune.number)
        await old.log_on()
        assert await old.until_closed() == []
        dune = await running.connect("DUNE-1", dune.number)
        await dune.log_on("98=0|108=30|554=new|")
        assert await dune.frames(1) == ["35=A|49=ORDINAL|56=DUNE-1|34=4|52=T|98=0|108=30|"]


@on_uvloop
async def test_a_gateway_that_starts_again_knows_no_session_that_was_removed_and_the_last_password_of_others() -> None:
    async with venue() as running:
        await add_dune(running)
        await running.command("sym-1", "refdata", [REMOVAL])
        assert "DUNE-1" not in running.gateway.sessions
        await running.stop_gateway()
        await running.start_gateway()
        assert "DUNE-1" not in running.gateway.sessions
        # Its new home is another partition, which the gateway may read before the one that it has left, or after.
        await running.command("sym-2", "refdata", [dune_1("new"), REMOVAL, dune_1("newer")])
        await running.stop_gateway()
        await running.start_gateway()
        dune = await running.connect("DUNE-1")
        await dune.log_on("98=0|108=30|141=Y|554=newer|")
        assert await dune.frames(1) == ["35=A|49=ORDINAL|56=DUNE-1|34=1|52=T|98=0|108=30|141=Y|"]


@on_uvloop
async def test_a_session_that_is_removed_while_its_password_is_checked_is_not_logged_on() -> None:
    async with venue() as running:
        await add_dune(running)
        checked = running.gateway.acceptor.credentials
        held = checked.find_fault

        async def hold_and_remove(*logon: Any) -> str:
            fault = await held(*logon)
            await running.command("sym-1", "refdata", [REMOVAL])
            await until(lambda: "DUNE-1" not in running.gateway.sessions)
            return fault

        checked.find_fault = hold_and_remove  # type: ignore[method-assign]
        dune = await running.connect("DUNE-1")
        await dune.log_on("98=0|108=30|141=Y|554=demo|")
        assert await dune.until_closed() == []


@on_uvloop
async def test_what_is_removed_is_never_a_session_that_the_gateway_has_from_the_config() -> None:
    async with venue() as running:
        client = await running.logged_on()
        end = await running.command("sym-1", "refdata", [encode(session_removed("ACME-1", "config", ""))])
        await until(lambda: running.gateway.status()["refdata"]["sym-1"] == end)
        await client.order("A1", "buy 10 ALFA 9.90")
        assert "|150=0|39=0|" in (await client.frames(1))[0]


@on_uvloop
async def test_a_connected_client_is_logged_out_and_both_sides_begin_again_at_1() -> None:
    async with venue() as running:
        client = await running.logged_on()
        await client.order("A1", "buy 10 ALFA 9.90")
        await client.frames(1)
        await reset(running)
        assert await client.frames(1) == [RESET.format(3)]
        # What the client sent until it answers is taken, and its report owed.
        await client.order("A2", "buy 10 ALFA 9.91")
        await client.send(client.frame("5"))
        assert await client.until_closed() == []
        await running.released()
        client = await running.connect(number=1)
        await client.log_on()
        answer, again, report = await client.frames(3)
        assert answer == ANSWER
        assert "|34=2|52=T|97=Y|" in again and "|150=0|39=0|11=A1|" in again
        assert "|34=3|52=T|37=" in report and "|150=0|39=0|11=A2|" in report


@on_uvloop
async def test_a_reset_that_comes_while_a_client_logs_on_is_not_put_off_until_it_has_left() -> None:
    async with venue() as running:
        client = await running.logged_on()
        assert await client.log_off() == []
        await running.released()
        held = running.gateway.acceptor.taker.take

        async def take_and_reset(*session: Any) -> Any:
            running.gateway.acceptor.taker.take = held  # type: ignore[method-assign]
            await reset(running)
            return await held(*session)

        running.gateway.acceptor.taker.take = take_and_reset  # type: ignore[method-assign]
        client = await running.connect(number=client.number)
        await client.log_on()
        assert await client.frames(1) == [TOLD]


@on_uvloop
async def test_a_client_that_goes_on_with_old_numbers_after_a_reset_is_told_and_owed_what_it_was_owed() -> None:
    async with venue() as running:
        client = await running.logged_on()
        await client.order("A1", "buy 10 ALFA 9.90")
        await client.frames(1)
        assert await client.log_off() == []
        await running.released()
        await reset(running)
        stranger = await running.connect(number=client.number)
        await stranger.log_on("98=0|108=30|554=wrong|")
        assert await stranger.until_closed() == []  # credentials come first
        for _ in range(2):  # the first time it is gone before it has heard the answer
            client.close()
            await running.released()
            client = await running.connect(number=client.number)
            await client.log_on()
            answer, again = await client.frames(2)
            assert answer == TOLD
            assert "|34=2|52=T|97=Y|" in again and "|150=0|39=0|11=A1|" in again
        client.number = 1
        await client.log_on("98=0|108=30|141=Y|")
        await client.order("A2", "buy 10 ALFA 9.91")
        (report,) = await client.frames(1)
        assert "|34=3|52=T|37=" in report and "|150=0|39=0|11=A2|" in report
        assert await client.log_off() == []
        await running.stop_gateway()
        await running.start_gateway()
        await running.again(client, expected=5)


@on_uvloop
async def test_a_client_that_has_begun_again_is_not_told_to_by_the_next_gateway() -> None:
    async with venue() as running:
        client = await running.logged_on()
        assert await client.log_off() == []
        await running.released()
        await reset(running)
        client = await running.connect(number=client.number)
        await client.log_on()
        assert await client.frames(1) == [TOLD]
        client.number = 1
        await client.log_on("98=0|108=30|141=Y|")
        owned = running.session().owned
        assert owned is not None
        await until(lambda: owned.journal.standing.mark == 1 and owned.journal_writer.settled == owned.journal.place)
        await running.kill_gateway()
        await running.start_gateway()
        client = await running.connect(number=3)  # 2 was lost on the way
        await client.log_on()
        assert await client.frames(2) == [
            ANSWER.replace("|34=1|", "|34=2|"), "35=2|49=ORDINAL|56=ACME-1|34=3|52=T|7=2|16=0|",
        ]  # fmt: skip


@on_uvloop
async def test_reports_that_wait_for_a_client_that_is_away_outlive_a_reset() -> None:
    async with venue() as running:
        acme = await running.logged_on()
        await acme.order("A1", "buy 10 ALFA 9.90")
        await acme.frames(1)
        assert await acme.log_off() == []
        await running.released()
        bolt = await running.logged_on("BOLT-1")
        await bolt.order("B1", "sell 4 ALFA 9.90")
        await bolt.frames(2)
        await reset(running)
        acme = await running.connect(number=1)
        await acme.log_on()
        answer, again, report = await acme.frames(3)
        assert answer == ANSWER
        assert "|34=2|52=T|97=Y|" in again and "|150=0|39=0|11=A1|" in again
        assert "|34=3|52=T|37=" in report and "|150=F|39=1|11=A1|" in report


@on_uvloop
async def test_a_reset_is_obeyed_once_whatever_gateway_reads_it() -> None:
    async with venue() as running:
        client = await running.logged_on()
        assert await client.log_off() == []
        await running.released()
        await reset(running)
        client = await running.connect(number=1)
        await client.log_on()
        assert await client.frames(1) == [ANSWER]
        assert await client.log_off() == []
        await running.stop_gateway()
        await running.start_gateway()
        await running.again(client, expected=3)


@on_uvloop
async def test_whoever_has_the_new_password_takes_the_session_from_a_client_that_does_not_answer_its_logout() -> None:
    async with venue() as running:
        await add_dune(running)
        old = await running.logged_on("DUNE-1")
        await old.order("D1", "sell 10 ALFA 1.05")
        await old.frames(1)
        await running.command("sym-1", "refdata", [REMOVAL, dune_1("new")])
        await until(lambda: "DUNE-1" in running.gateway.sessions)
        dune = await running.connect("DUNE-1", old.number)
        await dune.log_on("98=0|108=30|554=new|")
        assert await dune.frames(1) == ["35=A|49=ORDINAL|56=DUNE-1|34=4|52=T|98=0|108=30|"]
        assert len(running.gateway.acceptor.connections) == 1  # two would write the same journal
        assert await old.until_closed() == [REMOVED.format(3)]
        await dune.order("D2", "sell 10 ALFA 1.07")
        assert "|34=5|" in (await dune.frames(1))[0]


@on_uvloop
async def test_a_reset_that_no_gateway_lived_to_carry_out_counts_at_the_next_logon_and_once() -> None:
    async with venue() as running:
        await (await running.logged_on()).heartbeat("A")
        await running.stop_gateway()
        await running.command("sym-1", "operator", [encode(session_reset("ACME-1", "ana", "store lost"))])
        for number in (1, 2):
            await running.start_gateway()
            client = await running.connect("ACME-1", number)
            await client.log_on()
            assert await client.frames(1) == [ANSWER.replace("|34=1|", f"|34={number}|")]
            await running.stop_gateway()
