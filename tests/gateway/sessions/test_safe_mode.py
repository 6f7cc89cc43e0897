"""What a FIX member can do in safe mode."""

from exchange.hosting.safe_mode_request import SafeModeRequest, save_request
from exchange.records.trading.reference_data import SafeModeSet
from tests.kit.in_process_venue import venue

LOGON = "98=0|108=30|141=Y|554=demo|925=mine-from-now-on|"


async def test_member_logs_on_but_can_neither_trade_nor_change_its_password() -> None:
    async with venue() as running:
        await running.configure("ACME-1", password_change=True)
        await running.publish(SafeModeSet(True))
        thief = await running.logging_on("ACME-1", body=LOGON)
        await thief.until("|58=PASSWORD_CHANGE_IN_SAFE_MODE: NewPassword(925) is not accepted while")
        await running.released()
        member = await running.logged_on()
        await member.order("A", "buy 1 ALFA 10.00")
        await member.until("|58=SAFE_MODE: the venue is in safe mode, and nothing trades until")


async def test_password_cannot_be_changed_before_a_restored_venue_has_recorded_safe_mode() -> None:
    async with venue() as running:
        await running.configure("ACME-1", password_change=True)
        save_request(running.directory, SafeModeRequest("user:ana", ""))
        thief = await running.logging_on("ACME-1", body=LOGON)
        assert "|58=PASSWORD_CHANGE_IN_SAFE_MODE: " in (await thief.frames(1))[0]
