"""Reports in the forms that venues other than Ordinal use: each is booked rightly, or stops."""

import pytest

from ordinal.dropcopy.booking.queries import read_fills, read_positions
from tests.ordinal.dropcopy.booking.books import NEXT_WEEK, NOON, Books, bust, correct, fill, frame, wrap
from tests.ordinal.dropcopy.rig import NOW

pytestmark = pytest.mark.long

ES = {"symbol": "ESZ6", "multiplier": 50}
FUTURE, OPTION = "55=ES|48=11|167=FUT|200=202612", "55=ES|48=22|167=OPT|200=202703|201=1|202=6000.0"
on_sqlite = pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)


def test_fill_in_a_status_report_stops_unless_the_profile_books_it(database):
    frames = fill("A", 3, extra="14=3"), fill("B", 4, 107, "150=I|14=7"), fill("R", 4, 107, "150=I|14=7", NEXT_WEEK)
    books = Books(database)
    assert books.consume(*frames) == (1, "UNBOOKABLE_MESSAGE")
    assert "set profile.fills_in_status_reports = true" in books.stop_detail()
    books = Books(database, fills_in_status_reports=True)
    assert books.book(*frames) == ["ACME ALFA 7 104 0 0"]
    assert (books.fills(), books.mismatches()) == (["A", "B"], [])


@on_sqlite
def test_fills_in_status_reports_are_booked_in_any_order(database):
    books = Books(database, fills_in_status_reports=True)
    books.book(fill("C", 1, extra="150=I|14=8"), fill("A", 3, extra="150=I|14=3"), fill("B", 4, extra="150=I|14=7"))
    assert (books.fills(), books.mismatches()) == (["A", "B", "C"], [])


@on_sqlite
def test_answer_to_a_status_request_is_never_a_fill(database):
    books = Books(database, fills_in_status_reports=True)
    assert books.book(fill("S", 3, extra="150=I|14=9|584=R1")) == []
    assert books.mismatches() == ["order O1 (buy ALFA): CumQty is 9, but the books explain 0, so 9 is missing"]


def test_unlisted_instrument_stops_until_it_is_listed(database):
    trades = [
        fill(f"A{n}", *trade, "55=ESH7") for n, trade in enumerate([(1, 6000), (-1, 5990), (1, 6000), (-1, 6000)])
    ]
    books = Books(database, instrument=[ES])
    assert books.consume(*trades[:3]) == (0, "UNBOOKABLE_MESSAGE")
    assert books.stop_detail() == "ExecID A0 is in ESH7, which has no [[instrument]]; add one"
    assert Books(database, instrument=[ES, ES | {"symbol": "ESH7"}]).book(trades[3]) == ["ACME ESH7 0 0 -500 0"]


@on_sqlite
def test_longest_pattern_gives_the_terms(database):
    books = Books(database, instrument=[{"symbol": "*"}, {"symbol": "ES*", "multiplier": 5}, ES])
    frames = [fill(name + str(n), n, 1 - n, f"55={name}") for name in ("ESZ6", "ESH7", "IBM") for n in (1, -1)]
    assert books.book(*frames) == ["ACME ESH7 0 0 10 0", "ACME ESZ6 0 0 100 0", "ACME IBM 0 0 2 0"]


@pytest.mark.parametrize(
    ("rule", "price", "pnl"), [("keep_price", 6000, 0), ("keep_price", 6001, 100), ("keep_cost", 3000, 0)]
)
def test_multiplier_changes_under_an_open_position_only_as_the_config_says(database, rule, price, pnl):
    change = ES | {"multiplier": 100, "effective": "2026-01-10T00:00:00Z"}
    frames = [fill("A", 1, 6000, "55=ESZ6"), *[frame("35=0")] * 6, fill("B", -1, price, "55=ESZ6", NEXT_WEEK)]
    books = Books(database, instrument=[ES, change])
    assert books.consume(*frames, frame("35=0")) == (7, "MULTIPLIER_CHANGED")
    assert books.stop_detail().startswith("the multiplier of ESZ6 changes from 50 to 100 while ACME holds 1;")
    assert Books(database, instrument=[ES, change | {"open_positions": rule}]).book() == [f"ACME ESZ6 0 0 {pnl} 0"]
    assert books.consume() == (9, "CONFIG_CHANGED")


def test_contracts_that_share_a_symbol_stop(database):
    books = Books(database)
    assert books.consume(fill("A", 1, extra=FUTURE), fill("B", -1, extra=OPTION)) == (1, "CONFLICTING_CONTRACT")
    assert books.stop_detail().startswith(
        "ExecID B has 48=22, 167=OPT, 200=202703, but earlier fills of ES have 48=11, 167=FUT, 200=202612;"
    )


