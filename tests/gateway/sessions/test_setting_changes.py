"""A restriction reaches a connected client at once, and a harmless change leaves it connected."""

from typing import Any

import pytest

from exchange.records.tables import list_keys
from exchange.records.trading.entities import Session
from exchange.records.trading.reference_data import SessionDisabled, SessionRemoved
from gateway.sessions.credentials import hashed_password
from gateway.sessions.setting_changes import FIXED_AT_LOGON
from tests.kit.fix_client import values
from tests.kit.in_process_venue import Venue, venue

CHANGED = "SESSION_CHANGED: the operator changed the session's {}; log on again"
CANCELS = {"cancel_on_disconnect": True}
CANCEL = "11=C1|41=A1|55=ALFA|54=1|60=20260105-09:00:00|"


def test_every_key_is_classified() -> None:
    """A key that a connection keeps belongs in FIXED_AT_LOGON. Any other must be read again after each change."""
    assert list_keys(Session).keys() - set(FIXED_AT_LOGON) == {
        "comp_id", "participant", "purpose", "home_partition", "mass_cancel", "throttle", "default_account",
        "stale_after_s", "orders_at_logon", "self_trade_prevention", "scope_participants", "scope_accounts",
        "scope_sessions", "addresses", "versions", "reset_notice_s", "password_change", "read_only",
        "occasional_reader",
    }  # fmt: skip


async def test_read_only_applies_to_the_next_order_and_can_be_lifted(running: Venue) -> None:
    acme = await running.logged_on()
    for number in range(20):  # enough for the fast path, which skips validation
        await acme.order(f"A{number}", "buy 1 ALFA 1.00")
        await acme.frames(1)
    await running.configure("ACME-1", read_only=True)
    await acme.order("B1", "buy 1 ALFA 1.00")
    assert values(await acme.frames(1), 380) == ["3"]
    await running.configure("ACME-1", read_only=False)
    await acme.order("B2", "buy 1 ALFA 1.00")
    assert values(await acme.frames(1), 150) == ["0"]


async def test_defaults_and_throttle_apply_to_the_next_order() -> None:
    async with venue(throttle_orders=1, throttle_burst=2, throttle_window_ms=600_000) as running:
        acme = await running.logged_on()
        await running.configure("ACME-1", default_account="HOUSE", self_trade_prevention="cancel_newest", throttle=True)
        await acme.order("A1", "buy 1 ALFA 1.00")
        await acme.order("A2", "sell 1 ALFA 1.00")
        reports = await acme.frames(3)
        assert (values(reports, 1), values(reports, 150)) == (["HOUSE"] * 3, [*"004"])
        await acme.order("A3", "buy 1 ALFA 1.00")
        assert "|58=THROTTLED" in (await acme.frames(1))[0]
        await running.configure("ACME-1", throttle=False)
        await acme.order("A4", "buy 1 ALFA 1.00")
        assert values(await acme.frames(1), 150) == ["0"]


async def test_narrower_mass_cancel_spares_the_other_sessions_orders(running: Venue) -> None:
    await running.configure("ACME-1", mass_cancel="participant")
    acme, other = await running.logged_on(), await running.logged_on("ACME-2")
    await other.order("A1", "buy 1 ALFA 1.00")
    await other.frames(1)
    await running.configure("ACME-1", mass_cancel="session")
    await acme.send(acme.frame("q", "11=M1|530=7|60=20260105-09:00:00|"))
    assert values(await acme.frames(1), 533) == ["0"]


@pytest.mark.parametrize("loss", ["password", "addresses", "versions", "disabled", "removed"])
async def test_client_that_has_lost_its_access_can_only_cancel(running: Venue, loss: str) -> None:
    acme = await running.logged_on()
    await acme.order("A1", "buy 1 ALFA 1.00")
    await acme.frames(1)
    text = CHANGED.format(loss)
    if loss == "password":
        await running.configure("ACME-1", password_hash=hashed_password("another"))
    elif loss in ("addresses", "versions"):
        await running.configure("ACME-1", **{loss: ("10.1.0.0/16",) if loss == "addresses" else ("FIX.4.2",)})
    else:
        await running.publish(SessionRemoved("ACME-1") if loss == "removed" else SessionDisabled("ACME-1", True))
        text = f"SESSION_{loss.upper()}"
    await acme.until(f"|58={text}")
    await acme.send(acme.frame("F", CANCEL))
    await acme.order("A2", "buy 1 ALFA 1.00")
    assert values(await acme.frames(1), 380) == ["3"]
    bolt = await running.logged_on("BOLT-1")
    await bolt.send(bolt.frame("D", "11=B1|55=ALFA|54=2|60=20260105-09:00:00|38=1|40=2|44=1.00|59=3|"))
    assert values(await bolt.frames(2), 14) == ["0", "0"]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({}, CANCELS),
        (CANCELS | {"disconnect_grace_s": 5}, {"disconnect_grace_s": 0}),
        (CANCELS, {"cancel_good_till_cancel": True}),
        (CANCELS, {"cancel_on_logout": True}),
        ({}, {"sequence_reset": False}),
        ({"ignored_tags": (9001,)}, {"ignored_tags": ()}),
        ({"echo_tags": (9001,)}, {"echo_tags": ()}),
    ],
)
async def test_stricter_key_of_a_logon_logs_out_and_keeps_the_orders(
    running: Venue, before: dict[str, Any], after: dict[str, Any]
) -> None:
    await running.configure("ACME-1", **before)
    acme = await running.logged_on()
    await acme.order("A1", "buy 1 ALFA 1.00")
    await acme.frames(1)
    await running.configure("ACME-1", **after)
    await acme.until(f"|58={CHANGED.format(*after)}|")
    await acme.send(acme.frame("5"))
    await acme.until_closed()
    await running.released()
    assert {key: getattr(running.session().entry, key) for key in after} == after
    bolt = await running.logged_on("BOLT-1")
    await bolt.order("B1", "sell 1 ALFA 1.00")
    assert values(await bolt.frames(2), 150) == ["0", "F"]


async def test_higher_commit_level_logs_a_drop_copy_out(running: Venue) -> None:
    copy = await running.logged_on("ACME-DC")
    await running.configure("ACME-DC", committed=2)
    await copy.until(f"|58={CHANGED.format('committed')}|")


async def test_harmless_changes_disconnect_nobody(running: Venue) -> None:
    await running.configure("ACME-1", ignored_tags=(9001,), disconnect_grace_s=5)
    acme = await running.logged_on()
    other = await running.logging_on("ACME-2", body="98=0|108=30|554=demo|8013=Y|")
    await other.frames(1)
    await running.configure("ACME-2", **CANCELS)  # its Logon has asked for that already
    for keys in (
        {"addresses": ("127.0.0.0/8",), "versions": ("FIX.4.4",), "committed": 1},
        {"dialect": "extended", "time_decimals": 3, "orders_at_logon": True, "password_change": True},
        {"ignored_tags": (9002,), "echo_tags": (9001,), "stale_after_s": 10, "reset_notice_s": 60},
        {"cancel_good_till_cancel": True, "cancel_on_logout": True, "disconnect_grace_s": 0},  # unused while it is off
    ):
        await running.configure("ACME-1", **keys)
    for client in (acme, other):
        await client.heartbeat("still here")
