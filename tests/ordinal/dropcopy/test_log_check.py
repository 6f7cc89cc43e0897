"""`ordinal dropcopy check`."""

import io
import json

import pytest

from ordinal.cli.app import run_command
from ordinal.dropcopy.log_check import read_messages
from tests.ordinal.dropcopy.rig import CONFIG

INNER = "8=FIX.4.4|9=5|35=8|49=X|56=Y|10=000|"


def message(number, body, comp_ids="49=ORDINAL|56=ACME-DC"):
    msg_type, _, rest = f"{body}|".partition("|")
    return f"8=FIX.4.4|9=1|35={msg_type}|{comp_ids}|34={number}|52=20260105-12:00:00|{rest}10=000|"


def report(number, extra="150=F|32=1", **options):
    return message(number, f"8|17=E{number}|55=ALFA|54=1|31=10|60=20260105-12:00:00|{extra}", **options)


@pytest.fixture
def check(tmp_path, capsys):
    config = tmp_path / "dropcopy.toml"
    config.write_text(CONFIG.read_text().replace('password = "demo"', 'password_env = "NOT_SET"'))

    def run(text, *options):
        (tmp_path / "fix.log").write_bytes(text.encode())
        code = run_command(["dropcopy", "check", str(config), str(tmp_path / "fix.log"), *options])
        assert sorted(path.name for path in tmp_path.iterdir()) == ["dropcopy.toml", "fix.log"]
        out, err = capsys.readouterr()
        return code, json.loads(out) if options else out + err

    return run


@pytest.mark.long
@pytest.mark.parametrize("delimiter", ["\x01", "|", "^A"])
@pytest.mark.parametrize("separator", ["", "\n", "\r\n20260105-12:00:00.123 : "])
def test_only_the_venues_messages_are_booked_in_any_layout(check, delimiter, separator):
    with_data = report(2, f"354={len(INNER)}|355={INNER}|150=F|32=2")
    messages = report(1), report(1, comp_ids="49=ACME-DC|56=ORDINAL"), with_data, report(3).removesuffix("|")
    code, result = check(separator.join(messages).replace("|", delimiter), "--json")
    assert (code, result["messages"], result["other_messages"], result["gaps"]) == (0, 3, 1, [])
    assert result["positions"][0]["quantity"] == "4"


def test_one_run_lists_every_stop_and_gap_and_the_closed_gate(check):
    lines = [
        report(1),
        report(2, "150=F|32=x"),
        report(3)[:-20],
        report(6, "150=F|32=x"),
        report(4, "43=Y|150=F|32=5"),
        report(1, "43=Y|150=F|32=2"),
        report(7, "150=H|19=OLD"),
        message(1, "A|141=Y"),
        message(2, "4|123=Y|36=4"),
    ]
    code, result = check("\n".join(lines), "--json")
    assert (code, result["positions"][0]["quantity"]) == (1, "6")
    assert [(stop["code"], stop["lines"]) for stop in result["stops"]] == [
        ("UNBOOKABLE_MESSAGE", [2, 4]),
        ("UNREADABLE_MESSAGE", [3]),
        ("CONFLICTING_DUPLICATE", [6]),
    ]
    assert [tuple(gap.values()) for gap in result["gaps"]] == [(4, 3, 3), (4, 5, 5), (9, 2, 3)]
    out = check("\n".join(lines))[1]
    assert "lines 2, 4: UNBOOKABLE_MESSAGE: LastQty(32) is 'x'" in out
    assert "would stay closed: UNMATCHED_AMENDMENT" in out


def test_file_without_a_message_from_the_venue_is_an_error(check):
    code, out = check(report(1, comp_ids="49=A|56=B"))
    assert (code, "with 49=ORDINAL and 56=ACME-DC; the first has 49=A and 56=B" in out) == (2, True)
    assert check("hello")[0] == 2


def test_messages_and_lines_are_found_across_reads(monkeypatch):
    monkeypatch.setattr("ordinal.dropcopy.log_check.MAX_MESSAGE_BYTES", 150)
    text = "".join(f"{'x' * 7 * number}\n{report(number)}" for number in range(100))
    expected = [(number + 2, report(number).replace("|", "\x01").encode(), True) for number in range(100)]
    assert list(read_messages(io.BytesIO(text.encode()))) == expected


def test_shortfall_against_cum_qty_is_shown_beside_an_unmatched_bust(check):
    lines = report(1, "37=O|150=F|32=3|14=3"), report(2, "37=O|150=F|32=3|14=10"), report(3, "150=H|19=OLD")
    code, result = check("\n".join(lines), "--json")
    codes = [reason.partition(":")[0] for reason in result["gate_reasons"]]
    assert (code, codes) == (1, ["UNMATCHED_AMENDMENT", "CUM_QTY_MISMATCH"])
