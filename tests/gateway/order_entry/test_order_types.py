"""Each order type and option, from the member's FIX message to its reports, in every FIX version."""

import pytest

from exchange.records.codec import encode
from exchange.records.trading import clock, operator_commands, reference_data
from exchange.records.trading.phases import TradingPhase
from gateway.fix.dictionary.tags import Version
from tests.gateway.rejects import ORDER_TYPE_REJECTS
from tests.kit.dictionaries import validate_report
from tests.kit.records import instrument_set, participant_set, phase_set
from tests.kit.sans_io_venue import SansIoVenue
from tests.kit.wire import split_tags

BUY, SELL = "54=1|", "54=2|"


class Market:
    """Trades XYZ in one FIX version, and validates every report against that version's stock dictionary."""

    def __init__(self, version: Version = Version.FIX_4_4) -> None:
        self.version = version
        self.venue = SansIoVenue(begin_string=version.begin_string)
        self._sent = 0

    def send(self, session: str, body: str, tags: str = "", msg_type: str = "D") -> list[str]:
        """Send a request with the next ClOrdID, starting at X1. Return `tags` of each reply."""
        self._sent += 1
        replies = self.venue.send(session, msg_type, f"11=X{self._sent}|55=XYZ|60=20260105-09:00:00|{body}")
        return [self._select(reply, tags) for reply in replies]

    def receive(self, session: str, tags: str) -> list[str]:
        return [self._select(report, tags) for report in self.venue.receive(session)]

    def set_phase(self, phase: TradingPhase) -> None:
        self.venue.sequence(
            "sym-2", operator_commands.STREAM, encode(phase_set(phase, symbol="XYZ", who="ops", why="test"))
        )

    def _select(self, report: str, tags: str) -> str:
        validate_report(report, self.version)
        fields = split_tags(report)
        if self.version is Version.FIX_4_2 and fields.get("32") == "0":
            del fields["32"], fields["31"]  # the other versions have these only in an execution
        if "58" in fields:
            fields["58"] = fields["58"].partition(":")[0]
        return " ".join(f"{tag}={fields[tag]}" for tag in tags.split() if tag in fields)


@pytest.fixture(params=Version)
def market(request: pytest.FixtureRequest) -> Market:
    return Market(request.param)


def test_stop_limit_order_is_replaced_triggered_and_filled(market: Market) -> None:
    market.send("CL3", f"{SELL}38=5|40=2|44=10|")
    assert market.send("CL1", f"{BUY}38=3|40=4|44=10.10|99=10.05|", "150 40 99") == ["150=0 40=4 99=10.05"]
    assert market.send("CL1", f"41=X2|{BUY}40=4|99=10|", "150 44 99", "G") == ["150=5 44=10.10 99=10.00"]
    market.send("CL2", f"{BUY}38=1|40=1|")
    triggered = {Version.FIX_4_2: "150=D", Version.FIX_4_4: "150=D 636=Y", Version.FIX_5_0_SP2: "150=L 636=Y"}
    assert market.receive("CL1", "150 636 40 99 32") == [
        f"{triggered[market.version]} 40=2 99=10.00",
        f"150={'2' if market.version is Version.FIX_4_2 else 'F'} 40=2 99=10.00 32=3",
    ]


@pytest.mark.parametrize("order_type", ["40=4|99=10|", "40=4|", "40=2|99=10.00|", "40=2|"])
def test_triggered_stop_limit_order_is_replaced_by_either_type(market: Market, order_type: str) -> None:
    market.send("CL3", f"{SELL}38=1|40=2|44=10|")
    market.send("CL1", f"{BUY}38=3|40=4|44=9|99=10|")
    market.send("CL2", f"{BUY}38=1|40=1|")
    market.venue.receive("CL1")
    assert market.send("CL1", f"41=X2|{BUY}38=3|44=9.50|{order_type}", "150 40 44", "G") == ["150=5 40=2 44=9.50"]
    assert market.send("CL1", f"41=X4|{BUY}38=3|40=4|99=11|", "58", "G") == ["58=INVALID_STOP_PRICE"]
    assert market.send("CL1", f"41=X4|{BUY}38=3|40=4|110=1|", "58", "G") == ["58=UNSUPPORTED_TERM"]


