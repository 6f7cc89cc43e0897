"""The terminal parses commands into FIX messages and formats each report as one line."""

from io import StringIO

import pytest
from rich.console import Console
from rich.table import Table

from gateway.fix.codec.fields import Fields
from ordinal.fix_tools.terminal_language import HELP, InvalidCommandError, Terminal, list_completions

NOON = 1_700_000_000_000_000_000
SENT = "60=20231114-22:13:20.000000"
ATTRIBUTES = "55=ALFA|54=1|40=2|59=0|38=100|44=10.50"
HEAD = f"35=8|37=sym-1-7|11=T-1|{ATTRIBUTES}"
ACCEPTED = f"{HEAD}|17=sym-1-7-0|150=0|39=0|151=100|14=0|6=0"


def body(terminal: Terminal, line: str) -> str:
    command = terminal.command(line, NOON)
    assert isinstance(command, tuple)
    return f"{command[0].decode()}|{command[1].decode()}".replace("\x01", "|")


def fields(text: str) -> Fields:
    return {tag.encode(): value.encode() for tag, _, value in (field.partition("=") for field in text.split("|"))}


def report(terminal: Terminal, text: str) -> str:
    return terminal.report(fields(text)).plain


def orders(terminal: Terminal) -> list[str]:
    table = terminal.command("orders", NOON)
    assert isinstance(table, Table)
    out = StringIO()
    Console(file=out, width=100).print(table)
    return [line.rstrip() for line in out.getvalue().splitlines()]


def terminal_with_order() -> Terminal:
    """Return a terminal whose order #1 is a live buy of 100 ALFA at 10.50."""
    terminal = Terminal("T")
    terminal.command("buy ALFA 100 @ 10.50", NOON)
    assert report(terminal, ACCEPTED) == "#1 accepted: buy 100 ALFA @ 10.50 day, OrderID sym-1-7"
    assert not terminal.has_pending
    return terminal


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("buy ALFA 100 @ 10.50", f"D|11=T-1|55=ALFA|54=1|{SENT}|38=100|40=2|44=10.50|59=0|"),
        ("SELL ALFA 100 @10.50 GTC", f"D|11=T-1|55=ALFA|54=2|{SENT}|38=100|40=2|44=10.50|59=1|"),
        ("short EUR/USD 100 @ 1.1", f"D|11=T-1|55=EUR/USD|54=5|{SENT}|38=100|40=2|44=1.1|59=0|"),
        ("short-exempt BRK.B 100", f"D|11=T-1|55=BRK.B|54=6|{SENT}|38=100|40=1|59=0|"),
        ("buy ALFA 100 ioc", f"D|11=T-1|55=ALFA|54=1|{SENT}|38=100|40=1|59=3|"),
        ("buy ALFA 100 ioc min 40", f"D|11=T-1|55=ALFA|54=1|{SENT}|38=100|40=1|59=3|110=40|"),
        ("buy ALFA 100 @ 9 fok", f"D|11=T-1|55=ALFA|54=1|{SENT}|38=100|40=2|44=9|59=4|"),
        ("cancel sym-1-7 ALFA sell", f"F|41=NONE|37=sym-1-7|11=T-r1|55=ALFA|54=2|{SENT}|"),
        ("status sym-1-7 ALFA sell", "H|790=T-r1|37=sym-1-7|11=NONE|55=ALFA|54=2|"),
    ],
)
def test_command_is_encoded_as_fix(line: str, expected: str) -> None:
    assert body(Terminal("T"), line) == expected


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("cancel #1", f"F|41=T-1|37=sym-1-7|11=T-r1|55=ALFA|54=1|{SENT}|"),
        ("status 1", "H|790=T-r1|37=sym-1-7|11=T-1|55=ALFA|54=1|"),
        ("replace 1 80 @ 10.60", f"G|41=T-1|37=sym-1-7|11=T-r1|55=ALFA|54=1|{SENT}|38=80|40=2|44=10.60|"),
        ("replace 1 80", f"G|41=T-1|37=sym-1-7|11=T-r1|55=ALFA|54=1|{SENT}|38=80|40=2|44=10.50|"),
        ("replace #1 @10.60", f"G|41=T-1|37=sym-1-7|11=T-r1|55=ALFA|54=1|{SENT}|38=100|40=2|44=10.60|"),
    ],
)
def test_order_number_selects_the_order(line: str, expected: str) -> None:
    assert body(terminal_with_order(), line) == expected


