"""`ordinal admin` on a running venue: its output, its effect on members and the records it writes."""

import asyncio
import io
import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from ordinal.cli.app import run_command
from tests.kit.configs import DEMO, SINGLE, write_demo
from tests.kit.fix_client import FixClient, summarize_reports, utc_now, values
from tests.kit.operations import USER, admin, apply, edit_config, run_admin
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, records, running_venue

EXISTS = "already exists; choose a new name, or use `{} change` (PATCH)"
EPSI = ("--partition", "sym-1", "--tick", "0.05", "--lot", "1", "--largest-order", "1000", "--price-band", "2.5")


@pytest.mark.long
async def test_halt_rejects_orders_but_allows_cancels(venue: RunningVenue) -> None:
    client = await venue.logged_on("ACME-1")
    await client.order("H1", "buy 10 ALFA 9.90")
    assert summarize_reports(await client.frames(1)) == [("0", "")]
    assert admin(venue, "instrument", "halt", "ALFA", "--why", "news pending") == (
        0, "ALFA halted: sym-1 position N\n",
    )  # fmt: skip
    status = venue.run("status", "--json")
    assert json.loads(status.stdout)["halted"] == [{"symbol": "ALFA", "partition": "sym-1"}]
    await client.order("H2", "buy 10 ALFA 9.90")
    await client.cancel("H3", "H1")
    assert summarize_reports(await client.frames(2)) == [("8", "INSTRUMENT_HALTED"), ("4", "")]
    again = "rejected: NOTHING_TO_DO (ALFA is halted already): sym-1 position N\n"
    assert admin(venue, "instrument", "halt", "ALFA", "--why", "public", "--by", "ann") == (1, again)
    assert admin(venue, "instrument", "resume", "ALFA") == (0, "ALFA resumed: sym-1 position N\n")
    await client.order("H4", "buy 10 ALFA 9.90")
    assert summarize_reports(await client.frames(1)) == [("0", "")]
    await client.log_off()
    commands = [*records(venue, "sym-1", "emergency/operator"), *records(venue, "sym-1", "operator")]
    assert [(kind, fields) for _, kind, fields in commands] == [
        ("instrument_halted", {"symbol": "ALFA", "who": USER, "why": "news pending"}),
        ("instrument_halted", {"symbol": "ALFA", "who": f"{USER} (by ann)", "why": "public"}),
        ("instrument_resumed", {"symbol": "ALFA", "who": USER, "why": ""}),
    ]


