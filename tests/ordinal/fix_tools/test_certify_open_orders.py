"""`ordinal certify` plays nothing on a session whose open orders it could cancel."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from ordinal.errors import CheckFailedError
from ordinal.fix_tools.certify import Certification, play_all
from tests.kit.configs import CONFIGS, write_demo
from tests.kit.fix_client import values
from tests.kit.running_venue import RunningVenue, running_venue

pytestmark = pytest.mark.long

CONFORMANCE = CONFIGS / "conformance" / "order-entry"


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("certify")
    options = {
        "BOLT-1": "cancel_on_disconnect = true\ncancel_on_logout = true\ncancel_good_till_cancel = true",
        "ACME-2": 'mass_cancel = "participant"',
    }
    changes = [(f'comp_id = "{name}"', f'{text}\ncomp_id = "{name}"') for name, text in options.items()]
    with running_venue(directory / "data", write_demo(directory, *changes, layout="single")) as venue:
        yield venue


async def certify(venue: RunningVenue, session: str, script: Path, port: int = 1, **names: str) -> list[str]:
    names = {"SENDER": session, "TARGET": "ORDINAL", "PASSWORD": "demo", "VERSION": "FIX.4.4", "SYMBOL": "BETA"} | names
    certification = Certification("127.0.0.1", venue.port_base + port, names)
    return [outcome.failure async for outcome in play_all(certification, script)]


async def leave_order(venue: RunningVenue, session: str) -> None:
    client = await venue.logged_on(session, fields="8013=N|")
    await client.order("RESTING", "buy 1 ALFA 9.90")
    assert values(await client.frames(1), 39) == ["0"]
    await client.log_off()


async def test_an_open_order_stops_certify_and_survives_cancel_on_disconnect(venue: RunningVenue) -> None:
    await leave_order(venue, "BOLT-1")
    for version in ("FIX.4.4", "FIX.4.2"):
        await asyncio.sleep(0.3)  # cancel on disconnect takes effect at a clock tick
        with pytest.raises(CheckFailedError) as caught:
            await certify(venue, "BOLT-1", CONFORMANCE, VERSION=version)
        assert str(caught.value) == (
            "Session BOLT-1 has 1 open order(s) in its mass cancel scope, which the transcripts could cancel. "
            "Nothing was played. Cancel the orders first, or use another session."
        )


async def test_a_second_session_with_participant_wide_scope_is_checked(venue: RunningVenue, tmp_path: Path) -> None:
    await leave_order(venue, "ACME-1")
    logon = "98=0|108=30|141=Y|554=<PASSWORD>|"
    (tmp_path / "a.fix").write_text(f"iCONNECT\nI35=A|{logon}\ni2,CONNECT\nI2,35=A|49=ACME-2|{logon}\n")
    with pytest.raises(CheckFailedError, match="Session ACME-2 has 1 open order"):
        await certify(venue, "CRUX-2", tmp_path)


async def test_orders_that_the_session_cannot_cancel_do_not_stop_certify(venue: RunningVenue) -> None:
    await leave_order(venue, "CRUX-1")
    assert await certify(venue, "CRUX-2", CONFORMANCE / "1-logon.fix") == [""]
    assert await certify(venue, "CRUX-DC", CONFORMANCE / "1-logon.fix", port=2) == [""]


async def test_a_session_that_cannot_be_checked_stops_certify(venue: RunningVenue) -> None:
    with pytest.raises(CheckFailedError) as caught:
        await certify(venue, "UNKNOWN", CONFORMANCE)
    assert str(caught.value) == (
        "Cannot check session UNKNOWN for open orders: the acceptor closed the connection without a reply to 35=A. "
        "Nothing was played. If the session has no orders to protect, pass --no-check-orders."
    )