@pytest.mark.parametrize(
    "line", ["hm", "buy ALFA", "buy ALFA 1 @ 2 soon", "cancel", "cancel 2", "replace 1", "replace 2 5", "replace x 5"]
)
def test_invalid_command_is_rejected(line: str) -> None:
    terminal = terminal_with_order()
    with pytest.raises(InvalidCommandError):
        terminal.command(line, NOON)
    assert not terminal.has_pending


def test_help_and_empty_order_list_return_text() -> None:
    assert Terminal("T").command("help", NOON) == HELP
    assert HELP.splitlines()[-2].startswith("On a drop-copy session reports arrive automatically, ")
    assert Terminal("T").command("orders", NOON) == "no live orders entered in this terminal"


def test_order_lifecycle_prints_one_line_per_report() -> None:
    terminal = terminal_with_order()
    traded = f"{HEAD}|17=sym-1-9-2|150=F|39=1|32=40|31=10.50|151=60|14=40|6=10.5"
    assert report(terminal, traded) == "#1 traded: buy 40 ALFA @ 10.50, 60 left, average 10.50, ExecID sym-1-9-2"
    assert orders(terminal) == [
        "#  side  quantity  symbol  price  TIF  left  average  OrderID",
        "1  buy        100  ALFA    10.50  day    60    10.50  sym-1-7",
    ]
    terminal.command("replace 1 90 @ 10.60", NOON)
    assert terminal.has_pending
    attributes = "55=ALFA|54=1|40=2|59=0|38=90|44=10.60"
    replaced = f"35=8|37=sym-1-7|17=sym-1-11-0|150=5|39=1|11=T-r1|41=T-1|{attributes}|151=50|14=40|6=10.5|638=1"
    assert report(terminal, replaced) == (
        "#1 replaced: buy 90 ALFA @ 10.60 day, 50 left, lost time priority, OrderID sym-1-7"
    )
    assert not terminal.has_pending
    assert orders(terminal)[1] == "1  buy         90  ALFA    10.60  day    50    10.50  sym-1-7"
    assert body(terminal, "cancel 1") == f"F|41=T-r1|37=sym-1-7|11=T-r2|55=ALFA|54=1|{SENT}|"
    canceled = f"35=8|37=sym-1-7|17=sym-1-12-0|150=4|39=4|11=T-r2|41=T-r1|{attributes}|151=0|14=40|6=10.5"
    assert report(terminal, canceled) == "#1 canceled, 40 filled, OrderID sym-1-7"
    assert terminal.command("orders", NOON) == "no live orders entered in this terminal"
    assert not terminal.has_pending


def test_expired_order_is_shown() -> None:
    expired = f"{HEAD}|17=sym-1-99-0|150=C|39=C|151=0|14=0|6=0"
    assert report(terminal_with_order(), expired) == "#1 expired, 0 filled, OrderID sym-1-7"


def test_restated_order_stays_live() -> None:
    terminal = terminal_with_order()
    restated = f"{HEAD}|17=sym-1-99-0|150=D|39=1|151=60|14=40|6=10.5|378=1"
    assert report(terminal, restated) == "#1 restated: buy 100 ALFA @ 10.50 day, 60 left, OrderID sym-1-7"
    assert orders(terminal)[1] == "1  buy        100  ALFA    10.50  day    60    10.50  sym-1-7"


