"""Seeded inputs of the clearing partition, with limits so low that every table turns over."""

import random

from msgspec.structs import replace

from exchange.records.amounts import MAX_AMOUNT, pack_amount
from exchange.records.codec import Payload
from exchange.records.ledger.operations import (
    Chain,
    DefineAsset,
    Deposit,
    FreezeAccount,
    OpenAccount,
    Operation,
    PlaceHold,
    PostHold,
    ReleaseHold,
    Reversal,
    Submission,
    SubmissionOptions,
    SubmissionWithOptions,
    Transfer,
    Withdrawal,
)
from exchange.records.ledger.trades import InstrumentListed, SettleContract, TradeNotCleared
from exchange.records.positions import Record
from exchange.records.trading.rules import LATEST_RULES, RULES, Rules
from tests.kit.clearing_partition import OPERATIONS, SECOND, TRADE, TRADES, funded

ACCOUNTS = ("ACME", "BOLT") * 4 + ("CRUX", "@fees", "@external")


def clearing_program(seed: int, length: int) -> list[Record]:
    """Return the partition's records, including the transactions, after `length` random steps."""
    choice, partition = random.Random(seed), funded(Rules.RELEASE_1_0, ACME=50_000, BOLT=50_000)
    for name, value in (("deduplication_window", 24), ("remembered_reversals", 3), ("hold_expiries_per_tick", 1)):
        partition.set_limit(name, value)
    for step in range(length):
        if step == length // 4:
            partition.set_limit(RULES, LATEST_RULES)
        draw, last_id = choice.random(), len(partition.transactions)
        if draw < 0.1:
            partition.tick(1)
        elif draw < 0.2:
            partition.put(TRADES, _market_record(choice))
        elif draw < 0.24:
            partition.put(
                choice.choice((OPERATIONS, TRADES, "refdata", "refdata")), DefineAsset("EUR", choice.randrange(2))
            )
        else:
            linked = tuple(_operation(choice, last_id) for _ in range(choice.choice((1, 1, 1, 2))))
            operation = partition.with_legs(Chain(linked) if len(linked) > 1 else linked[0])
            reference = choice.choice(("", f"r{choice.randrange(60)}"))
            for _ in range(1 + (draw > 0.9)):
                partition.put(OPERATIONS, _submission(choice, operation, reference, partition.now))
    return partition.records


def freeze_program() -> list[Record]:
    """Return the inputs of an account that is frozen before the rules of release 1.2, and gets funds under both."""
    partition = funded(Rules.RELEASE_1_0, ACME=5, BOLT=5)
    payout = partition.submit(Withdrawal("ACME", "USD", 5))
    partition.submit(FreezeAccount("ACME"))
    for rules in (Rules.RELEASE_1_1, Rules.RELEASE_1_2):
        partition.set_limit(RULES, rules)
        for operation in (Deposit("ACME", "USD", 5), payout.reversal(), Transfer("BOLT", "ACME", "USD", 5)):
            partition.submit(operation)
    return [record for record in partition.records if record.stream != "transactions"]


def _submission(choice: random.Random, operation: Operation, reference: str, now: int) -> Submission:
    if choice.random() < 0.5:
        return Submission(operation, reference, "operator")
    created_at = now + choice.choice((0, 0, 0, 0, 3, -5, 90)) * SECOND
    options = SubmissionOptions(created_at, shared=choice.random() < 0.5, has_more=choice.random() < 0.3)
    return SubmissionWithOptions(operation, reference, choice.choice(("operator", "shop")), options=options)


def _market_record(choice: random.Random) -> Payload:
    buyer, seller = choice.choices(("ACME", "BOLT"), k=2)
    trade = replace(
        TRADE, buyer=buyer, seller=seller, price=choice.randrange(999), quantity_decimals=choice.randrange(3)
    )
    huge = replace(trade, quote="JPY", price=str(2**100), quantity=2**40)
    others = (huge, InstrumentListed("BETA", "BTC", "USD", 8), SettleContract("ALFA", 1, 0), TradeNotCleared(5))
    return choice.choice((trade, trade, choice.choice(others)))


def _operation(choice: random.Random, last_id: int) -> Operation:
    source, target = choice.choices(ACCOUNTS, k=2)
    asset = choice.choice(("USD",) * 8 + ("EUR", "GBP"))
    amount = pack_amount(choice.choice((10, 200, 3000) * 3 + (0, 2**64, MAX_AMOUNT)))
    hold = f"h{last_id // 16}.{choice.randrange(2)}"
    return choice.choice(
        (
            OpenAccount(source),
            Deposit(target, asset, amount),
            Withdrawal(source, asset, amount),
            Transfer(source, target, asset, amount),
            PlaceHold(hold, source, target, asset, amount, choice.randrange(3)),
            PlaceHold(hold, source="ACME", target="BOLT", asset="USD", amount=200, timeout_s=2),
            PostHold(hold, asset, choice.choice((None, amount))),
            PostHold(hold, "USD", choice.choice((150, 250))),
            Transfer("BOLT", "ACME", "USD", 10),
            ReleaseHold(hold),
            Reversal(choice.choice((3, 5, last_id - 1, last_id, last_id, last_id + 1))),
        )
    )