@pytest.mark.long
async def test_a_list_that_reaches_its_limit_says_so(
    venue: RunningVenue, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    async def run(*arguments: str) -> tuple[list[str], str]:
        command = ["admin", str(venue.config), *arguments, "--data", str(venue.data)]
        assert await asyncio.to_thread(run_command, command) == 0
        out, err = capsys.readouterr()
        return sorted(out.splitlines()), err

    client = await venue.logged_on("CRUX-2")
    for number in range(3):
        await client.order(f"L{number}", f"buy 1 BETA 9.9{number}")
    await client.frames(3)
    orders = ("orders", "--participant", "CRUX", "--symbol", "BETA")
    complete, notice = await run(*orders)
    assert (len(complete), notice) == (3, "")
    assert (await run(*orders, "--limit", "2", "--json"))[1] == "only 2 of 3 open orders are shown; pass --all\n"
    monkeypatch.setattr("ordinal.client.admin._ORDERS_PER_PAGE", 2)
    assert await run(*orders, "--limit", "2", "--all") == (complete, "")
    for number in range(3):
        await client.cancel(f"X{number}", f"L{number}", symbol="BETA")
    await client.frames(3)
    await client.log_off()

    count = len((await run("commands", "--limit", "10000"))[0])
    assert (await run("commands", "--limit", str(count)))[1] == ""
    lines, notice = await run("commands", "--limit", str(count - 1))
    assert len(lines) == count - 1
    assert notice.startswith(f"only the latest {count - 1} commands are shown; raise --limit")


@pytest.mark.long
async def test_cancel_on_behalf_is_reported_to_the_member(venue: RunningVenue) -> None:
    client = await venue.logged_on("CRUX-1")
    await client.order("C1", "buy 10 GAMA 9.90")
    (order_id,) = values(await client.frames(1), 37)
    done = run_admin(venue, "cancel", order_id, "--why", "by telephone")
    position = records(venue, "sym-2", "operator")[-1][0]
    assert (done.returncode, done.stdout) == (0, f"{order_id} canceled: sym-2 position {position}\n")
    (report,) = await client.frames(1)
    assert f"|37={order_id}|17=sym-2-{position}-0|150=4|39=4|" in report
    assert admin(venue, "cancel", order_id) == (
        1, f"rejected: ORDER_ENDED ({order_id.removeprefix('sym-2-')}): sym-2 position N\n",
    )  # fmt: skip
    await client.log_off()


async def add_and_trade_btc(venue: RunningVenue) -> None:
    """Trade 11 BTC in a symbol with a slash, at a notional above 64 bits."""
    units = ("--tick", "0.00000001", "--lot", "0.00000001", "--largest-order", "21000000")
    assert admin(venue, "instrument", "add", "BTC/USD", "--partition", "sym-1", *units)[0] == 0
    client = await venue.logged_on("CRUX-1")
    await client.order("BTC1", "buy 12 BTC/USD 100000.25")
    await client.send(client.frame("D", f"50=DESK|11=BTC2|55=BTC/USD|54=5|60={utc_now()}|38=11|40=1|"))
    fills = (await client.frames(4))[2:]
    assert (values(fills, 32), values(fills, 6)) == (["11.00000000"] * 2, ["100000.25"] * 2)
    book = venue.run("book", "BTC/USD", "--json")
    assert json.loads(book.stdout)["bids"] == [{"price": "100000.25000000", "quantity": "1.00000000", "orders": 1}]
    await client.cancel("BTC3", "BTC1", "buy", "BTC/USD")
    assert values(await client.frames(1), 6) == ["100000.25"]
    await client.log_off()


@pytest.mark.long
async def test_session_reset_restarts_sequence_numbers_at_1(venue: RunningVenue) -> None:
    client = await venue.logged_on("BOLT-1")
    assert admin(venue, "session", "reset", "BOLT-1", "--why", "store lost") == (
        0, "BOLT-1 sequence numbers reset to 1: sym-2 position N\n",
    )  # fmt: skip
    assert values(await client.frames(1), 58) == ["SESSION_RESET: log on again with MsgSeqNum(34)=1"]
    await client.send(client.frame("5"))
    assert await client.until_closed() == []
    client = await FixClient.connect(venue.order_entry_port, "BOLT-1")
    await client.log_on()
    assert await client.frames(1) == ["35=A|49=ORDINAL|56=BOLT-1|34=1|52=T|98=0|108=30|"]
    await client.log_off()


@pytest.mark.long
async def test_added_entries_trade_at_once_survive_a_restart_and_pass_the_audit(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data", SINGLE) as venue:
        assert admin(venue, "instrument", "add", "EPSI", *EPSI, "--min-notional", "4.20") == (
            0, "EPSI added: sym-1 position N\n",
        )  # fmt: skip
        limits = ("--max-notional", "10.50", "--max-open-orders", "5")
        assert admin(venue, "participant", "add", "DUNE", "--user-partition", "user-2", *limits) == (
            0, "DUNE added: sym-1 position N, sym-2 position N\n",
        )  # fmt: skip
        assert admin(venue, "session", "add", "DUNE-1", "--participant", "DUNE", stdin="secret\n") == (
            0, "DUNE-1 added: sym-1 position N\n",
        )  # fmt: skip
        dune, acme = await venue.logged_on("DUNE-1", "secret"), await venue.logged_on("ACME-1")
        await dune.order("D0", "sell 11 EPSI 1.05")
        assert "|58=NOTIONAL_TOO_LARGE: " in (await dune.frames(1))[0]
        await dune.order("D1", "sell 10 EPSI 1.05")
        assert summarize_reports(await dune.frames(1)) == [("0", "")]
        await acme.order("A0", "buy 3 EPSI 1.05")
        assert "|58=NOTIONAL_TOO_SMALL: " in (await acme.frames(1))[0]
        await acme.order("A1", "buy 4 EPSI 1.05")
        assert summarize_reports(await acme.frames(2)) == [("0", ""), ("F", "")]
        assert summarize_reports(await dune.frames(1)) == [("F", "")]
        dune.close()
        acme.close()
        await add_and_trade_btc(venue)
        venue.stop()
    with running_venue(tmp_path / "data", SINGLE) as venue:
        dune = await venue.logged_on_again(dune, "secret")
        await dune.cancel("D2", "D1", "sell", "EPSI")
        (report,) = await dune.frames(1)
        assert "|150=4|39=4|" in report and "|14=4|" in report
        await dune.log_off()
        venue.stop()
    audit = venue.run("audit")
    assert audit.returncode == 0, audit.stdout + audit.stderr
    assert "user-2 sym-1/DUNE: " in audit.stdout


SYM_3 = """
[[instrument]]
symbol = "HOTL"
partition = "sym-3"
tick = "0.01"
lot = "1"
largest_order = 1000
"""


@pytest.mark.long
@pytest.mark.soak
async def test_participant_added_by_command_can_trade_in_a_new_partition(
    tmp_path: Path,
) -> None:
    with running_venue(tmp_path / "data", SINGLE) as venue:
        assert admin(venue, "participant", "add", "DUNE", "--user-partition", "user-2", "--why", "joined")[0] == 0
        assert admin(venue, "session", "add", "DUNE-1", "--participant", "DUNE", stdin="secret\n")[0] == 0
    with running_venue(tmp_path / "data", write_demo(tmp_path, append=SYM_3, layout="single")) as venue:
        dune = await venue.logged_on("DUNE-1", "secret")
        await dune.order("D1", "buy 10 HOTL 1.05")
        assert summarize_reports(await dune.frames(1)) == [("0", "")]
        dune.close()
        added = {"participant": {"name": "DUNE", "user_partition": "user-2"}, "who": USER, "why": "joined"}
        assert added in [fields for _, _, fields in records(venue, "sym-3", "refdata")]


async def can_log_on(venue: RunningVenue, comp_id: str, password: str) -> bool:
    """Return whether a Logon is accepted."""
    client = await FixClient.connect(venue.order_entry_port, comp_id)
    await client.log_on(f"98=0|108=30|141=Y|554={password}|")
    if "35=A|" not in await client.first_frame():
        client.close()
        return False
    await client.log_off()
    return True


@pytest.mark.long
async def test_new_password_overrides_the_initial_one(
    venue: RunningVenue,
) -> None:
    assert admin(venue, "session", "password", "ACME-2", "--why", "forgotten", stdin="fresh\n") == (
        0, "ACME-2 password changed: sym-1 position N\n",
    )  # fmt: skip
    assert [await can_log_on(venue, "ACME-2", password) for password in ("demo", "fresh")] == [False, True]
    add = ("session", "add", "ACME-8", "--participant", "ACME")
    assert admin(venue, *add, stdin="first\n")[0] == 0
    assert admin(venue, "session", "password", "ACME-8", stdin="second\n")[0] == 0
    assert admin(venue, "session", "remove", "ACME-8")[0] == 0
    assert admin(venue, *add, stdin="third\n")[0] == 0
    logon_results = [await can_log_on(venue, "ACME-8", password) for password in ("first", "second", "third")]
    assert logon_results == [False, False, True]
    assert admin(venue, "session", "remove", "ACME-8")[0] == 0


@pytest.mark.long
async def test_session_that_is_set_to_drop_copy_cannot_log_on_to_order_entry(venue: RunningVenue) -> None:
    add = ("session", "add", "ACME-6", "--participant", "ACME", "--set", "purpose=drop_copy")
    assert admin(venue, *add, stdin="secret\n")[0] == 0
    assert not await can_log_on(venue, "ACME-6", "secret")
    assert admin(venue, "session", "remove", "ACME-6", "--confirm")[0] == 0


@pytest.mark.long
async def test_a_removed_session_is_logged_out_and_may_be_added_with_another_password(venue: RunningVenue) -> None:
    add = ("session", "add", "ACME-7", "--participant", "ACME")
    remove = ("session", "remove", "ACME-7", "--why", "password lost")
    assert admin(venue, *add, stdin="secret\n") == (0, "ACME-7 added: sym-1 position N\n")
    client = await venue.logged_on("ACME-7", "secret")
    assert admin(venue, *remove) == (0, "ACME-7 removed: sym-1 position N\n")
    assert values(await client.frames(1), 58) == ["SESSION_REMOVED: the operator revoked the session or its password"]
    await client.send(client.frame("5"))
    assert await client.until_closed() == []
    assert not await can_log_on(venue, "ACME-7", "secret")
    assert admin(venue, *remove)[0] == 2
    assert admin(venue, *add, stdin="other\n") == (0, "ACME-7 added: sym-1 position N\n")
    assert [await can_log_on(venue, "ACME-7", password) for password in ("secret", "other")] == [False, True]
    assert admin(venue, *remove)[0] == 0
    assert records(venue, "sym-1", "refdata")[-1][1:] == (
        "session_removed", {"session": "ACME-7", "who": USER, "why": "password lost"},
    )  # fmt: skip


@pytest.mark.long
async def test_apply_publishes_additions_and_rejects_changes(tmp_path: Path) -> None:
    config = write_demo(tmp_path, layout="single")
    before = config.read_text()
    with running_venue(tmp_path / "data", config) as venue:
        assert apply(venue) == (0, "nothing to change: the venue already matches\n")
        config.write_text(
            before + '[[instrument]]\nsymbol = "EPSI"\npartition = "sym-2"\ntick = "0.01"\nlot = "1"\n'
            'largest_order = 5\n[[participant]]\nname = "DUNE"\nuser_partition = "user-1"\n'
        )
        assert apply(venue, "--why", "new member") == (
            0,
            "instrument[EPSI] added\nparticipant[DUNE] added\npublished: sym-1 position N, sym-2 position N\n",
        )
        assert apply(venue) == (0, "nothing to change: the venue already matches\n")
        acme = await venue.logged_on("ACME-1")
        await acme.order("D1", "buy 5 EPSI 1.05")
        assert summarize_reports(await acme.frames(1)) == [("0", "")]
        await acme.log_off()
        added = [fields for _, _, fields in records(venue, "sym-2", "refdata") if "instrument" in fields]
        assert [(fields["who"], fields["why"]) for fields in added[-1:]] == [(USER, "new member")]
        edit_config(config, ('symbol = "EPSI"\n', 'symbol = "EPSI"\nquote = "EUR"\n'))
        assert apply(venue) == (
            2, f'{config}: instrument[EPSI].quote: changed to "EUR"; must keep the published value "USD", '
            "so add an instrument with a new symbol\n",
        )  # fmt: skip


@pytest.mark.long
def test_only_one_of_three_concurrent_adds_succeeds(tmp_path: Path) -> None:
    command = ("participant", "add", "FERN", "--user-partition", "user-1")
    with running_venue(tmp_path / "data", SINGLE) as venue, ThreadPoolExecutor(3) as operators:
        outcomes = sorted(operators.map(lambda _: admin(venue, *command), range(3)))
    duplicate = (2, f"participant[FERN]: {EXISTS.format('participant')}\n")
    assert outcomes == [(0, "FERN added: sym-1 position N, sym-2 position N\n"), duplicate, duplicate]
    for partition in ("sym-1", "sym-2"):
        participants = [
            fields.get("participant", {}).get("name") for _, _, fields in records(venue, partition, "refdata")
        ]
        assert participants.count("FERN") == 1


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "output"),
    [
        (["instrument", "halt", "NOPE"], "no instrument NOPE; allowed: ALFA, BETA, GAMA, DLTA"),
        (["instrument", "add", "ALFA", *EPSI], f"instrument[ALFA]: {EXISTS.format('instrument')}"),
        (["instrument", "add", "X", *EPSI, "--tick", "0.00"],
         "instrument[X].tick: zero; allowed: a decimal above zero in quotes"),
        (["instrument", "add", "X", *EPSI, "--partition", "sym-9"],
         'instrument[X].partition: "sym-9" is not allowed; allowed: sym-1, sym-2'),
        (["participant", "add", "A/B", "--user-partition", "user-1"],
         'participant[A/B].name: "A/B" is not allowed; allowed: 1 to 32 of A-Z a-z 0-9 _ . - in quotes'),
        (["participant", "add", "ACME", "--user-partition", "user-2"],
         f"participant[ACME]: {EXISTS.format('participant')}"),
        (["session", "add", "ACME-1", "--participant", "ACME"],
         f"session[ACME-1]: {EXISTS.format('session')}"),
        (["session", "add", "GNU-1", "--participant", "GNU"],
         'session[GNU-1].participant: "GNU" is not allowed; allowed: ACME, BOLT, CRUX'),
        (["session", "reset", "NOPE"], "no session NOPE; allowed: ACME-1, ACME-2, BOLT-1, CRUX-1, CRUX-2, "
         "ACME-DC, BOLT-DC, CRUX-DC"),
        (["session", "password", "NOPE"], "no session NOPE; allowed: ACME-1, ACME-2, BOLT-1, CRUX-1, CRUX-2, "
         "ACME-DC, BOLT-DC, CRUX-DC"),
        (["cancel", "sym-1"], "sym-1 is not an OrderID; expected PARTITION-POSITION with one of sym-1, sym-2"),
        (["cancel", "user-1-5"], "user-1-5 is not an OrderID; expected PARTITION-POSITION with one of sym-1, sym-2"),
        (["instrument", "halt", "ALFA", "--why", "x" * (66_000 - len(USER))],
         "why: 477 bytes too long; shorten the text"),
    ],
)  # fmt: skip
def test_invalid_command_prints_one_line_and_publishes_nothing(
    venue: RunningVenue,
    arguments: list[str],
    output: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    def published() -> list[int]:
        streams = [
            (partition, stream)
            for partition in ("sym-1", "sym-2")
            for stream in ("refdata", "operator", "emergency/operator")
        ]
        return [len(records(venue, *stream)) for stream in streams]

    before = published()
    monkeypatch.setattr("sys.stdin", io.StringIO("secret\n"))
    code = run_command(["admin", str(DEMO), *arguments, "--data", str(venue.data)])
    printed = capsys.readouterr()
    assert (code, printed.out, printed.err) == (2, "", f"{output}\n")
    assert published() == before


def test_admin_fails_when_the_venue_is_not_running(tmp_path: Path) -> None:
    done = ordinal("admin", str(DEMO), "instrument", "halt", "ALFA", "--data", str(tmp_path))
    assert (done.returncode, done.stdout, done.stderr) == (
        3,
        "",
        f"{tmp_path}: the venue is not running\n"
        f"NOT KEPT: the halt of ALFA is not pending: no venue has run in {tmp_path}; mount its disk, or "
        "pass the right one with --data\n"
        "Orders can trade as soon as the venue returns. Repeat the command until it succeeds\n",
    )
