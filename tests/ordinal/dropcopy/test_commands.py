"""Output and exit codes of `ordinal dropcopy`."""

import json
import re
import shlex
import socket
import sys

import pytest
from sqlalchemy import select

from ordinal.cli.app import run_command
from ordinal.dropcopy.consumers.trades import TradeConsumer
from ordinal.dropcopy.database.schema import resolutions
from tests.ordinal.dropcopy.booking.books import correct, fill
from tests.ordinal.dropcopy.rig import CONFIG, add_hole, append, drain, make_config
from tests.tidy.sources import packages_loaded_by


@pytest.fixture
def command(database, database_url, capsys):
    def run(name, *arguments):
        code = run_command(["dropcopy", name, str(CONFIG), "--db", database_url, *map(str, arguments)])
        return code, *capsys.readouterr()

    return run


def test_reconciled_fills_appear_in_positions_and_fills(database, command, tmp_path):
    csv = tmp_path / "clearing.csv"
    csv.write_text(
        "exec_id,transact_time,account,symbol,side,quantity,price\n"
        "A,20260105-11:00:00,ACME,[b]X,buy,10,100.5\nB,20260105-11:00:01,ACME,[b]X,sell,4,101\n"
    )
    hole = add_hole(database, 1)
    code, out, _ = command("reconcile", csv, "--dry-run")
    assert (code, out.splitlines()[1:]) == (
        1,
        [
            "line 3: ExecID B (ACME sell 4 [b]X at 101) is in the file, but not booked",
            "compared 2026-01-05T00:00:00Z to 2026-01-06T00:00:00Z",
            "2 to book, 0 matched, 0 in conflict, 0 not in the file",
        ],
    )
    options = "--hole", hole, "--by", "ann"
    code, _, err = command("reconcile", csv, *options)
    assert (code, "does not cover hole 1 (2026-01-05T12:00:00Z to" in err) == (1, True)
    assert command("reconcile", csv, *options, "--covers", "2026-01-05T00:00Z", "2026-01-05T13:00Z") == (
        0,
        "compared 2026-01-05T00:00:00Z to 2026-01-05T13:00:00Z\n"
        "2 booked, 0 matched, 0 in conflict, 0 not in the file\nresolved hole 1\n",
        "",
    )
    code, out, _ = command("reconcile", csv, "--day", "2026-01-05", "--json")
    assert (code, json.loads(out)["period"]) == (0, {"start": 1_767_571_200 * 10**9, "end": 1_767_657_600 * 10**9})
    code, out, err = command("positions", "--json")
    assert (code, json.loads(out)) == (
        0,
        [
            {
                "account": "ACME",
                "symbol": "[b]X",
                "quantity": "6",
                "average_price": "100.5",
                "realized_pnl": "2",
                "fees": "0",
                "fees_by_currency": {},
            }
        ],
    )
    assert err.startswith("warning: the books may be incomplete: source: NOT_RUNNING")
    _, out, err = command("fills", "--limit", 1)
    assert " ".join(out.split()[8:]) == "2026-01-05T11:00:01.000Z B ACME [b]X sell 4 101 0"
    assert "raise --limit" in err
    csv.write_text(csv.read_text().replace("100.5", "99"))
    assert command("reconcile", csv)[0] == 1


@pytest.mark.long
def test_rebuild_shows_the_differences_before_it_swaps(database, command, monkeypatch):
    append(database, fill("1", 1, 100), fill("2", -1, 101))
    drain(database, TradeConsumer(make_config(instrument=[{"symbol": "ALFA", "multiplier": 50}])))
    document = json.loads(command("rebuild", "--dry-run", "--json")[1])
    assert (document["changed"], document["swapped"]) == (2, False)
    with monkeypatch.context() as terminal:
        terminal.setattr("sys.stdin.isatty", lambda: True)
        terminal.setattr("typer.confirm", lambda *arguments, **options: False)
        assert command("rebuild")[0] == 1
    code, out, _ = command("rebuild")
    assert (code, [line.split()[:6] for line in out.splitlines()[1:3]]) == (
        0,
        [["before", "ACME", "ALFA", "0", "0", "50"], ["after", "ACME", "ALFA", "0", "0", "1"]],
    )
    assert command("rebuild", "--dry-run")[1].startswith("no net position changes")


def test_empty_file_fails_and_an_unmatched_bust_can_be_discarded(database, command, tmp_path):
    csv = tmp_path / "clearing.csv"
    csv.write_text("exec_id,transact_time,account,symbol,side,quantity,price,action,ref_exec_id\n")
    assert command("reconcile", csv, "--hole", add_hole(database, 1), "--by", "ann")[0] == 1
    csv.write_text(csv.read_text() + "X,20260105-11:00:00,,ALFA,buy,,,bust,A")
    command("reconcile", csv)
    result = command("accept-loss", "--amendment", 1, "--by", "ann", "--why", "mistyped")
    assert result == (0, "accepted the loss of bust X of ExecID A\n", "")


def test_status_gives_a_command_to_paste_for_each_stop(database, database_url, command, capsys):
    append(database, b"?", unreadable="bad \x1b tag")
    add_hole(database, 1)
    for option in "--hole", "--position":
        drain(database, TradeConsumer(make_config()))
        code, out, _ = command("status")
        assert (code, f"{option} 1" in out, "\x1b" in out) == (1, True, False)
        remedy = re.findall(r"`ordinal (dropcopy accept-loss .*?)`", out)[0]
        values = {"NAME": "ann", "TEXT": "checked", "URL": database_url}
        assert run_command([values.get(word, word) for word in shlex.split(remedy)]) == 0
        assert capsys.readouterr().out.startswith("accepted ")
    assert drain(database, TradeConsumer(make_config())) == (1, None)
    with database.read() as connection:
        assert (
            connection.execute(select(resolutions.c["kind", "who", "why"])).all()
            == [("accepted", "ann", "checked")] * 2
        )
    assert json.loads(command("prune", "--keep-days", 0, "--json")[1])["limited_by"] == "the newest row"


