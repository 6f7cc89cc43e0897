"""Sample requests, and the reference data to convert them with."""

from exchange.records.trading.order_entry import Side
from exchange.reference.venue_state import VenueState
from tests.kit.records import instrument_set, new_order, rules_set

Units = tuple[int, int, int, int]


class Reference:
    """Reference data of one partition."""

    def __init__(self, **instruments: Units) -> None:
        self.state = VenueState(instrument_set(symbol, units, 1_000) for symbol, units in instruments.items())
        self.state.apply(rules_set())


ORDER = {"11": "A1", "55": "ALFA", "54": "1", "60": "20260105-09:00:00", "38": "10", "40": "2", "44": "9.90"}
CANCEL = {"11": "C1", "41": "A1", "55": "ALFA", "54": "2", "60": "20260105-09:00:00"}
REPLACE = ORDER | {"11": "C1", "41": "A1"}
STATUS = {"11": "A1", "55": "ALFA", "54": "1"}
FIELDS = {"D": ORDER, "F": CANCEL, "G": REPLACE, "H": STATUS}
SECOND = 1_000_000_000
ENTERED = new_order("A1", Side.BUY, quantity=10, price=990, sequence_index=7, msg_seq_num=5)
