"""The Logon of a sandbox's client: its sequence numbers, its rule, and the messages that follow it at once."""

import pytest

from gateway.fix.dictionary.tags import BY_BEGIN_STRING
from ordinal.sandbox.proxy.numbers import Forecast, choose_reply_number, find_expected_number
from ordinal.sandbox.rules.rules import InvalidRulesError, Rules
from ordinal.sandbox.wire import Frame
from tests.kit.dictionaries import stock_dictionaries, validate_frame
from tests.kit.fix_client import FixClient, numbers
from tests.kit.waiting import until
from tests.ordinal.sandbox.sandboxes import VERSIONS, RunningSandbox, Trader, rows, rule, validate_reports

SUBSCRIBE = "263=1|264=0|265=1|267=1|269=0|146=1|55=XYZ|"
INVALID = SUBSCRIBE.replace("269=0", "269=z")
LIST = rule('{ do = "send", message = "35=y|320={320}|322=R|560=2" }', "x")


async def connect(
    sandbox: RunningSandbox, comp_id: str, number: int = 1, purpose: str = "order_entry", version: str = "FIX.4.4"
) -> FixClient:
    client = await FixClient.connect(getattr(sandbox.venue, f"{purpose}_port"), comp_id, number)
    client.begin_string = version
    return client


def logon(client: FixClient, more: str = "") -> bytes:
    return client.frame("A", f"98=0|108=300|{more}{'1137=9|' * (client.begin_string == 'FIXT.1.1')}")


async def leave(sandbox: RunningSandbox, client: FixClient) -> None:
    """Disconnect, and wait until the sandbox has noticed."""
    client.close()
    await until(
        lambda: "disconnected" in sandbox.call("GET", "/messages", session=client.comp_id)["messages"][-1]["text"]
    )


async def reconnect(
    sandbox: RunningSandbox, client: FixClient, more: str = "", purpose: str = "order_entry"
) -> FixClient:
    """Send the next Logon on a new connection, and leave the reply unread."""
    await leave(sandbox, client)
    number = 1 if "141=Y" in more else client.number
    client = await connect(sandbox, client.comp_id, number, purpose, client.begin_string)
    await client.send(logon(client, more))
    return client


# --- sequence numbers


@pytest.mark.parametrize(
    ("number", "earlier", "chosen"),
    [
        (1, Forecast(90, 50), Forecast(1)),
        (50, Forecast(90, 50), Forecast(90, 50)),
        (53, Forecast(90, 50), Forecast(90, 50, rise=1_000)),
        (53, Forecast(90), Forecast(90)),
        (20, Forecast(90, 50), Forecast(80, rise=1_000)),
        (57, None, Forecast(228, rise=1_000)),
        (50_000, None, Forecast(51_000, rise=1_000)),
    ],
)
def test_number_is_remembered_or_guessed_low(number: int, earlier: Forecast | None, chosen: Forecast) -> None:
    assert choose_reply_number(Frame(b"FIX.4.4", [(b"35", b"A"), (b"34", b"%d" % number)]), earlier) == chosen


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (b"MsgSeqNum too low, expecting 77 but received 2", 77),
        (b"MsgSeqNum too low, expecting 77 but received 2 Logon", 77),
        (b"Sequence number too low: received 2, expected 77", 77),
        (b"Expected MsgSeqNum(34) = 77, got 2", 77),
        (b"MsgSeqNum too low", None),
        (b"expect us back at 9", None),
    ],
)
def test_logout_names_the_expected_number(text: bytes, expected: int | None) -> None:
    assert find_expected_number(Frame(b"FIX.4.4", [(b"35", b"5"), (b"58", text)])) == expected


@pytest.mark.long
async def test_numbers_continue_after_resets_that_disconnect(sandbox: RunningSandbox) -> None:
    client = await sandbox.log_on("STORED")
    await Trader(client).order()
    await client.frames(2)
    sandbox.venue.set_sequence_numbers("STORED", next_out=2)  # the client would refuse this
    for path in ("/reset", "/restart", "/reset"):
        sandbox.call("POST", path)
    client = await sandbox.log_on("STORED", number=client.number)
    assert numbers(await client.heartbeat("in step")) == [5]


@pytest.mark.long
async def test_guess_rises_until_a_silent_client_accepts_it(sandbox: RunningSandbox) -> None:
    client = await connect(sandbox, "SILENT", 5)
    await client.send(logon(client))
    assert numbers(await client.frames(1)) == [20]
    sandbox.call("POST", "/reset")
    client = await connect(sandbox, "SILENT", client.number)
    await client.send(logon(client))
    assert numbers(await client.frames(1)) == [1_020]
    sandbox.venue.send("SILENT", "35=B|148=Dropped with the Logon")
    assert rows(await client.frames(1), 35) == ["B"]
    await client.log_off()
    client = await reconnect(sandbox, client)
    assert rows(await client.frames(2), 35, 34, 97) == ["A 5020 -", "B 5021 Y"]
    for first in range(3_000, 5_020, 500):  # in chunks
        await client.send(client.frame("2", f"7={first}|16={min(first + 499, 5_020)}|"))
        assert rows(await client.frames(1), 35, 34, 36) == [f"4 {first} {min(first + 500, 5_021)}"]
    client = await reconnect(sandbox, client)
    assert numbers(await client.heartbeat("accepted")) == [5_022, 5_023]