@pytest.mark.parametrize(
    ("tags", "symbols"), [(48, ["11", "22"]), ([55, 167, 200, 201, 202], ["ES FUT 202612", "ES OPT 202703 1 6000"])]
)
def test_profile_separates_contracts(database, tags, symbols):
    frames = fill("A", 1, extra=FUTURE), fill("B", -1, extra=OPTION), fill("C", -1, extra=f"{OPTION}|202=6000")
    assert Books(database, symbol_tag=tags).book(*frames) == [
        f"ACME {symbols[0]} 1 100 0 0",
        f"ACME {symbols[1]} -2 100 0 0",
    ]


@on_sqlite
@pytest.mark.parametrize(
    ("first", "second", "code"),
    [
        ("15=USD", "15=EUR", "CONFLICTING_CONTRACT"),
        ("", "65=B", "CONFLICTING_CONTRACT"),
        ("200=202612|201=1|202=5", "200=202612", "CONFLICTING_CONTRACT"),
        ("541=20261218", "541=20270319", "CONFLICTING_CONTRACT"),
        ("854=0", "854=1", "CONFLICTING_CONTRACT"),
        ("", "231=50", "UNBOOKABLE_MESSAGE"),
        ("", "423=1", "UNBOOKABLE_MESSAGE"),
        ("", "423=9", "UNBOOKABLE_MESSAGE"),
        ("167=FXFWD|64=20270128", "167=FXFWD|64=20270628", "CONFLICTING_CONTRACT"),
        ("167=CS|64=20270128", "167=CS|64=20270129", None),
        ("1154=GBP", "1154=EUR", "CONFLICTING_CONTRACT"),
        ("", "55=EUR/USD|167=FOR|15=USD", "UNBOOKABLE_MESSAGE"),
        ("", "17=A|37=O2", "CONFLICTING_DUPLICATE"),
        ("15=USD|48=1|201=1", "48=1", None),
        ("207=XNYS", "207=XNAS|231=1.0|423=2", None),
    ],
)
def test_fields_that_change_the_meaning_of_a_fill_stop(database, first, second, code):
    assert Books(database).consume(fill("A", extra=first), fill("B", extra=second))[1] == code


@on_sqlite
def test_reported_multiplier_needs_a_stated_one(database):
    assert Books(database, instrument=[{"symbol": "*"}]).consume(fill("A", extra="231=50")) == (0, "UNBOOKABLE_MESSAGE")
    assert Books(database, instrument=[{"symbol": "*", "multiplier": 1}]).book() == ["ACME ALFA 10 100 0 0"]


def test_fees_are_kept_per_currency(database):
    books = Books(database)
    books.book(fill("A", extra="136=1|137=0.001|138=BTC"), fill("B", extra="15=USDT|12=90|13=3"))
    with database.read() as connection:
        [position], fills = read_positions(connection, books.config), read_fills(connection)
    assert (position["fees"], position["fees_by_currency"]) == (None, {"BTC": "0.001", "USDT": "90"})
    assert [(it["fee"], it["fees_by_currency"]) for it in fills] == [
        ("0.001", {"BTC": "0.001"}),
        ("90", {"USDT": "90"}),
    ]
    both = fill("C", extra="15=USDT") + frame("136=2|137=1|137=0.002|138=BTC")
    assert books.book(both, both, bust("X", "B")) == ["ACME ALFA 20 100 0 0.003 BTC + 1 USDT"]
    assert books.consume(fill("A", extra="137=0.001|138=ETH"))[1] == "CONFLICTING_DUPLICATE"


@on_sqlite
def test_fee_from_a_rate_is_not_in_the_currency_of_the_quantity(database):
    books = Books(database, instrument=[{"symbol": "*", "fee_rate": "0.001"}])
    frames = fill("A", 1, 90000, "15=BTC"), fill("B", 1, 90000, "15=BTC|137=0.001|138=BTC")
    assert books.book(*frames) == ["ACME ALFA 2 90000 0 90 + 0.001 BTC"]


@pytest.mark.parametrize("tags", [("", ""), ("<RTRF>", "</RTRF>")])
def test_wrapped_reports(database, tags):
    frames = [wrap(message, *tags) for message in (fill("A"), frame("35=9|37=O1"), fill("B", 5), bust("X", "A"))]
    books = Books(database, ignored_msg_types=["n"])
    assert books.consume(frame("35=n|212=4|213=<a/>"), *frames) == (1, "UNBOOKABLE_MESSAGE")
    assert books.stop_detail() == "MsgType(35) is 'n'; it wraps a FIX message; set profile.wrapped_reports = true"
    assert Books(database, wrapped_reports=True, ignored_msg_types=["n"]).book() == ["ACME ALFA 5 100 0 0"]


