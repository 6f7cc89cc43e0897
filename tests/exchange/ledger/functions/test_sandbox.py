"""Calls are isolated, metered and exact."""

import contextlib
import gc
from pathlib import Path

import pytest

from exchange.ledger.functions.host import HostCall, OutOfFuelError, StateKey, TrapError
from exchange.ledger.functions.sandbox import Sandbox
from tests.exchange.ledger.functions.modules import OK, build_module, call, load_example

COUNT_DOWN = "(br_if 0 (i32.wrap_i64 (local.tee 0 (i64.sub (local.get 0) (i64.const 1)))))"
WRITES_MEMORY = '(memory 1) (data (i32.const 0) "abc") (func (i32.store (i32.const 0) (i32.const 0)))'


class FixedLedger:
    def available(self, account: str, asset: str) -> int:
        return {"A": 1000, "B": 2**63}[account]

    def value(self, key: StateKey) -> int:
        return -(2**100) if key[3] == 100 else 0


def run(sandbox: Sandbox, *arguments: int) -> tuple[int, HostCall]:
    host = HostCall("f", ("A", "B", "C"), ("USD",), FixedLedger())
    return sandbox.run(arguments, host), host


@pytest.mark.parametrize("status", [0, 1, 256, -1, -(2**31)])
def test_status_is_a_signed_32_bit_integer(status: int) -> None:
    assert run(Sandbox(build_module(f"i32.const {status}", parameters=1)), -1)[0] == status


def test_call_reads_its_own_effects() -> None:
    body = call("debit", 0, 0, 30) + call("credit", 0, 0, 5) + call("set_state", 0, -1, 7, call("get_balance", 0, 0))
    _, host = run(Sandbox(build_module(body + call("set_state", -1, 0, -7, call("get_state", 0, -1, 7)) + OK)))
    assert host.changes == {("A", "USD"): -25}
    assert host.writes == {("f", "A", "", 7): 975, ("f", "", "USD", -7): 975}


@pytest.mark.parametrize("value", [0, -1, 2**63, 2**64 - 1, 2**64, -(2**64), 2**127 - 1, -(2**127) + 1])
def test_128_bit_value_survives_arguments_and_state(value: int) -> None:
    body = call("set_state_128", 0, 0, 1, "(local.get 30)", "(local.get 31)")
    body += call("set_state_128", 0, 0, 2, call("get_state_128", 0, 0, 1, 0), call("get_state_128", 0, 0, 1, 1))
    _, host = run(Sandbox(build_module(body + OK, parameters=32, export="execute_128")), *range(15), value)
    assert list(host.writes.values()) == [value, value]


def test_128_bit_balance_can_be_moved() -> None:
    halves = call("get_balance_128", 1, 0, 0), call("get_balance_128", 1, 0, 1)
    _, host = run(Sandbox(build_module(call("credit_128", 1, 0, 0, 1) + call("debit_128", 0, 0, *halves) + OK)))
    assert host.changes == {("B", "USD"): 2**64, ("A", "USD"): -(2**64) - 2**63}


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ("unreachable", "unreachable instruction"),
        ("(i32.load (i32.const 65533))", "memory access out of bounds"),
        ("(i64.store offset=4294967295 (i32.const 1) (i64.const 0))", "memory access out of bounds"),
        ("(memory.fill (i32.const 65535) (i32.const 0) (i32.const 2))", "memory access out of bounds"),
        ("(i32.rem_u (i32.const 1) (i32.const 0))", "division by zero"),
        ("(i32.div_s (i32.const 0x80000000) (i32.const -1))", "overflow in signed division"),
        (call("credit", 3, 0, 1), "account index 3 is out of range; the call passed 3"),
        (call("debit", -1, 0, 1), "account index -1 is out of range; the call passed 3"),
        (call("get_balance", 0, 1), "asset index 1 is out of range; the call passed 1"),
        (call("get_state", 0, 1, 0), "asset index 1 is out of range; the call passed 1"),
        (call("get_state", -2, 0, 0), "account index -2 is out of range; the call passed 3"),
        (call("credit", 0, 0, -1), "amount -1 is negative"),
        (call("debit_128", 0, 0, -2, -1), "amount -2 is negative"),
        (call("get_balance", 1, 0), "balance 9223372036854775808 exceeds 64 bits; use get_balance_128"),
        (call("get_state", 0, 0, 100), f"state value {-(2**100)} exceeds 64 bits; use get_state_128"),
        (
            call("credit_128", 1, 0, 2**63, 2**63 - 1) + call("get_balance_128", 1, 0, 0),
            f"value {2**127} exceeds 128 bits",
        ),
    ],
)
def test_trap_has_a_fixed_message(body: str, message: str) -> None:
    with pytest.raises(TrapError) as trap:
        run(Sandbox(build_module(f"{body} (return {OK})", "(memory 1)")))
    assert str(trap.value) == message