@pytest.mark.long
async def test_reports_behind_a_number_that_was_too_low_are_not_lost(sandbox: RunningSandbox) -> None:
    client = await connect(sandbox, "EAGER", 5)
    await client.send(logon(client) + client.order_frame("X", "buy 1 XYZ 1"))
    await client.frames(3)
    await client.send(client.frame("5", "58=MsgSeqNum too low, expecting 77 but received 20|"))
    await client.frames(1)
    client = await reconnect(sandbox, client)
    assert rows(await client.frames(3), 34, 150) == ["77 -", "78 0", "79 F"]


# --- ResetSeqNumFlag


@pytest.mark.long
@pytest.mark.parametrize("purpose", ["order_entry", "drop_copy"])
async def test_reset_flag_after_a_logout_repeats_nothing(sandbox: RunningSandbox, purpose: str) -> None:
    copies, trader = await sandbox.log_on("RISK", "drop_copy", target="ORDINAL"), await sandbox.start(symbol="PARTIAL")
    await trader.order()
    client = copies if purpose == "drop_copy" else trader.fix
    await client.frames(2)
    await client.log_off()
    assert client.ack_requests == []
    await leave(sandbox, client)
    sandbox.step("fill")
    client = await sandbox.log_on(client.comp_id, purpose, target=client.target, more="141=Y|")
    assert rows(await client.frames(1), 34, 39, 97) == ["2 2 -"]
    assert rows(await client.heartbeat("no more"), 35) == ["0"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("steps", "ending", "repeated"),
    [
        ('"accept", "fill", "logout"', "answer", []),
        ('"accept", "fill"', "disconnect", ["0 Y", "F Y"]),
        ('"accept", "fill", "disconnect"', "disconnect", ["0 Y", "F Y"]),
        ('"accept", "duplicate", "fill"', "read", []),
        ('"accept", { do = "skip", after = 0.05 }, "fill"', "logout", ["F Y"]),
        ('"accept", "skip", "fill"', "resend", []),
    ],
)
async def test_reset_flag_repeats_only_what_may_be_missing(
    sandbox: RunningSandbox, steps: str, ending: str, repeated: list[str]
) -> None:
    sandbox.set_rules(rule(steps))
    client = await sandbox.log_on(target="ORDINAL")
    await Trader(client).order()
    if "skip" in steps:
        await until(lambda: "fault skip" in str(sandbox.call("GET", "/messages")))
    if ending == "resend":
        await client.send(client.frame("2", "7=3|16=0|"))
    if ending != "logout":
        await client.until("35=5|" if ending == "answer" else "|150=F|")
    if ending == "answer":
        await client.send(client.frame("5"))
        await client.until_closed()
    elif ending != "disconnect":
        await client.log_off()
    client = await reconnect(sandbox, client, "141=Y|")
    frames = await client.frames(1 + len(repeated))
    sandbox.venue.send("OMS", "35=B|148=Last")
    assert rows(frames[1:] + await client.frames(1), 150, 97) == [*repeated, "- -"]


# --- requests that do not wait for an answer


@pytest.mark.long
@pytest.mark.parametrize("purpose", ["order_entry", "market_data"])
async def test_rule_applies_to_a_request_in_the_write_of_a_logon(sandbox: RunningSandbox, purpose: str) -> None:
    sandbox.set_rules(LIST)
    client = await connect(sandbox, "OMS", purpose=purpose)
    for more in ("", "141=Y|"):
        client.number = 1
        await client.send(logon(client, more) + client.frame("x", "320=L|559=4|"))
        assert rows(await client.frames(2), 35, 34, 322, 97) == ["A 1 - -", "y 2 R -"]
        await client.send(client.frame("0", "369=2|"))


@pytest.mark.long
async def test_request_behind_a_rejected_logon_has_no_rule(sandbox: RunningSandbox) -> None:
    sandbox.set_rules(LIST)
    first, second = await sandbox.log_on(target="ORDINAL"), await connect(sandbox, "OMS")
    await second.send(logon(second) + second.frame("x", "320=L|559=4|"))
    assert await second.until_closed() == []
    sandbox.venue.send("OMS", "35=B|148=Last")
    assert "y" not in rows(await first.until("35=B|"), 35)


@pytest.mark.long
@pytest.mark.parametrize(
    "requests",
    [(INVALID, SUBSCRIBE), ("263=2|", SUBSCRIBE), (INVALID, "263=2|", SUBSCRIBE), (SUBSCRIBE, "263=2|", SUBSCRIBE)],
)
async def test_subscription_that_reuses_an_id_outlasts_a_reset(sandbox: RunningSandbox, requests: tuple[str]) -> None:
    client = await sandbox.log_on("MD", "market_data")
    await client.send(b"".join(client.frame("V", f"262=M|{request}") for request in requests))
    await client.heartbeat("read")
    sandbox.call("PUT", "/quotes/XYZ", {"bid": "1"})
    await client.until("|270=1")
    sandbox.call("POST", "/reset", {"keep_sessions": True})
    assert rows(await client.frames(1), 35, 262, 268) == ["W M 0"]


