"""Generates the partitions of a venue with credit-checked participants."""

import random
from functools import cache

from ordinal.exchange.records.positions import Record
from tests.exchange.ledger.risk.credit_venue import CreditVenue, put_random_input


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
        put_random_input(venue, choice)
        venue.run(stopped)
    return venue