@pytest.mark.parametrize(
    "terms",
    [
        "40=2|44=9|111=5|",
        "40=2|44=9|1138=5|18=6|2362=DESK|2964=2|",
        "40=2|44=9|59=6|126=20360105-09:00:00|",
        "40=2|44=9|59=6|432=20360105|",
        "40=3|44=0|99=11|110=5|",
        "40=4|44=11|99=11|59=3|110=5|",
        "40=K|44=0|",
        "40=1|59=7|",
    ],
)
def test_replace_repeats_the_whole_order_with_a_lower_quantity(market: Market, terms: str) -> None:
    market.send("CL3", f"{SELL}38=1|40=2|44=10|")
    market.send("CL1", f"{BUY}38=10|{terms}")
    assert market.send("CL1", f"41=X2|{BUY}38=2|{terms}", "150 38", "G") == ["150=5 38=2"]


def test_replace_to_gtc_may_repeat_the_expiry(market: Market) -> None:
    terms = f"{BUY}38=10|40=2|44=9|126=20360105-09:00:00|"
    market.send("CL1", f"{terms}59=6|")
    assert market.send("CL1", f"41=X1|{terms}59=1|", "150 59 126", "G") == ["150=5 59=1"]


def test_stop_below_its_minimum_quantity_trades_in_full(market: Market) -> None:
    market.send("CL3", f"{SELL}38=3|40=2|44=10|")
    market.send("CL1", f"{BUY}38=10|40=3|99=10|110=5|")
    market.send("CL1", f"41=X2|{BUY}38=2|40=3|99=10|110=5|", msg_type="G")
    market.send("CL2", f"{BUY}38=1|40=1|")
    assert market.receive("CL1", "39 14")[-1] == "39=2 14=2"


def test_replace_of_a_filled_market_order_is_too_late(market: Market) -> None:
    market.send("CL3", f"{SELL}38=1|40=2|44=10|")
    market.send("CL1", f"{BUY}38=1|40=1|59=3|")
    assert market.send("CL1", f"41=X2|{BUY}38=2|40=1|59=3|", "102 58", "G") == ["102=0 58=ORDER_ENDED"]


def test_stop_order_is_replaced_without_a_price(market: Market) -> None:
    market.send("CL1", f"{BUY}38=3|40=3|99=10|")
    assert market.send("CL1", f"41=X1|{BUY}38=2|40=3|44=0|", "150 38 44 99", "G") == ["150=5 38=2 99=10.00"]
    assert market.send("CL1", f"41=X2|{BUY}40=3|110=2|", "150 110", "G") == ["150=5 110=2"]


@pytest.mark.parametrize("peak", ["111=2|", "1138=2|", "111=2|1138=2.0|"])
def test_iceberg_trades_one_peak_at_a_time(market: Market, peak: str) -> None:
    assert market.send("CL1", f"{SELL}38=5|40=2|44=10|{peak}", "150 111") == ["150=0 111=2"]
    assert market.send("CL3", f"{BUY}38=5|40=1|", "32") == ["", "32=2", "32=2", "32=1"]


def test_market_to_limit_order_rests_at_the_best_price(market: Market) -> None:
    market.send("CL3", f"{SELL}38=1|40=2|44=10|")
    market.send("CL3", f"{SELL}38=1|40=2|44=11|")
    order_type = "2" if market.version is Version.FIX_4_2 else "K"
    assert market.send("CL1", f"{BUY}38=3|40=K|", "40 44 151")[-1] == f"40={order_type} 44=10.00 151=2"
    assert market.send("CL1", f"41=X3|{BUY}40={order_type}|44=9|", "150 44", "G") == ["150=5 44=9.00"]


def test_replace_keeps_post_only(market: Market) -> None:
    market.send("CL3", f"{SELL}38=1|40=2|44=10|")
    assert market.send("CL1", f"{BUY}38=1|40=2|44=9|18=1 6|", "150 18") == ["150=0 18=6"]
    assert market.send("CL1", f"41=X2|{BUY}40=2|44=10|", "35 58", "G") == ["35=9 58=POST_ONLY_WOULD_TRADE"]


def test_good_till_date_orders_expire(market: Market) -> None:
    market.send("CL1", f"{BUY}38=1|40=2|44=9|59=6|126=20260105-09:00:05|")
    market.send("CL1", f"{BUY}38=1|40=2|44=9|59=6|432=20260106|")
    market.venue.wait(5)
    market.venue.sequence("sym-2", clock.STREAM, clock.TICK_PAYLOAD)
    assert market.receive("CL1", "150 11") == ["150=C 11=X1"]
    for report in ("150=D 11=X2 432=20260106", "150=C 11=X2 432=20260106"):
        market.venue.wait(86_400)
        market.venue.sequence("sym-2", clock.STREAM, clock.TICK_PAYLOAD)
        assert market.receive("CL1", "150 11 432") == [report]


