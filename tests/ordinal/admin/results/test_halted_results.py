"""Which halts in a partition's log stand against a contract's current result."""

import pytest

from exchange.records.codec import Payload, encode
from exchange.records.trading.operator_commands import InstrumentHalted
from exchange.records.trading.reference_data import PaymentHeld, ResultAnnounced, ResultWithdrawn
from exchange.reference.venue_state import VenueState
from ordinal.admin.results.halted_results import find_halts
from tests.kit.records import records_lost

RESULT = ResultAnnounced("RAIN", "1", 100, who="user:ana")
HALT = InstrumentHalted("RAIN", "user:bo", "wrong result")
LOGS: dict[str, tuple[list[Payload], bool]] = {
    "halt after the result": ([RESULT, HALT], True),
    "halt before the result": ([HALT, RESULT], False),
    "halt of another contract": ([RESULT, InstrumentHalted("SNOW", "user:bo", "")], False),
    "restore": ([RESULT, records_lost()], False),
    "halt after a restore": ([RESULT, records_lost(), HALT], True),
    "payment held since": ([RESULT, HALT, PaymentHeld("RAIN", "1", 100, who="user:ana")], True),
    "payment postponed since": ([RESULT, HALT, ResultAnnounced("RAIN", "1", 200, who="user:ana")], True),
    "result replaced since": ([RESULT, HALT, ResultAnnounced("RAIN", "0", 200, who="user:ana")], False),
    "withdrawn and announced again": ([RESULT, HALT, ResultWithdrawn("RAIN", "1", 100), RESULT], False),
}


@pytest.mark.parametrize("name", LOGS)
def test_only_the_operators_halt_after_the_current_result_counts(name: str) -> None:
    records, is_halted = LOGS[name]
    state = VenueState(it for it in records if isinstance(it, ResultAnnounced | ResultWithdrawn))
    assert find_halts(state, map(encode, records)) == ({"RAIN": HALT} if is_halted else {})
