"""Commission(12) in each message and FIX version that reports a trade."""

from pathlib import Path

import pytest

from exchange.records.trading.fees import Fee
from exchange.records.trading.order_entry import OrdStatus
from exchange.records.trading.user_stream import FillAmended, Liquidity
from gateway.fix.codec.framing import FrameEncoder
from gateway.fix.dictionary.tags import Version
from gateway.messages.dictionary.translation import translate_message
from gateway.messages.dictionary.wire_format import Dialect, WireFormat
from gateway.messages.execution_report import render
from gateway.messages.trade_capture import TradeRequest, trade_capture_report
from tests.kit.dictionaries import FILES, own_dictionaries, validate_frame, validate_in
from tests.kit.records import amend
from tests.kit.reports import FILL, ORDER_41, REBATED_FILL, TIME
from tests.kit.wire import text

CORRECTION = FillAmended(
    cause=70,
    ordinal=0,
    **ORDER_41,
    cum_qty=4,
    leaves_qty=6,
    notional=3_960,
    trade_cause=57,
    trade_number=2,
    trade_time=TIME,
    ref_cause=57,
    ref_ordinal=1,
    old_price=989,
    old_quantity=3,
    price=990,
    quantity=3,
    liquidity=Liquidity.REMOVED,
    ord_status=OrdStatus.PARTLY_FILLED,
    fee=Fee(11, 2, "USD", 400_000),
)
FEES = ((REBATED_FILL, "-0.02"), (CORRECTION, "0.11"), (amend(CORRECTION, quantity=0), "0.11"))


@pytest.mark.parametrize("version", Version)
def test_fills_corrections_and_busts_state_their_fee(version: Version, tmp_path: Path) -> None:
    own = own_dictionaries(version, Dialect.STRICT, tmp_path)[: len(FILES[version])]
    encoder = FrameEncoder(version.begin_string.encode(), b"XCHG", b"CL1")
    for record, amount in FEES:
        messages, currency = [render(record, "sym-1", "CL1")], ""
        if version is not Version.FIX_4_2:
            messages.append(trade_capture_report(record, "sym-1", TradeRequest(b"R", b"1"), 1, True))
            currency = "479=USD|"
        for message in messages:
            msg_type, body = translate_message(WireFormat(version.begin_string), *message)
            assert f"|12={amount}|13=3|{currency}" in text(body)
            validate_in(version, msg_type, body)
            validate_frame(encoder.frame(msg_type, 2, TIME, body), *own)


def test_an_asset_that_is_no_currency_code_is_omitted() -> None:
    _, body = render(amend(FILL, fee=Fee(5, 0, "GOLD BAR", 1_000_000)), "sym-1", "CL1")
    assert text(body).endswith("|12=5|13=3|")
