"""Generates the partitions of a venue with credit-checked participants."""

import random
from functools import cache

from exchange.records.ledger.names import EXTERNAL
from exchange.records.ledger.operations import Deposit, Forced, Leg, Reversal, Withdrawal
from exchange.records.positions import Record
from exchange.records.trading.operator_commands import ResetBudgets, SuspendBudgets
from exchange.records.trading.reference_data import InstrumentDelisted
from tests.exchange.ledger.risk.credit_venue import CreditVenue, put_random_input
from tests.kit.records import instrument_set


def credit_program(partition: str, seed: int, length: int) -> list[Record]:
    """Return one partition of a venue that received about `length` inputs, with decoders that stop now and then."""
    return list(_run_venue(seed, length).logs[partition].records)


@cache
def _run_venue(seed: int, length: int) -> CreditVenue:
    choice, venue = random.Random(seed), CreditVenue()
    stopped: list[str] = []
    for number in range(length * 5 // 4):  # many inputs do not concern a given partition
        if number % 10 == 9:
            stopped = choice.sample(list(venue.stages), choice.randrange(2))
        if number % 25 == 24:
            lines = choice.choice(({}, {"USD": 5, "ALFA": 3}))
            venue.set_participant("ECHO", credit_check=number % 50 == 49, credit_lines=lines, taker_fees={"*": "1"})
        if number == length // 2:
            # A chargeback of more than DUNE has, which blocks it until the deposit that follows.
            venue.submit(Forced(Reversal(1, (Leg(EXTERNAL, "USD", -50_000), Leg("DUNE", "USD", 50_000)))))
            venue.submit(Forced(Withdrawal("DUNE", "ALFA", 1)))
        if number == length // 2 + 10:
            venue.submit(Deposit("DUNE", "USD", 50_000))
        if number == length // 4:
            venue.put("sym-1", "operator", SuspendBudgets("DUNE", "jane", ""))
        if number == length // 4 + 8:
            venue.put("sym-1", "operator", ResetBudgets("DUNE", "jane", ""))
        if number == length:
            venue.put("clearing", "refdata", instrument_set("BETA", cash_settled=True))
            venue.put("sym-2", "refdata", InstrumentDelisted("BETA", settlement_price="1.015"))
            venue.put("sym-1", "refdata", InstrumentDelisted("DUST", settlement_price="0"))  # which is no contract
        if number == length + 5:
            venue.put("sym-2", "refdata", InstrumentDelisted("BETA", settlement_price="1.015", repeats=1))
        put_random_input(venue, choice)
        venue.run(stopped)
    return venue