@pytest.mark.parametrize(
    ("line", "answer", "expected"),
    [
        ("cancel 1", "39=2|434=1|102=0|58=ORDER_ENDED: gone", "#1 cancel rejected: ORDER_ENDED: gone"),
        ("replace 1 5", "39=2|434=2|102=0|58=ORDER_ENDED: gone", "#1 replace rejected: ORDER_ENDED: gone"),
    ],
)
def test_cancel_reject_names_the_request_type(line: str, answer: str, expected: str) -> None:
    terminal = terminal_with_order()
    terminal.command(line, NOON)
    assert report(terminal, f"35=9|37=sym-1-7|11=T-r1|41=T-1|{answer}") == expected
    assert not terminal.has_pending
    assert orders(terminal)[1:] == ["1  buy        100  ALFA    10.50  day   100     0.00  sym-1-7"]


def test_status_assigns_a_number_to_an_earlier_order() -> None:
    terminal = Terminal("T")
    terminal.command("status sym-1-3 BETA sell", NOON)
    attributes = "55=BETA|54=2|40=2|59=1|38=9|44=2.00"
    status = f"35=8|37=sym-1-3|17=0|150=I|39=1|11=OLD|790=T-r1|{attributes}|151=4|14=5|6=2"
    assert (
        report(terminal, status) == "#1 partially filled: sell 9 BETA @ 2.00 gtc, 4 left, average 2.00, OrderID sym-1-3"
    )
    assert not terminal.has_pending
    assert body(terminal, "replace 1 8") == f"G|41=OLD|37=sym-1-3|11=T-r2|55=BETA|54=2|{SENT}|38=8|40=2|44=2.00|"


def test_status_of_unknown_order_is_shown() -> None:
    terminal = Terminal("T")
    terminal.command("status sym-1-3 BETA sell", NOON)
    unknown = "35=8|37=NONE|17=0|150=I|39=8|103=5|11=NONE|790=T-r1|55=BETA|54=2|151=0|14=0|6=0|58=UNKNOWN_ORDER: no"
    assert report(terminal, unknown) == "#1 status unknown: UNKNOWN_ORDER: no"
    assert not terminal.has_pending
    assert terminal.command("orders", NOON) == "no live orders entered in this terminal"


def test_rejects_and_fills_of_untracked_orders_are_shown() -> None:
    terminal = Terminal("T")
    terminal.command("buy NOPE 1 @ 1", NOON)
    rejected = "35=8|37=sym-1-5|17=sym-1-5-1|150=8|39=8|11=T-1|55=NOPE|54=1|151=0|14=0|6=0|58=UNKNOWN_SYMBOL: no"
    assert report(terminal, rejected) == "#1 rejected: UNKNOWN_SYMBOL: no, OrderID sym-1-5"
    filled = f"35=8|37=sym-1-2|11=X|{ATTRIBUTES}|17=sym-1-9-1|150=F|39=2|32=5|31=9|151=0|14=5|6=9"
    assert report(terminal, filled) == "traded: buy 5 ALFA @ 9, 0 left, average 9, ExecID sym-1-9-1, OrderID sym-1-2"


def test_fee_of_a_fill_is_shown() -> None:
    traded = f"{HEAD}|17=E|150=F|39=1|32=40|31=10.50|151=60|14=40|6=10.5|12=-0.42|13=3|479=USD"
    line = "#1 traded: buy 40 ALFA @ 10.50, fee -0.42 USD, 60 left, average 10.50, ExecID E"
    assert report(terminal_with_order(), traded) == line


def test_market_order_is_shown_at_market() -> None:
    terminal = Terminal("T")
    terminal.command("buy ALFA 10", NOON)
    accepted = "35=8|37=sym-1-7|11=T-1|55=ALFA|54=1|40=1|59=0|38=10|17=sym-1-7-0|150=0|39=0|151=10|14=0|6=0"
    assert report(terminal, accepted) == "#1 accepted: buy 10 ALFA at market day, OrderID sym-1-7"