def test_spread_is_booked_by_its_legs_and_needs_them(database):
    summary = fill("S", 2, 5, "442=3|55=ESZ6-ESH7|54=B|14=2")
    legs = fill("L1", 2, 6000, "442=2|55=ESZ6|14=2"), fill("L2", -2, 5995, "442=2|55=ESH7|14=2")
    terms = [ES, ES | {"symbol": "ESH7"}]
    assert Books(database, instrument=terms).consume(summary, legs[0]) == (0, "UNBOOKABLE_MESSAGE")
    books = Books(database, instrument=terms, legs_reported=True)
    books.book(summary)
    assert books.mismatches() == ["order O1 has a spread summary, but lacks 1 leg fills with its OrderID"]
    assert books.book(legs[1]) == ["ACME ESH7 -2 5995 0 0", "ACME ESZ6 2 6000 0 0"]
    assert (books.fills(), books.mismatches()) == (["L1", "L2"], [])
    books.book(bust("X", "S", "442=3|55=ESZ6-ESH7|54=B|14=0", NEXT_WEEK))
    assert len(books.mismatches()) == 1
    assert books.book(bust("X1", "L1", "55=ESZ6", NEXT_WEEK), bust("X2", "L2", "55=ESH7|54=2", NEXT_WEEK)) == []
    assert books.mismatches() == []


def test_account_in_parties(database):
    report = fill("A") + frame("453=3|448=FIRM|447=D|452=1|448=ANN|448=FUND|452=24")
    books = Books(database)
    assert books.consume(report) == (0, "UNBOOKABLE_MESSAGE")
    assert books.stop_detail().endswith("set profile.account_party_role = 24")
    books = Books(database, account_party_role=24)
    assert books.book() == ["FUND ALFA 10 100 0 0"]
    assert books.consume(fill("B", extra="448=FIRM|452=1")) == (1, "UNBOOKABLE_MESSAGE")


@on_sqlite
def test_parties_that_ordinal_echoes_do_not_stop_the_consumer(database):
    report = fill("A") + frame("527=T1|453=1|448=FUND|452=24")
    assert Books(database, "ordinal").book(report) == ["ACME ALFA 10 100 0 0"]


@on_sqlite
def test_fill_without_an_account_has_that_of_its_order(database):
    assert Books(database).book(fill("N", 0, 0, "150=0|1=desk|14=0"), fill("A")) == ["desk ALFA 10 100 0 0"]


def test_sending_time_stands_in_for_transact_time(database):
    frames = fill("B", -5, 110, f"52={NOON}.2", ""), fill("A", 5, 100, f"52={NEXT_WEEK}|43=Y|122={NOON}.1", "")
    books = Books(database)
    assert books.consume(*frames) == (0, "UNBOOKABLE_MESSAGE")
    assert books.stop_detail().endswith("set profile.transact_time_optional = true")
    books = Books(database, transact_time_optional=True)
    repeated = fill("A", 5, 100, f"52={NEXT_WEEK}|97=Y", "")
    assert books.book(repeated, correct("C", "B", -5, 120, f"52={NEXT_WEEK}", "")) == ["ACME ALFA 0 0 100 0"]
    assert books.fills() == ["A", "B"]


@on_sqlite
def test_status_report_that_repeats_a_fill_without_cum_qty_books_nothing(database):
    books = Books(database)
    assert books.book(fill("A", 3), fill("S", 3, extra="150=I|14=3")) == ["ACME ALFA 3 100 0 0"]
    assert (books.pending(), books.mismatches()) == (None, [])


@on_sqlite
def test_fill_in_a_status_report_needs_no_cum_qty(database):
    assert Books(database, fills_in_status_reports=True).book(fill("A", 3, extra="150=I")) == ["ACME ALFA 3 100 0 0"]


@on_sqlite
def test_corrected_spread_summary_is_no_position(database):
    frames = fill("S", 2, 5, "442=3"), correct("C", "S", 2, 6, "442=3", NEXT_WEEK)
    assert Books(database, legs_reported=True).book(*frames) == []


@on_sqlite
def test_transact_time_of_a_duplicate_replaces_the_sending_time(database):
    books = Books(database, transact_time_optional=True)
    books.book(fill("A", extra=f"52={NEXT_WEEK}", time=""))
    books.book(fill("A"))
    assert books.fills("transact_time") == [str(NOW)]


@on_sqlite
@pytest.mark.parametrize(("first", "second"), [("12=3|15=USD", "12=3"), ("12=3", "12=3|15=USD")])
def test_duplicate_may_omit_the_currency_of_its_fee(database, first, second):
    books = Books(database)
    books.book(fill("A", extra=first), fill("A", extra=second))
    assert books.fills("exec_id fee") == ["A 3"]
