"""Generates the partitions of a venue with collateralized contracts and a position limit."""

import random
from functools import cache

from exchange.record_text import time_text
from exchange.records.codec import encode
from exchange.records.ledger.names import EXTERNAL
from exchange.records.ledger.operations import (
    Deposit,
    Forced,
    FreezeAccount,
    Leg,
    Reversal,
    UnfreezeAccount,
    Withdrawal,
)
from exchange.records.positions import Record
from exchange.records.trading.operator_commands import CloseOut, InstrumentResumed, ResetBudgets
from exchange.records.trading.order_entry import Side
from exchange.records.trading.reference_data import (
    InstrumentDelisted,
    LimitSet,
    PaymentHeld,
    ResultAnnounced,
    ResultWithdrawn,
)
from exchange.records.trading.rules import RULES, Rules
from tests.exchange.ledger.risk.contract_venue import (
    CONTRACTS,
    MEMBERS,
    ContractVenue,
    put_random_input,
    put_random_order,
)
from tests.kit.records import instrument_set, new_order, participant_set
from tests.kit.symbol_partition import BUY, SELL
from tests.laws.partitions import SequencedPartition


def contract_program(partition: str, seed: int, length: int) -> list[Record]:
    """Return one partition of a venue that received about `length` inputs. RAIN moves twice, and is settled."""
    return list(_run_venue(seed, length).logs[partition].records)


def close_out_program(seed: int, length: int) -> list[Record]:
    """Return sym-1 of a venue that closes out a long and a short position, and then receives `length` inputs."""
    choice, venue = random.Random(seed), ContractVenue()
    venue.list_contract("RAIN", taker_fee="1.5")
    for member in MEMBERS:
        venue.submit(Deposit(member, "USD", 1_000))
    _open_position(venue)
    for member, side, price in (("DUNE", Side.SELL, 60), ("ECHO", Side.BUY, 70)):
        _close_out(venue, member, side, price)
    for _ in range(length):
        put_random_order(venue, choice, choice.choice(MEMBERS), "RAIN")
        venue.run()
    return list(venue.logs["sym-1"].records)


def _close_out(venue: ContractVenue, member: str, side: Side, price: int) -> None:
    """Charge a deposit back, and send one command twice. The first fills in part, and the second is stale."""
    venue.submit(Forced(Reversal(1, (Leg(EXTERNAL, "USD", -1_000), Leg(member, "USD", 1_000)))))
    venue.send("FORD", BUY + SELL - side, 3, price)
    venue.run()
    end = len(venue.logs["sym-1"].records)
    for _ in range(2):
        command = CloseOut(
            member,
            session="close-out:",
            symbol="RAIN",
            side=side,
            price=f"0.{price}",
            quantity="5",
            cash="0",
            read_end=end,
            read_at=venue.now,
            who="jane",
            why="",
        )
        venue.put("sym-1", "operator", command)
    venue.run()


def rewording_program() -> list[Record]:
    """Return the inputs of a contract whose description changes above a bid, before and after the rules of 1.2."""
    partition = SequencedPartition(Rules.RELEASE_1_0)
    partition.put("refdata", encode(participant_set("ACME")))
    for number, rules in enumerate((Rules.RELEASE_1_1, Rules.RELEASE_1_2), 1):
        bid = new_order(f"C{number}", BUY, quantity=1, price=40, symbol="RAIN", msg_seq_num=number)
        partition.put("refdata", encode(LimitSet(RULES, rules)))
        partition.put("refdata", encode(instrument_set("RAIN", cash_settled=True, description="Rain")))
        partition.put("orders/ACME/ACME-1", encode(bid))
        partition.put("refdata", encode(instrument_set("RAIN", cash_settled=True)))
    return [record for record in partition.records if record.stream != "tape"]


def result_program() -> list[Record]:
    """Return the partition of a contract whose result is held, postponed and withdrawn, and after more trading paid."""
    partition, due = SequencedPartition(), 1_750_001_000 * 10**9
    partition.put("refdata", encode(participant_set("ACME")))
    partition.put("refdata", encode(instrument_set("RAIN", cash_settled=True)))
    postponed = ResultAnnounced("RAIN", "1", due + 3_600 * 10**9)
    for number, (stream, step) in enumerate((
        ("refdata", ResultAnnounced("RAIN", "1", due)),
        ("refdata", PaymentHeld("RAIN", "1", due)),
        ("refdata", postponed),
        ("refdata", ResultWithdrawn("RAIN", "1", postponed.settles_at)),
        ("operator", InstrumentResumed("RAIN", "ana", "")),
        ("refdata", InstrumentDelisted("RAIN", settlement_price="0")),
    ), 1):  # fmt: skip
        bid = new_order(f"C{number}", BUY, quantity=1, price=40, symbol="RAIN", msg_seq_num=number)
        partition.put("orders/ACME/ACME-1", encode(bid))
        partition.put(stream, encode(step))
    return partition.records