@pytest.mark.parametrize(
    ("tags", "resting", "incoming"),
    [
        ("2964=1|", [], ["39=4 38=3 58=SELF_TRADE"]),
        ("2964=2|", ["39=4 38=5 58=SELF_TRADE"], []),
        ("2964=3|", ["39=4 38=5 58=SELF_TRADE"], ["39=4 38=3 58=SELF_TRADE"]),
        ("2964=100|", ["39=0 38=2 58=SELF_TRADE"], ["39=4 38=3 58=SELF_TRADE"]),
        ("2362=DESK|", [], ["39=4 38=3 58=SELF_TRADE"]),
        ("2362=OTHER|2964=1|", ["39=1 38=5"], ["39=2 38=3"]),
    ],
)
def test_self_trade_is_prevented(market: Market, tags: str, resting: list[str], incoming: list[str]) -> None:
    market.send("CL1", f"{SELL}38=5|40=2|44=10|2362=DESK|")
    assert market.send("CL2", f"{BUY}38=3|40=2|44=10|{tags}", "39 38 58") == ["39=0 38=3", *incoming]
    assert market.receive("CL1", "39 38 58") == resting


def test_long_self_match_prevention_id_gets_a_session_reject() -> None:
    for msg_type, body in (("D", ""), ("G", "41=X1|")):
        replies = Market().send("CL1", f"{body}{BUY}38=1|40=2|44=9|2362={'x' * 65}|", "35 371", msg_type)
        assert replies == ["35=3 371=2362"]


@pytest.mark.parametrize(
    ("time_in_force", "auction", "then"),
    [
        ("2", TradingPhase.OPENING_AUCTION, TradingPhase.CONTINUOUS),
        ("7", TradingPhase.CLOSING_AUCTION, TradingPhase.CLOSED),
    ],
)
def test_auction_order_fills_and_its_remainder_is_canceled(
    market: Market, time_in_force: str, auction: TradingPhase, then: TradingPhase
) -> None:
    market.set_phase(auction)
    market.send("CL3", f"{SELL}38=2|40=2|44=10|")
    assert market.send("CL1", f"{BUY}38=3|40=2|44=10|59={time_in_force}|", "150") == ["150=0"]
    market.set_phase(then)
    fill = "39=1 32=2 58=LIQUIDITY_AUCTION" + " 851=4" * (market.version is Version.FIX_5_0_SP2)
    assert market.receive("CL1", "39 32 58 851") == [fill, "39=4 58=AUCTION_REMAINDER"]


@pytest.mark.parametrize(("tags", "code"), ORDER_TYPE_REJECTS)
def test_invalid_order_is_rejected_with_its_code(market: Market, tags: str, code: str) -> None:
    market.send("CL3", f"{SELL}38={1 if code == 'NO_OPPOSITE_ORDERS' else 2}|40=2|44=10|")
    market.send("CL2", f"{BUY}38=1|40=1|")
    market.send("CL2", f"{BUY}38=1|40=2|44=1|")
    limits = participant_set("ACME", max_notional="100", max_open_orders=1 if code == "TOO_MANY_OPEN_ORDERS" else None)
    market.venue.sequence("sym-2", reference_data.STREAM, encode(limits))
    if code == "NOTIONAL_TOO_SMALL":
        listing = instrument_set("XYZ", (1, 2, 1, 0), 100, min_notional="5.01")
        market.venue.sequence("sym-2", reference_data.STREAM, encode(listing))
    if code == "MARKET_CLOSED":
        market.set_phase(TradingPhase.CLOSED)
    assert market.send("CL1", f"{BUY}38=5|{tags}", "150 58") == [f"150=8 58={code}"]


@pytest.mark.parametrize("tags", ["40=2|44=9|59=6|432=20260106|110=1|", "40=K|110=1|", "40=K|44=9|", "40=3|99=9|44=9|"])
def test_instruction_that_could_not_be_followed_is_rejected(tags: str) -> None:
    assert Market().send("CL1", f"{BUY}38=5|{tags}", "150 58") == ["150=8 58=UNSUPPORTED_TERM"]
