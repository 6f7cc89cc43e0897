"""Modules outside the deterministic subset are rejected with a reason."""

import contextlib
import random
import subprocess
import sys

import pytest

from exchange.ledger.functions.host import InvalidFunctionError
from exchange.ledger.functions.registry import validate_function
from tests.exchange.ledger.functions.modules import EXAMPLES, OK, build_module, load_example
from tests.kit.macos import needs_linux

DISABLED = "malformed or uses a disabled feature"


def test_text_and_binary_give_the_same_module() -> None:
    binary = validate_function((EXAMPLES / "split_payment.wat").read_bytes())
    assert binary[:8] == b"\0asm\1\0\0\0"
    assert validate_function(binary) == binary


@pytest.mark.parametrize(
    ("definitions", "message"),
    [
        ("(func f64.const 1 drop)", "opcode 0x44"),
        ("(func i64.const 1 f64.convert_i64_s drop)", "opcode 0xb9"),
        ("(func unreachable i32.trunc_sat_f32_s drop)", "opcode 0xfc00"),
        ("(memory 1) (func i32.const 0 f32.load drop)", "opcode 0x2a"),
        ("(func (param f32))", "type 0x7d"),
        ("(func (local f64))", "type 0x7c"),
        ("(func (block (result f64) unreachable) drop)", "type 0x7c"),
        ("(global f64 (f64.const 0))", "type 0x7c"),
        ("(func (local funcref))", "type 0x70"),
        ("(func v128.const i64x2 0 0 drop)", DISABLED),
        ("(memory 1 1 shared)", DISABLED),
        ("(func atomic.fence)", DISABLED),
        ("(memory i64 1)", DISABLED),
        ("(memory 1 (pagesize 1))", DISABLED),
        ("(memory 1) (memory 1)", DISABLED),
        ("(tag)", DISABLED),
        ("(type (struct))", DISABLED),
        ("(func (result i32 i32) unreachable)", DISABLED),
        ("(func $f return_call $f)", DISABLED),
        ("(func $f call $f)", "recursion"),
        ("(func $f call $g) (func $g call $f)", "recursion"),
        ("(table 1 funcref) (func i32.const 0 call_indirect)", "call_indirect"),
        ("(table 1 funcref) (func unreachable table.set)", "opcode 0x26"),
        ("(table 1 funcref) (elem (i32.const 0) $main)", "element segment"),
        ("(table 1 externref)", "table of funcref"),
        ("(table 1 1 funcref) (table 2 funcref)", "2 table elements"),
        ("(table 1000000 funcref)", "1000000 table elements"),
        ("(func $f (loop br 0)) (start $f)", "start function"),
        ("(memory 1) (func i32.const 1 memory.grow drop)", "memory.grow"),
        ("(memory 33)", "33 memory pages; use at most 32"),
        ('(memory 1) (data (i32.const 65536) "x")', "outside the memory"),
        ('(memory 1) (data "x")', "active data segment"),
        ('(memory 1) (data (i32.const 0) "x") (func data.drop 0)', "opcode 0xfc09"),
        ('(import "wasi_snapshot_preview1" "random_get" (func))', "'random_get' is not a ledger function"),
        ('(import "env" "credit" (func (param i32 i32 i64)))', "not a ledger function; import it .* from 'ledger'"),
        ('(import "ledger" "_add" (func))', "not a ledger function"),
        ('(import "ledger" "credit" (memory 1))', "not a ledger function"),
        ('(import "ledger" "credit" (func))', r"must have the type \(param i32 i32 i64\)"),
        ('(export "execute_128" (func $main))', "must export one function"),
        ('(@custom "webidl-bindings" "")', "custom section webidl-bindings"),
        ('(@custom "wasm-interface-types" "")', "custom section wasm-interface-types"),
        ("(func)" * 128, "129 definitions"),
        (f"(func {'nop ' * 4094})", "4097 instructions"),
        (f"(func {'(loop)' * 17})", "17 loops"),
        (f"(func {'(block br 0)' * 129})", "258 blocks and branches"),
        (f"(func i32.const 0 br_table {'0 ' * 257})", "257 blocks and branches"),
        (f"(func (param i32) (local {'i64 ' * 64}))", "65 locals"),
        (f"(type (func (param {'i64 ' * 33})))", "33 parameters"),
        (f'(memory 1) (data (i32.const 0) "{"x" * 61440}")', "bytes; use at most 61440"),
    ],
    ids=lambda value: value[:40],
)
def test_forbidden_definition_is_rejected(definitions: str, message: str) -> None:
    with pytest.raises(InvalidFunctionError, match=message):
        validate_function(build_module(OK, definitions))