def test_status_lists_the_members_consumers(database, command):
    with database.write() as connection:
        connection.exec_driver_sql("INSERT INTO dropcopy_consumers VALUES ('risk', 0)")
    assert command("status")[1].lower().split()[-8:] == [
        "feed_consumer",
        "watermark",
        "lag",
        "lag_s",
        "risk",
        "0",
        "0",
        "0",
    ]
    assert json.loads(command("status", "--json")[1])["feed_consumers"] == [
        {"name": "risk", "watermark": 0, "lag": 0, "lag_s": 0}
    ]


def test_a_bust_of_an_unknown_fill_fails_health(database, command):
    append(database, b"35=8|17=B|19=A|150=H|55=X|54=1|32=0|31=0|60=20260105-11:00:00|".replace(b"|", b"\x01"))
    drain(database, TradeConsumer(make_config()))
    assert json.loads(command("status", "--json")[1])["checks"][1]["code"] == "UNMATCHED_AMENDMENT"


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        ("positions", 2, "has no drop-copy tables"),
        ("status --db books.db", 2, "not a URL"),
        ("status --db mysql://host/books", 2, "is not allowed"),
        ("status --db postgresql://127.0.0.1:1/books", 3, "is unavailable"),
        ("run --connect venue", 2, "expected HOST:PORT"),
        ("run --http 127.0.0.1:{port}", 2, "address already in use; if an earlier ingester still runs"),
        ("consume --only reporting", 2, "allowed: trades"),
        ("reconcile x.csv --hole 1", 2, "--by: missing"),
        ("accept-loss --by a --why b", 2, "give one of --hole, --position,"),
        ("accept-loss --hole 1 --by a --why=", 2, "must not be empty"),
    ],
)
def test_a_mistake_prints_one_line_and_creates_nothing(arguments, code, message, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        name, *options = arguments.format(port=taken.getsockname()[1]).split()
        assert run_command(["dropcopy", name, str(CONFIG), *options]) == code
    (line,) = capsys.readouterr().err.splitlines()
    assert message in line
    assert list(tmp_path.iterdir()) == []


def test_a_missing_driver_is_named(monkeypatch, capsys):
    monkeypatch.setitem(sys.modules, "psycopg", None)
    assert run_command(["dropcopy", "status", str(CONFIG), "--db", "postgresql://host/books"]) == 2
    assert capsys.readouterr().err == (
        "database: PostgreSQL needs psycopg; in the directory of Ordinal's constraints.txt, "
        f"run: {shlex.quote(sys.executable)} -m pip install --constraint constraints.txt 'psycopg[binary]'\n"
    )


@pytest.mark.long
def test_heavy_packages_are_loaded_only_when_needed():
    assert "sqlalchemy" not in packages_loaded_by("ordinal.cli.app")
    assert {"psycopg", "pyarrow"} & packages_loaded_by("ordinal.dropcopy.service") == set()


def test_confirm_needs_a_reason_and_cannot_replace_feed_heartbeats(command):
    assert command("confirm", "--by", "ann", "--why", " ")[0] == 2
    assert "only feed heartbeats" in command("confirm", "--by", "ann", "--why", "portal")[2]


def test_a_trade_date_as_a_table_and_as_csv(database, command):
    fees = "12=0.25|479=USD|136=1|137=-0.001|138=BTC"
    frames = fill("1", 3, 100, "1=@SUM(A1)|11=A,B"), fill("2", -2, 99, f"1=@SUM(A1)|{fees}"), correct("3", "1", 4, 100)
    append(database, *frames, fill("4", time="20260106-00:00:00"))
    drain(database, TradeConsumer(make_config()))
    day, noon = ("--day", "2026-01-05"), "2026-01-05T12:00:00.000000000Z"
    assert command("fills", *day, "--csv")[1].split("\r\n") == [
        "trade_date,transact_time,exec_id,account,symbol,side,quantity,price,liquidity,order_id,cl_ord_id,trade_id,"
        "client,trader,corrected_by,corrected_at,fee,fee_currency",
        f'2026-01-05,{noon},1,\'@SUM(A1),ALFA,buy,4,100,,O1,"A,B",,,,3,{noon},0,',
        f"2026-01-05,{noon},2,'@SUM(A1),ALFA,sell,2,99,,O1,,,,,,,-0.001,BTC",
        f"2026-01-05,{noon},2,'@SUM(A1),ALFA,sell,,,,O1,,,,,,,0.25,USD",
        "",
    ]
    assert [line.split()[-1] for line in command("fills", *day)[1].splitlines()] == ["corrected_by", "3", "-"]
    assert command("positions", *day, "--csv")[1].splitlines()[1] == "'@SUM(A1),ALFA,2,100,-2,-0.001,BTC"
    assert " ".join(command("pnl", *day)[1].split()) == (
        "account symbol fills realized_pnl fees @SUM(A1) ALFA 2 -2 -0.001 BTC + 0.25 USD"
    )
    _, out, err = command("pnl", "--day", "2200-01-01", "--csv")
    assert out == "account,symbol,fills,realized_pnl,fee,fee_currency\r\n"
    assert "trade date 2200-01-01 lasts until 2200-01-02T00:00:00.000Z" in err
    assert [command("pnl", *it)[0] for it in ((*day, "--csv", "--json"), ("--day", "0001-01-01"), ())] == [2, 2, 2]
