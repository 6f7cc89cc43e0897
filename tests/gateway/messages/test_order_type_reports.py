"""The reports of every order type and option, in each FIX version and dialect."""

from itertools import product
from pathlib import Path

import pytest
import quickfix

from exchange.records.trading.order_entry import OrderOptions, OrderType, SelfTradeMode, TimeInForce
from exchange.records.trading.trade_tape import Report
from exchange.reference.drop_copy_scope import Scope
from gateway.drop_copy.encoder import DropCopyEncoder
from gateway.fix.dictionary.tags import Version
from gateway.messages.dictionary.translation import translate_message
from gateway.messages.dictionary.wire_format import Dialect, select_wire_format
from gateway.messages.execution_report import render
from gateway.messages.trade_capture import TradeRequest, trade_capture_report
from tests.kit.dictionaries import own_dictionaries, stock_dictionaries
from tests.kit.records import amend
from tests.kit.reports import ACCEPTED, AUCTION_FILL, EXPIRED, REDUCED, RESTRICTED, RETREATED, TOO_LARGE, TRIGGERED
from tests.kit.wire import NINE_O_CLOCK, framed, stamp, text

OPTIONS = OrderOptions(
    min_qty=2,
    stop_price=995,
    max_floor=3,
    post_only=True,
    expire_time=NINE_O_CLOCK + 1_000,
    expire_date=20260106,
    self_trade_mode=SelfTradeMode.DECREMENT,
    self_trade_id="DESK",
)
ORDERS = [
    *(amend(ACCEPTED, order_type=int(a), time_in_force=int(b)) for a, b in product(OrderType, TimeInForce)),
    *(amend(report, options=OPTIONS) for report in (ACCEPTED, AUCTION_FILL, EXPIRED, REDUCED, TOO_LARGE, TRIGGERED)),
    RESTRICTED,
    RETREATED,
]


def translate(version: Version, dialect: Dialect, message: tuple[bytes, bytes]) -> str:
    msg_type, body = translate_message(select_wire_format(version.begin_string, dialect, None), *message)
    return f"35={msg_type.decode()}|49=XCHG|56=CL1|34=2|52={stamp(0)[:17]}|{text(body)}"


@pytest.mark.parametrize(("version", "dialect"), list(product(Version, Dialect)))
def test_reports_and_drop_copies_pass_quickfix_validation(version: Version, dialect: Dialect, tmp_path: Path) -> None:
    dictionaries = [own_dictionaries(version, dialect, tmp_path)]
    if dialect is Dialect.STRICT:
        dictionaries.append(stock_dictionaries(version))
    messages = [render(report, "sym-1", "CL1") for report in ORDERS]
    fill = amend(AUCTION_FILL, order_type=int(OrderType.MARKET_TO_LIMIT))
    capture = trade_capture_report(fill, "sym-1", TradeRequest(b"T1", b"0"), 1, True)
    copies = [DropCopyEncoder("sym-1/ACME", dialect).wrap(0, "CL1", message) for message in (*messages, capture)]
    for (transport, application), message in product(dictionaries, messages + copies):
        frame = framed(translate(version, dialect, message), version.begin_string).decode("latin-1")
        quickfix.DataDictionary.validate(quickfix.Message(frame, transport, application, True), transport, application)


@pytest.mark.parametrize(
    ("report", "fix_4_2", "fix_4_4", "later"),
    [
        (TRIGGERED, "150=D|378=4", "150=D|636=Y|378=99", "150=L|636=Y|378=99"),
        (REDUCED, "150=D|378=5", "150=D|378=5", "150=D|378=5"),
        (AUCTION_FILL, "150=1", "150=F", "150=F|851=4"),
        (amend(ACCEPTED, order_type=4), "150=0|40=4", "150=0|40=4|636=N", "150=0|40=4|636=N"),
        (amend(ACCEPTED, order_type=20), "150=0", "150=0|40=K", "150=0|40=K"),
        (amend(ACCEPTED, time_in_force=7), "150=0|40=B", "150=0|59=7", "150=0|59=7"),
        (amend(ACCEPTED, order_type=1, time_in_force=7), "150=0|40=5", "150=0|40=1|59=7", "150=0|40=1|59=7"),
    ],
)
def test_values_that_a_version_lacks_are_replaced(report: Report, fix_4_2: str, fix_4_4: str, later: str) -> None:
    def select(version: Version, dialect: Dialect) -> str:
        fields = translate(version, dialect, render(report, "sym-1", "CL1")).split("|")
        tags = ("150=", "40=", "59=", "636=", "378=", "851=", "1057=")
        return "|".join(field for field in fields if field.startswith(tags) and field not in ("40=2", "59=1"))

    assert select(Version.FIX_4_2, Dialect.STRICT) == select(Version.FIX_4_2, Dialect.EXTENDED) == fix_4_2
    assert select(Version.FIX_4_4, Dialect.STRICT) == fix_4_4
    assert select(Version.FIX_4_4, Dialect.EXTENDED) == select(Version.FIX_5_0_SP2, Dialect.STRICT) == later


def test_options_are_echoed_after_time_in_force() -> None:
    message = render(amend(ACCEPTED, options=OPTIONS), "sym-1", "CL1")
    assert "|59=1|110=2|99=9.95|111=3|18=6|126=20260105-09:00:00.000001|432=20260106|38=10|" in text(message[1])
    assert translate(Version.FIX_5_0_SP2, Dialect.STRICT, message).endswith("|1138=3|")


def test_triggers_and_decrements_have_drop_copies() -> None:
    scope = Scope(frozenset(), accounts=frozenset({("acc", "ACME")}))
    assert [scope.reporting_session(it) for it in (TRIGGERED, REDUCED)] == [TRIGGERED.session, REDUCED.session]