@pytest.mark.parametrize(
    ("source", "message"),
    [
        (b"", "nor valid WAT"),
        (b"\xff\xfe", "nor valid WAT"),
        (b"(module (func call $missing))", "nor valid WAT: unknown func"),
        (b"(component " * 90_000, "nor valid WAT"),
        (b"(module (func" + b"(block" * 100_000 + b")" * 100_002, "use at most 61440"),
        (b" " * 1_048_577, "1048577 bytes"),
        (b"\0asm", DISABLED),
        (b"(component)", DISABLED),
        (b'(module (memory (export "execute") 1))', "must export one function"),
        (b'(module (func (export "execute")))', "return i32"),
        (b'(module (func (export "execute") (param i32) (result i32) unreachable))', "1 i64 per argument"),
        (build_module(OK, parameters=3, export="execute_128"), "2 i64 per argument"),
        (build_module(OK, parameters=17), "17 arguments"),
    ],
    ids=lambda value: ascii(value[:30]),
)
def test_invalid_source_is_rejected(source: bytes, message: str) -> None:
    with pytest.raises(InvalidFunctionError, match=message):
        validate_function(source)


@pytest.mark.parametrize(
    ("definitions", "flag"),
    [
        ("(memory 33)", "rustc: -C link-arg=-zstack-size=16384"),
        ("(table 18 funcref)", "rustc: #![no_std]"),
        ("(memory 1) (func i32.const 1 memory.grow drop)", "rustc: #![no_std]"),
        (f"(func (local {'i32 ' * 5000}))", "rustc: -C opt-level=s"),
        ('(import "env" "credit" (func (param i32 i32 i64)))', 'clang: __attribute__((import_module("ledger"),'),
        ('(import "env" "memory" (memory 1))', "-Wl,--import-memory"),
        ("(func v128.const i64x2 0 0 drop)", "clang: -mcpu=mvp"),
        (f'(@custom ".debug_info" "{"x" * 1_048_576}")', "rustc: -O -C lto -C strip=symbols"),
    ],
    ids=lambda value: value[:30],
)
def test_error_for_a_binary_names_the_compiler_flag(definitions: str, flag: str) -> None:
    with pytest.raises(InvalidFunctionError) as raised:
        validate_function(build_module(OK, definitions))
    assert flag in str(raised.value)


def test_alternative_encoding_cannot_hide_an_instruction() -> None:
    # Bit 6 of the alignment announces a third immediate, which the analysis would read as an opcode.
    binary = build_module("i32.const 0 i32.load nop", "(memory 1)")
    with pytest.raises(InvalidFunctionError, match=DISABLED):
        validate_function(binary.replace(b"\x28\x02\x00\x01", b"\x28\x42\x00\x01"))


@pytest.mark.parametrize("count", [200, pytest.param(20_000, marks=pytest.mark.soak)])
def test_damaged_module_raises_no_other_error(count: int) -> None:
    definitions = '(memory 1 2) (table 1 funcref) (global (mut i32) (i32.const 1)) (data (i32.const 8) "x")'
    originals = load_example("tiered_fee"), build_module("(i32.load (global.get 0))", definitions)
    rng = random.Random(0)
    for _ in range(count):
        binary = bytearray(rng.choice(originals))
        binary[rng.randrange(len(binary))] = rng.randrange(256)
        with contextlib.suppress(InvalidFunctionError):
            validate_function(bytes(binary))


@needs_linux
def test_wasmtime_is_imported_on_first_use_and_starts_no_thread() -> None:
    script = f"""
import os, sys
import exchange.hosting.decoders
from exchange.ledger.functions.registry import validate_function
assert "wasmtime" not in sys.modules
validate_function({load_example("tiered_fee")!r})
assert len(os.listdir("/proc/self/task")) == 1
"""
    subprocess.run([sys.executable, "-c", script], check=True)


def test_operands_are_not_read_as_instructions_or_definitions() -> None:
    branch = "(func (block (block (block (br_table 2 2 (i32.const 0))))))"
    globals_ = "(global (mut i32) (i32.const 1)) (global i64 (i64.const 2))"
    data = '(memory 1 1) (data (i32.const 0) "ab") (data (i32.const 8) "c")'
    binary = build_module(OK, branch + globals_ + data)
    assert validate_function(binary) == binary
