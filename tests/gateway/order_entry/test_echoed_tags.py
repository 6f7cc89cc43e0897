"""Parties(453), 526, 2362 and a session's `echo_tags` come back on reports, resends and drop copies."""

from pathlib import Path

import pytest

from gateway.fix.dictionary.tags import Version
from gateway.messages.dictionary.wire_format import Dialect
from tests.kit.dictionaries import own_dictionaries, stock_dictionaries, validate_frame
from tests.kit.fix_client import FixClient, summarize_reports, utc_now, values
from tests.kit.in_process_venue import Venue

STANDARD = "526=PARENT|453=2|448=JANE|447=D|452=12|802=1|523=desk|803=4|448=ACME|447=D|452=1|"
ECHO = f"{STANDARD}9001=VWAP|"


async def send(client: FixClient, msg_type: str, ids: str, more: str, quantity: int = 10) -> None:
    await client.send(client.frame(msg_type, f"{ids}|55=ALFA|54=1|60={utc_now()}|38={quantity}|40=2|44=9.90|{more}"))


async def test_reports_resends_and_drop_copies_repeat_the_tags(running: Venue) -> None:
    await running.configure("ACME-1", echo_tags=(9001,))
    acme, bolt, copies = [await running.logged_on(name) for name in ("ACME-1", "BOLT-1", "ACME-DC")]
    await send(acme, "D", "11=A1", f"9001=VWAP|{STANDARD}58=not echoed|")
    reports = await acme.frames(1)
    await bolt.order("B1", "sell 4 ALFA 9.90")
    assert values(await bolt.frames(2), 453) == []
    await send(acme, "G", "11=A2|41=A1", "", quantity=8)
    reports += await acme.frames(2)
    await acme.send(acme.frame("2", "7=2|16=0|"))
    for frames in (reports, await acme.frames(3), await copies.frames(3)):
        assert (values(frames, 150), [f"|{ECHO}" in frame for frame in frames]) == (["0", "F", "5"], [True] * 3)

    await send(acme, "G", "11=A3|41=A2", "526=OTHER|")
    await acme.cancel("A4", "A3")
    reports = await acme.frames(2)
    assert [values(reports, tag) for tag in (150, 526, 453, 9001)] == [["5", "4"], ["OTHER"] * 2, [], []]


async def test_rejects_repeat_the_tags_unless_they_are_too_long(running: Venue) -> None:
    acme = await running.logged_on()
    await send(acme, "D", "11=A1", "526=P|", quantity=0)
    await send(acme, "D", "11=A2", f"526={'x' * 508}|")
    await send(acme, "D", "11=A3", "9001=VWAP|")
    reports = await acme.frames(3)
    assert values(reports, 526) == ["P"]
    assert summarize_reports(reports)[1:] == [("8", "UNSUPPORTED_TERM")] * 2
    assert "the echoed tags 526 take 513 bytes; send at most 512" in reports[1]


async def log_on(running: Venue, name: str, version: Version) -> FixClient:
    client = await running.connect(name)
    client.begin_string = version.begin_string
    await client.log_on(f"98=0|108=30|141=Y|554=demo|{'1137=9|' * (version is Version.FIX_5_0_SP2)}")
    await client.frames(1)
    return client


def validate_last(client: FixClient, version: Version) -> None:
    validate_frame(b"8=FIX" + client.received.split(b"8=FIX")[-1], *stock_dictionaries(version))


@pytest.mark.parametrize(("version", "parties"), [(Version.FIX_4_2, []), (Version.FIX_4_4, ["JANE"])])
async def test_member_cannot_make_an_older_drop_copy_invalid(
    running: Venue, version: Version, parties: list[str]
) -> None:
    acme, copies = await log_on(running, "ACME-1", Version.FIX_5_0_SP2), await log_on(running, "ACME-DC", version)
    await send(acme, "D", "11=A1", "526=P|453=1|448=JANE|447=D|452=55|")
    assert "|526=P|453=1|448=JANE|447=D|452=55|" in (await acme.frames(1))[0]
    validate_last(acme, Version.FIX_5_0_SP2)
    assert values(await copies.frames(1), 448) == parties
    validate_last(copies, version)
    await send(acme, "D", "11=A2", "2362=me|2964=1|")
    assert (values(await acme.frames(1), 2362), values(await copies.frames(1), 2362)) == (["me"], [])


@pytest.mark.parametrize("version", [Version.FIX_4_4, Version.FIX_5_0_SP2])
async def test_member_cannot_make_an_extended_drop_copy_invalid(
    running: Venue, version: Version, tmp_path: Path
) -> None:
    await running.configure("ACME-DC", dialect="extended")
    acme, copies = await log_on(running, "ACME-1", Version.FIX_5_0_SP2), await log_on(running, "ACME-DC", version)
    await send(acme, "D", "11=A1", "453=1|448=JANE|447=D|452=12|2376=24|")
    await copies.until("|448=JANE|")
    frame = b"8=FIX" + copies.received.split(b"8=FIX")[-1]
    validate_frame(frame, *own_dictionaries(version, Dialect.EXTENDED, tmp_path))