@pytest.mark.parametrize("line", ["buy ALFA 4.00\x1b[D9", "\x1b[A", "buy ALFA\x011=X 5", "buy AL\u202eFA 5"])
def test_unprintable_input_is_not_sent(line: str) -> None:
    terminal = Terminal("T")
    with pytest.raises(InvalidCommandError) as caught:
        terminal.command(line, NOON)
    assert str(caught.value) == f"not sent: the line contains unprintable characters: {ascii(line)[1:-1]}"
    assert not terminal.has_pending


def test_control_characters_from_the_venue_are_escaped() -> None:
    terminal = Terminal("T")
    terminal.command("buy ALFA 1 @ 1", NOON)
    rejected = "35=8|37=sym-1-5|17=sym-1-5-1|150=8|39=8|11=T-1|55=ALFA|54=1|151=0|14=0|6=0|58=BAD: 4\x1b[D9"
    assert report(terminal, rejected) == "#1 rejected: BAD: 4\\x1b[D9, OrderID sym-1-5"
    assert terminal.rejected(fields("35=3|58=\x1b[2J")).plain == "rejected: \\x1b[2J"
    assert report(terminal, "35=j|58=\x07") == "rejected: \\x07"
    assert report(terminal, "35=B|148=BEACON|58=none") == "news: BEACON: none"


def test_drop_copy_shows_the_originating_session() -> None:
    copy = "35=8|115=ACME-1|37=sym-1-5|17=sym-1-5-1|150=0|39=0|11=A|55=ALFA|54=1|38=5|40=1|59=0|151=5|14=0|6=0|797=Y"
    assert report(Terminal("T"), copy) == "ACME-1: accepted: buy 5 ALFA at market day, OrderID sym-1-5"
    assert report(Terminal("T"), "35=r|115=ACME-1|37=1|11=M|530=7|531=7|533=3") == (
        "ACME-1: mass cancel report: 3 canceled"
    )


def test_unacknowledged_order_is_listed() -> None:
    terminal = Terminal("T")
    assert terminal.live_orders() is None
    terminal.command("sell ALFA 5", NOON)
    assert orders(terminal) == [
        "#  side  quantity  symbol   price  TIF  left  average  OrderID",
        "1  sell         5  ALFA    market  day                 unacknowledged",
    ]


def test_session_reject_clears_pending_requests() -> None:
    terminal = Terminal("T")
    terminal.command("buy ALFA 1 @ 1", NOON)
    assert terminal.rejected(fields("35=3|45=2|58=Required tag missing")).plain == "rejected: Required tag missing"
    assert not terminal.has_pending


def test_business_reject_names_its_order_and_leaves_other_requests_pending() -> None:
    terminal = Terminal("T")
    terminal.command("buy ALFA 1 @ 1", NOON)
    terminal.command("buy GAMA 1 @ 1", NOON)
    assert report(terminal, "35=j|379=T-1|58=GATE_CLOSED: stalled") == "#1 rejected: GATE_CLOSED: stalled"
    assert terminal.has_pending


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("stop 11", "40=3|59=0|99=11|"),
        ("@ 11.10 STOP 11 gtc", "40=4|44=11.10|59=1|99=11|"),
        ("@ best", "40=K|59=0|"),
        ("@ 10 show 20 post", "40=2|44=10|59=0|111=20|18=6|"),
        ("open", "40=1|59=2|"),
        ("close", "40=1|59=7|"),
        ("@ 10 gtd 2030-01-31", "40=2|44=10|59=6|432=20300131|"),
        ("@ 10 gtd 2030-01-31T15:30", "40=2|44=10|59=6|126=20300131-15:30:00|"),
        ("stp decrement stp-id Desk", "40=1|59=0|2964=100|2362=Desk|"),
    ],
)
def test_order_options_become_their_tags(words: str, expected: str) -> None:
    assert body(Terminal("T"), f"buy ALFA 100 {words}") == f"D|11=T-1|55=ALFA|54=1|{SENT}|38=100|{expected}"


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("ioc gtc", "gtc conflicts with an earlier option"),
        ("gtd tomorrow", "gtd needs a date or a UTC time"),
        ("stp all", "stp needs one of: newest, oldest, both, decrement"),
        ("stop", "stop needs a value"),
        ("gtc hidden", "hidden is not an option"),
    ],
)
def test_invalid_option_sends_nothing(words: str, error: str) -> None:
    terminal = Terminal("T")
    with pytest.raises(InvalidCommandError, match=error):
        terminal.command(f"buy ALFA 100 {words}", NOON)
    assert not terminal.has_pending