def order_cost_program() -> list[Record]:
    """Return a symbol partition with symmetric fees, price protection in percent, and orders beyond `max_notional`."""
    venue = ContractVenue()
    venue.list_contract("RAIN", maker_fee="-1.5", taker_fee="7.3", fee_basis="symmetric", price_protection="10%")
    for member in ("DUNE", "ECHO"):
        venue.submit(Deposit(member, "USD", 10_000))
    venue.set_participant("DUNE", credit_check=True, max_notional="5")
    for member, side, lots, price in (
        ("ECHO", SELL, 9, 20), ("ECHO", SELL, 9, 30), ("ECHO", SELL, 9, 31), ("DUNE", BUY, 19, None),
        ("DUNE", BUY, 12, None), ("DUNE", SELL, 18, 1),
    ):  # fmt: skip
        venue.run()
        venue.send(member, side, lots, price)
    venue.send("DUNE", SELL, 17, 1, stop_price=3)
    for member, side, lots, price in (
        ("DUNE", SELL, 12, 1), ("DUNE", SELL, 4, 29), ("ECHO", BUY, 4, 29), ("ECHO", BUY, 1, 3),
        ("ECHO", SELL, 1, None), ("ECHO", SELL, 1, 3),
    ):  # fmt: skip
        venue.run()
        venue.send(member, side, lots, price)
    venue.run()
    venue.amend(venue.list_trades()[0], price="0.90", quantity=None)
    venue.run()
    return list(venue.logs["sym-1"].records)


@cache
def _run_venue(seed: int, length: int) -> ContractVenue:
    choice, venue = random.Random(seed), ContractVenue()
    for symbol, (units, keys) in CONTRACTS.items():
        venue.list_contract(symbol, units, **keys)
    for member in MEMBERS:
        venue.submit(Deposit(member, "USD", 1_000))
    for event in (_open_position, _freeze, _move, _bust, _move, _reset, _end_check, _close, _settle):
        venue.run()
        event(venue)
        stopped = choice.sample(list(venue.stages), choice.randrange(2))
        for _ in range(length // 8):
            put_random_input(venue, choice)
            venue.run(stopped)
    venue.run()
    return venue


def _open_position(venue: ContractVenue) -> None:
    for member, side, lots in (("DUNE", BUY, 8), ("ECHO", SELL, 3), ("ECHO", SELL, 5), ("DUNE", BUY, 5)):
        venue.send(member, side, lots, 8)
    venue.run()


def _freeze(venue: ContractVenue) -> None:
    for operation in (FreezeAccount("ECHO"), UnfreezeAccount("ECHO"), Withdrawal("ECHO", "USD", 400)):
        venue.submit(operation)


def _move(venue: ContractVenue) -> None:
    venue.move("RAIN")


def _bust(venue: ContractVenue) -> None:
    venue.amend(venue.list_trades()[0])
    venue.amend(venue.list_trades()[1], price="1.05", quantity=None)
    venue.carry_positions("RAIN", "sym-1")
    venue.send("FORD", BUY, 2, 20)
    venue.send("DUNE", SELL, 2, 1)


def _reset(venue: ContractVenue) -> None:
    for member in MEMBERS:
        venue.put("sym-1", "operator", ResetBudgets(member, "jane", ""))


def _end_check(venue: ContractVenue) -> None:
    venue.send("FORD", BUY, 1, 1, symbol="MIST")
    venue.run()
    venue.set_participant("FORD", credit_check=False)
    venue.send("FORD", BUY, 1, 1, symbol="MIST")


def _close(venue: ContractVenue) -> None:
    """Give the other contract a closing time, and announce the result of RAIN."""
    symbol, (units, keys) = list(CONTRACTS.items())[-1]
    venue.list_contract(symbol, units, **keys, closes_at=time_text(venue.now + 10**9))
    venue.put(venue.homes["RAIN"], "refdata", ResultAnnounced("RAIN", "1", venue.now + 10**9))


def _settle(venue: ContractVenue) -> None:
    venue.settle("RAIN", "1")
    venue.amend(venue.list_trades()[1])
