"""Instruments that are listed, changed, delisted and moved."""

from msgspec import structs

from exchange.records.trading.moved_orders import ClOrdIdsMoved
from exchange.records.trading.order_entry import ScopedStatusRequest
from exchange.records.trading.reference_data import InstrumentDelisted
from exchange.records.trading.reject_reasons import RejectReason
from tests.exchange.matching.auction_venue import Venue, stream_of
from tests.kit.records import instrument_set, invalid_order, status_request
from tests.kit.symbol_partition import BUY, SELL, SymbolPartition, outcomes


def test_first_listing_can_start_halted() -> None:
    (listed,) = Venue().put("refdata", instrument_set("BETA", halted=True))
    assert (listed.symbol, listed.phase.name) == ("BETA", "HALTED")


def test_only_a_listed_instrument_can_be_delisted() -> None:
    venue = Venue()
    tape = [venue.send("refdata", InstrumentDelisted(symbol)) for symbol in ("BETA", "ALFA", "ALFA")]
    assert tape == [["UNKNOWN_SYMBOL"], ["DELISTED"], ["INSTRUMENT_DELISTED"]]


def test_order_needs_a_listed_instrument_and_its_current_units() -> None:
    venue = Venue()
    venue.send("refdata", instrument_set("ALFA", (5, 2, 1, 0)))
    venue.set_phase("CONTINUOUS")
    assert venue.order("A", BUY, 1, 100) == ["UNITS_CHANGED"]
    venue.send("refdata", instrument_set("ALFA"))
    venue.send("refdata", InstrumentDelisted("ALFA"))
    assert venue.order("B", BUY, 1, 100) == ["INSTRUMENT_DELISTED"]
    off_tick = invalid_order("C", RejectReason.PRICE_OFF_TICK)
    assert venue.send(stream_of("C"), off_tick) == ["INSTRUMENT_DELISTED"]


def test_fees_have_the_scale_of_the_listing() -> None:
    partition = SymbolPartition()
    partition.put("refdata", structs.replace(instrument_set("ALFA", taker_fee="1"), quote_scale=4))
    partition.order("ACME-1", "A", SELL, 1, 150)
    fee = partition.order("BOLT-1", "B", BUY, 1, 150)[1].taker.fee
    assert (fee.amount, fee.decimals) == (150, 4)


def test_move_takes_the_ids_of_its_instrument_and_those_of_no_known_order() -> None:
    partition = SymbolPartition(remembered_orders=2)
    partition.put("moved-orders", ClOrdIdsMoved("GAMMA", source="sym-2", participant="ACME", orders=("G",), others=()))
    partition.order("ACME-1", "A", BUY, 1, 100, time_in_force=3)
    partition.order("ACME-1", "B", BUY, 1, 100, time_in_force=3, symbol="BETA")
    partition.cancel("ACME-1", "X", "NONE", BUY)
    assert next(partition.matcher.export_cl_ord_ids("ALFA")) == ClOrdIdsMoved(
        "ALFA", source="sym-1", participant="ACME", orders=("G", "A"), others=("X",)
    )


def test_status_request_for_a_moved_order_says_so_only_to_its_participant() -> None:
    partition = SymbolPartition()
    partition.put(
        "moved-orders", ClOrdIdsMoved("ALFA", source="sym-2", participant="ACME", orders=("A",), others=("X",))
    )
    by_scope = ScopedStatusRequest((), (), status_request("A", request_id="Q"))
    responses = [
        partition.status("ACME-1", "A", BUY),
        partition.status("ACME-1", "X", BUY),
        partition.status("ACME-1", "A", BUY, order_position=99),
        *partition.put("orders/ACME/DESK-DC", by_scope),
    ]
    assert [each.reject_reason.name for each in responses] == ["ORDER_MOVED", *["UNKNOWN_ORDER"] * 3]


def test_malformed_move_and_that_of_an_unknown_participant_are_rejected() -> None:
    for record in (
        InstrumentDelisted("ALFA"),
        ClOrdIdsMoved("ALFA", source="sym-2", participant="ECHO", orders=("A",), others=()),
    ):
        assert outcomes(SymbolPartition().put("moved-orders", record)) == ["InputRejected"]


def test_change_of_the_band_keeps_its_center() -> None:
    venue = Venue(price_band_bps=500)
    venue.restarts = False
    venue.order("A", BUY, 1, 100)
    venue.order("b", SELL, 1, 100)
    venue.send("refdata", instrument_set("ALFA", price_band_bps=1_000))
    assert venue.order("C", BUY, 1, 110) + venue.order("D", BUY, 1, 111) == ["Accepted C", "PRICE_OUTSIDE_BAND"]
    venue.send("refdata", instrument_set("ALFA"))
    assert venue.order("E", BUY, 1, 500) == ["Accepted E"]