@pytest.mark.long
async def test_subscription_that_a_rule_has_answered_gets_the_new_rules(sandbox: RunningSandbox) -> None:
    def answer(request_id: str, message: str) -> str:
        return rule(f'{{ do = "send", message = "{message}" }}', "V", f'tags = {{ 262 = "{request_id}" }}')

    sandbox.set_rules(answer("NO", "35=Y|262={262}|281=0") + answer("OWN", "35=W|262={262}|55=OLD|268=0"))
    client = await sandbox.log_on("MD", "market_data")
    await client.send(b"".join(client.frame("V", f"262={name}|{SUBSCRIBE}") for name in ("NO", "OWN", "VENUE")))
    await client.frames(3)
    sandbox.call("POST", "/reset", {"keep_sessions": True, "rules": answer("*", "35=W|262={262}|55=NEW|268=0")})
    assert sorted(rows(await client.frames(2), 262, 55)) == ["OWN NEW", "VENUE XYZ"]
    assert rows(await client.heartbeat("no more"), 35) == ["0"]


# --- rules for a Logon


@pytest.mark.parametrize(
    ("steps", "problem"),
    [
        ('"fill"', r'steps\[1\].do.*for a Logon, "accept", "logout", "send", or "delay"'),
        ('"accept", "disconnect"', r"steps\[2\].do.*for a Logon"),
        ('"logout", "accept"', "an earlier logout refuses the Logon"),
        ('{ do = "send", message = "35=B" }, "accept"', "an earlier send has answered the Logon"),
        ('{ do = "accept", text = "Hello" }', "set it with tags"),
    ],
)
def test_step_without_a_meaning_for_a_logon_is_refused(steps: str, problem: str) -> None:
    with pytest.raises(InvalidRulesError, match=problem):
        Rules(rule(steps, "A"))


@pytest.mark.long
@pytest.mark.parametrize("version", VERSIONS)
async def test_rule_refuses_a_logon_or_adds_to_its_reply(sandbox: RunningSandbox, version: str) -> None:
    welcome = '{ do = "accept", tags = { 383 = "{108}0" } }, { do = "send", message = "35=B|148=Hi {49}|33=1|58=x" }'
    refusal = rule('{ do = "logout", text = "wrong password" }', "A", 'tags = { 96 = "bad" }')
    sandbox.set_rules(refusal + rule(welcome, "A") + rule('"reject"', "*"))
    client = await connect(sandbox, "OMS", version=version)
    await client.send(logon(client, "95=3|96=bad|"))
    assert rows(await client.until_closed(), 35, 34, 58) == ["5 1 wrong password"]
    client = await reconnect(sandbox, client)
    assert rows(await client.frames(2), 35, 34, 383, 148) == ["A 2 3000 -", "B 3 - Hi OMS"]
    validate_reports(client, version)
    reply = client.received[: client.received.index(b"8=FIX", 1)]
    validate_frame(reply, stock_dictionaries(BY_BEGIN_STRING[version])[0])
    client = await reconnect(sandbox, client, "95=3|96=bad|")  # with the News unacknowledged
    assert rows(await client.until_closed(), 35, 34, 58) == ["5 4 wrong password"]


@pytest.mark.long
@pytest.mark.parametrize("purpose", ["order_entry", "drop_copy", "market_data"])
async def test_rule_withholds_or_delays_the_reply(sandbox: RunningSandbox, purpose: str) -> None:
    late = (
        '{ do = "delay", seconds = 0.1 }, { do = "send", message = "35=B|148=Late" }, { do = "logout", text = "Bye" }'
    )
    sandbox.set_rules(rule('{ do = "delay", seconds = 3600 }', "A", "nth = 1") + rule(late, "A"))
    client = await connect(sandbox, "OMS", purpose=purpose)
    await client.send(logon(client))
    sandbox.venue.wait_for_message("A")
    client = await reconnect(sandbox, client, purpose=purpose)
    assert rows(await client.frames(3), 35, 34, 58) == ["A 1 -", "B 2 -", "5 3 Bye"]
    assert len(sandbox.venue.list_received("A")) == 2


@pytest.mark.long
async def test_reset_ends_a_withheld_logon_and_runs_no_rule_for_a_session_that_stays(sandbox: RunningSandbox) -> None:
    staying, waiting = await sandbox.log_on(), await connect(sandbox, "LATE")
    sandbox.set_rules(rule('{ do = "accept", after = 3600 }', "A"))
    await waiting.send(logon(waiting))
    sandbox.venue.wait_for_message("A", session="LATE")
    sandbox.call("POST", "/reset", {"keep_sessions": True, "rules": rule('"logout"', "A")})
    assert (await waiting.until_closed(), numbers(await staying.heartbeat("kept"))) == ([], [2])
    sandbox.set_rules("")
    waiting = await connect(sandbox, "LATE", 2)
    await waiting.send(logon(waiting))
    assert rows(await waiting.frames(1), 35, 34) == ["A 1"]
