"""The lists of `ordinal admin` are tables on a terminal, and lines of keys and values in a pipe."""

import sys

import msgspec
import pytest

from exchange.records.trading.entities import Token
from ordinal.api.admin_messages import OpenOrder, OpenOrders, PastCommand, PastCommands, SessionEntry, Sessions
from ordinal.cli.admin_target import print_response
from ordinal.cli.terminal_table import format_table

ORDERS = OpenOrders(
    [
        OpenOrder(
            order_id="sym-1-9",
            participant="ACME",
            session="ACME-1",
            cl_ord_id="first-order-of-the-day",
            symbol="ALFA",
            side="buy",
            price="9.50",
            quantity="100",
            open_quantity="40",
        ),
        OpenOrder(
            order_id="sym-1-12",
            participant="BOLT",
            session="BOLT-1",
            cl_ord_id="\x1b[2J",
            symbol="ALFA",
            side="sell",
            price=None,
            quantity="5",
            open_quantity="5",
        ),
    ],
    total=2,
)


class Screen:
    """Prints responses to a terminal."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
        self._monkeypatch, self._capsys = monkeypatch, capsys

    def show(self, response: msgspec.Struct, width: int) -> list[str]:
        self._monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
        self._monkeypatch.setenv("COLUMNS", str(width))
        print_response(response, as_json=False)
        return self._capsys.readouterr().out.splitlines()


@pytest.fixture
def screen(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Screen:
    return Screen(monkeypatch, capsys)


def test_wide_terminal_has_a_column_for_each_field(screen: Screen) -> None:
    assert screen.show(ORDERS, 120) == [
        "order_id  participant  session  cl_ord_id               symbol  side  price  quantity  open_quantity",
        "sym-1-9   ACME         ACME-1   first-order-of-the-day  ALFA    buy    9.50       100             40",
        "sym-1-12  BOLT         BOLT-1   \\x1b[2J                 ALFA    sell      -         5              5",
    ]
    assert screen.show(OpenOrders([], 0), 120) == ["none"]


def test_field_that_does_not_fit_goes_below_its_row(screen: Screen) -> None:
    assert screen.show(ORDERS, 80)[:3] == [
        "order_id  participant  session  symbol  side  price  quantity  open_quantity",
        "sym-1-9   ACME         ACME-1   ALFA    buy    9.50       100             40",
        "    cl_ord_id: first-order-of-the-day",
    ]


def test_setting_is_shown_only_if_a_row_does_not_have_its_default(screen: Screen) -> None:
    plain = SessionEntry(comp_id="ACME-1", participant="ACME", disabled=False, next_in=1, next_out=12)
    other = msgspec.structs.replace(plain, comp_id="ACME-2", sequence_reset=False, disabled=True)
    assert screen.show(Sessions([plain, other], 2), 80) == [
        "comp_id  participant  sequence_reset  disabled  next_in  next_out",
        "ACME-1   ACME         yes             no              1        12",
        "ACME-2   ACME         no              yes             1        12",
    ]


def test_long_text_is_wrapped_between_its_words(screen: Screen) -> None:
    command = PastCommand(
        time="12:00",
        partition="sym-1",
        position=7,
        kind="halt",
        who="ada",
        why="the issuer has announced a merger",
        details={},
    )
    assert screen.show(PastCommands([command]), 40)[-2:] == ["    why: the issuer has announced a", "        merger"]


def test_new_field_gets_a_column() -> None:
    class ColouredToken(Token, frozen=True, kw_only=True):
        colour: str = ""

    assert format_table([ColouredToken(name="ops", role="viewer", colour="red")], 80) == [
        "name  role    colour",
        "ops   viewer  red",
    ]


def test_pipe_gets_one_line_for_each_item(capsys: pytest.CaptureFixture[str]) -> None:
    print_response(OpenOrders(ORDERS.orders[:1], 1), as_json=False)
    assert capsys.readouterr().out == (
        'order_id="sym-1-9" participant="ACME" session="ACME-1" cl_ord_id="first-order-of-the-day" symbol="ALFA" '
        'side="buy" price="9.50" quantity="100" open_quantity="40"\n'
    )