def test_replace_names_the_current_order_type() -> None:
    terminal = Terminal("T")
    terminal.command("buy ALFA 100 @ 10.50 stop 10.40", NOON)
    accepted = f"{ACCEPTED}|40=4|99=10.40|636=N"
    assert report(terminal, accepted) == "#1 accepted: buy 100 ALFA @ 10.50 day stop 10.40, OrderID sym-1-7"
    assert body(terminal, "replace 1 stop 10.45").endswith("|38=100|40=4|44=10.50|99=10.45|")
    report(terminal, f"{ACCEPTED}|150=D|99=10.40|636=Y")
    assert body(terminal, "replace 1 50").endswith("|38=50|40=2|44=10.50|")


@pytest.mark.parametrize(
    ("changes", "line"),
    [
        ("150=D|99=10.40|636=Y", "triggered: buy 100 ALFA @ 10.50 day stop 10.40, 100 left, OrderID sym-1-7"),
        ("150=L|99=10.40|636=Y", "triggered: buy 100 ALFA @ 10.50 day stop 10.40, 100 left, OrderID sym-1-7"),
        ("150=D|38=60|151=60|58=REPLACE_REFUSED: lowered",
         "reduced by the refused replace: buy 60 ALFA @ 10.50 day, 60 left, OrderID sym-1-7"),
        ("150=D|38=60|151=60|58=SELF_TRADE: decremented",
         "reduced by self-trade prevention: buy 60 ALFA @ 10.50 day, 60 left, OrderID sym-1-7"),
        ("150=D|59=6|126=20300131-15:30:00.000000|111=20|18=6",
         "restated: buy 100 ALFA @ 10.50 gtd 2030-01-31T15:30:00 show 20 post, 100 left, OrderID sym-1-7"),
        ("150=H|19=sym-1-9-1|32=30|31=10.50|151=70",
         "trade busted: buy 30 ALFA @ 10.50, 0 filled, 70 left, average 0.00, was ExecID sym-1-9-1"),
        ("150=G|19=sym-1-9-1|32=20|31=10.40|151=70|14=20|6=10.4",
         "trade corrected to: buy 20 ALFA @ 10.40, 20 filled, 70 left, average 10.40, was ExecID sym-1-9-1"),
    ],
)  # fmt: skip
def test_unsolicited_changes_are_described(changes: str, line: str) -> None:
    assert report(terminal_with_order(), f"{ACCEPTED}|{changes}") == f"#1 {line}"


def test_completion_offers_the_keywords_that_fit() -> None:
    assert list_completions("s") == ["sell", "short", "short-exempt", "status"]
    assert list_completions("buy s") == list_completions("buy ALFA 1 stop ") == []
    assert list_completions("buy ALFA 1 s") == list_completions("replace 1 s") == ["stop", "show", "stp-id", "stp"]
    assert list_completions("buy ALFA 1 stp ") == ["newest", "oldest", "both", "decrement"]


@pytest.mark.parametrize(
    ("typed", "symbol"), [("VOD  LN", "VOD LN"), ("^SPX", "^SPX"), ('"AAPL  240119C"', "AAPL  240119C")]
)
def test_symbol_may_have_spaces(typed: str, symbol: str) -> None:
    assert f"|55={symbol}|54=1|{SENT}|38=100|" in body(Terminal("T"), f"buy {typed} 100 @ 10.50 gtc")
    assert f"|55={symbol}|54=2|" in body(Terminal("T"), f"cancel sym-1-7 {typed} sell")
