"""Seeded inputs of the clearing partition that register, remove and call functions, and charge trade fees."""

import random

from exchange.records.ledger.operations import CallFunction, Chain, RegisterFunction, RemoveFunction
from exchange.records.positions import Record
from tests.exchange.ledger.functions.modules import build_module, call, load_example
from tests.kit.clearing_partition import funded

# Loops for its first argument, stores a wide value under its second and returns its third. It would also return a
# non-zero status if its global survived a call. 16,667 iterations are the most that the fuel allows.
_PROBE = f"""
    (loop (br_if 0 (i32.wrap_i64 (local.tee 0 (i64.sub (local.get 0) (i64.const 1))))))
    {call("set_state_128", 0, -1, "(local.get 1)", call("get_balance", 0, 0), 1)}
    {call("credit", 0, 0, "(i64.div_u (i64.const 1) (local.get 1))")}
    (i32.add (global.get 0) (i32.wrap_i64 (local.get 2)))
    (global.set 0 (i32.const 1))
"""


def function_program(seed: int, length: int) -> list[Record]:
    """Return the partition's records, including the transactions, after `length` random steps."""
    choice, partition = random.Random(seed), funded(ACME=10**9, BOLT=10**9)
    partition.set_limit("function_values", 7)
    probe = build_module(_PROBE, "(global (mut i32) (i32.const 0))", parameters=3)
    usual = {"split": load_example("split_payment"), "trade_fee": load_example("tiered_fee"), "probe": probe}
    for name, binary in usual.items():
        partition.submit(RegisterFunction(name, binary))
    for step in range(length):
        draw, name = choice.random(), choice.choice(list(usual))
        if step % 40 == 39:
            change = choice.choice((RemoveFunction(name), RegisterFunction(name, probe)))
            for operation in RegisterFunction(name, b"\0asm"), change:
                partition.submit(operation)
        elif step % 40 == 10:
            partition.submit(RegisterFunction(name, usual[name]))
        elif draw < 0.3:
            quantity, quote = choice.choice(((3, "USD"), (9000, "USD"), (90_000, "USD"), (2**62, "JPY")))
            partition.trade(quantity=quantity, quote=quote, buyer_is_maker=draw < 0.15)
        else:
            partition.submit(
                Chain((_choose_call(choice), _choose_call(choice))) if draw > 0.9 else _choose_call(choice)
            )
    return partition.records


def _choose_call(choice: random.Random) -> CallFunction:
    accounts = tuple(choice.choices(("ACME", "BOLT", "@fees"), k=3))
    if choice.random() < 0.3:
        return CallFunction("split", accounts, ("USD",), (choice.choice((1999, 1999, 10**10, str(2**64))), 250))
    arguments = choice.choice((1, 1, 16_667, 16_668)), choice.randrange(6), choice.choice((0, 0, 0, 7))
    return CallFunction("probe", accounts, ("USD",), arguments)