def test_arguments_are_never_truncated_or_ignored() -> None:
    sandbox = Sandbox(build_module(OK, parameters=1))
    with pytest.raises(TrapError, match="argument 9223372036854775808 exceeds 64 bits; use execute_128"):
        run(sandbox, 2**63)
    with pytest.raises(TrapError, match="passed 2 arguments; pass 1"):
        run(sandbox, 1, 2)


def test_host_failure_is_not_reported_as_a_trap() -> None:
    with pytest.raises(KeyError, match="C"):
        run(Sandbox(build_module(f"{call('get_balance', 2, 0)} drop {OK}")))


@pytest.mark.parametrize("definitions", ["", WRITES_MEMORY], ids=["reused", "fresh"])
def test_every_call_has_exactly_the_same_fuel(definitions: str) -> None:
    """If a wasmtime upgrade moves this boundary, it changes outcomes and needs a new transactor version."""
    sandbox = Sandbox(build_module(f"(loop {COUNT_DOWN}) {OK}", definitions, 1))
    for _ in range(3):
        assert run(sandbox, 16_667)[0] == 0
        with pytest.raises(OutOfFuelError):
            run(sandbox, 16_668)


@pytest.mark.parametrize("instruction", ["memory.fill", "memory.copy"])
def test_bulk_instruction_pays_for_each_byte(instruction: str) -> None:
    body = f"({instruction} (i32.const 0) (i32.const 1) (i32.wrap_i64 (local.get 0))) {OK}"
    sandbox = Sandbox(build_module(body, "(memory 32)", 1))
    assert run(sandbox, 99_000)[0] == 0
    with pytest.raises(OutOfFuelError):
        run(sandbox, 101_000)


def test_host_calls_are_limited_per_call() -> None:
    sandbox = Sandbox(build_module(f"(loop {call('credit', 0, 0, 1)} {COUNT_DOWN}) {OK}", parameters=1))
    with pytest.raises(TrapError, match="more than 128 host calls"):
        run(sandbox, 129)
    assert run(sandbox, 128)[1].changes == {("A", "USD"): 128}


@pytest.mark.parametrize(
    "write",
    [
        "(global.set 0 (i32.const 9))",
        "(memory.fill (i32.const 0) (i32.const 9) (i32.const 4))",
        "(memory.copy (i32.const 1) (i32.const 0) (i32.const 1))",
        *(f"(i32.store{bits} (i32.const 1) (i32.const 9))" for bits in ("", 8, 16)),
        *(f"(i64.store{bits} (i32.const 1) (i64.const 9))" for bits in ("", 8, 16, 32)),
    ],
)
def test_no_guest_state_survives_a_call(write: str) -> None:
    definitions = f'(memory 1) (data (i32.const 0) "\\02") (global (mut i32) (i32.const 3)) (func $write {write})'
    sandbox = Sandbox(build_module("(i32.add (global.get 0) (i32.load (i32.const 0))) call $write", definitions))
    assert [run(sandbox)[0] for _ in range(3)] == [5, 5, 5]


def test_longest_call_chain_fits_the_stack() -> None:
    # Each function keeps nine loaded values alive across its call.
    loads, sums = "i32.const 0 i32.load " * 9, "i32.add " * 9
    chain = "".join(f"(func $f{n} (result i32) {loads} call $f{n + 1} {sums})" for n in range(126))
    assert run(Sandbox(build_module("call $f0", f"(memory 1) {chain} (func $f126 (result i32) i32.const 7)")))[0] == 7


@pytest.mark.parametrize(
    "rounds", [pytest.param(10_000, marks=pytest.mark.long), pytest.param(200_000, marks=pytest.mark.soak)]
)
def test_calls_do_not_leak_without_the_garbage_collector(rounds: int) -> None:
    bodies = "unreachable", "(loop br 0)", call("credit", 9, 0, 1)
    binaries = [load_example("split_payment"), build_module(OK, WRITES_MEMORY, 2)]
    binaries += [build_module(body + OK, parameters=2) for body in bodies]

    def measure_resident_pages(count: int) -> int:
        for binary in binaries * (count // 1000):
            sandbox = Sandbox(binary)
            for _ in range(1000):
                with contextlib.suppress(TrapError, OutOfFuelError):
                    run(sandbox, 100, 250)
        return int(Path("/proc/self/statm").read_text().split()[1])

    gc.disable()
    try:
        measure_resident_pages(2000)
        objects = len(gc.get_objects())
        before = measure_resident_pages(0)  # after that list, which takes megabytes late in a test run
        assert measure_resident_pages(rounds) - before < 128
        assert len(gc.get_objects()) <= objects
    finally:
        gc.enable()


def test_lowest_64_bit_argument_is_passed() -> None:
    _, host = run(Sandbox(build_module(call("set_state", 0, 0, 1, "(local.get 0)") + OK, parameters=1)), -(2**63))
    assert list(host.writes.values()) == [-(2**63)]
