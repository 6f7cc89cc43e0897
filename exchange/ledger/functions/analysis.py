"""Restricts a module to the deterministic subset of WebAssembly (decision 52).

wasmtime cannot enforce this subset itself. Its C API cannot disable floats. It also limits the stack in bytes, and the
same recursion needs more bytes on one CPU than on another. So this module parses the binary (WebAssembly Core
Specification, chapter 5), and accepts only the sections and instructions that are listed here.

The limits determine which functions are accepted, so changing one needs a new transactor version
(docs/reference/limits.md).
"""

import graphlib
from typing import NamedTuple

from exchange.ledger.functions.host import IMPORT_MODULE, IMPORTS, BuildFault, InvalidFunctionError, Signature
from exchange.records.ledger.operations import MAX_ARGUMENTS

MAX_MEMORY_PAGES = 32

# These limits bound the time to compile a module, and its use of the native stack. Without them, a 4 KiB module can
# take many seconds to compile.
MAX_DEFINITIONS = 128
MAX_INSTRUCTIONS = 4096
MAX_BRANCHES = 256
MAX_LOOPS = 16
MAX_LOCALS = 64

ENTRY_POINT = "execute"
WIDE_ENTRY_POINT = "execute_128"

_HEADER_BYTES = 8
_CUSTOM, _TYPE, _IMPORT, _FUNCTION, _TABLE, _MEMORY, _GLOBAL, _EXPORT = range(8)
_START, _ELEMENT, _CODE, _DATA, _DATA_COUNT = range(8, 13)
_FUNCTION_KIND, _FUNCTION_TYPE, _FUNCREF = 0x00, 0x60, 0x70
_VALUE_TYPES = {0x7F: "i32", 0x7E: "i64"}
_EMPTY_BLOCK_TYPE = 0x40
_OBSOLETE_SECTIONS = ("webidl-bindings", "wasm-interface-types")
"""The custom sections that are rejected here, because wasmtime would accept them as valid but fail to compile them."""

_LOOP, _END, _BR_TABLE, _CALL, _GLOBAL_SET, _PREFIX = 0x03, 0x0B, 0x0E, 0x10, 0x24, 0xFC
_MEMORY_COPY, _MEMORY_FILL = 0xFC0A, 0xFC0B
_BLOCKS = (0x02, _LOOP, 0x04)
_BRANCHES = (0x0C, 0x0D)
_LOADS = (0x28, 0x29, *range(0x2C, 0x36))
_STORES = (0x36, 0x37, *range(0x3A, 0x3F))
_ARITHMETIC = (*range(0x45, 0x5B), *range(0x67, 0x8B), 0xA7, 0xAC, 0xAD, *range(0xC0, 0xC5))
_WRITES = frozenset((*_STORES, _GLOBAL_SET, _MEMORY_COPY, _MEMORY_FILL))
_IMMEDIATES = {
    # unreachable, nop, else, end, return, drop, select
    **dict.fromkeys((0x00, 0x01, 0x05, _END, 0x0F, 0x1A, 0x1B, *_ARITHMETIC), 0),
    # local.get, local.set, local.tee, global.get, memory.size, i32.const, i64.const
    **dict.fromkeys((0x20, 0x21, 0x22, 0x23, 0x3F, 0x41, 0x42, _GLOBAL_SET, _MEMORY_FILL, *_BRANCHES), 1),
    **dict.fromkeys((*_LOADS, *_STORES, _MEMORY_COPY), 2),
}
"""The permitted opcodes, each with the number of integers that follow it.

Blocks, br_table and call are permitted too, but are parsed separately.
"""
_RUNTIME_OPCODES = {
    0x11: "call_indirect is not allowed; call functions directly",
    0x40: "memory.grow is not allowed; declare all the memory that the function needs",
}


class ModuleSummary(NamedTuple):
    """The facts needed to run a module. `stateless` means that no instruction writes memory or a global."""

    entry_point: str
    argument_count: int
    stateless: bool


def analyse_module(binary: bytes) -> ModuleSummary:
    """Check a module that wasmtime has validated, and return its summary.

    Raises InvalidFunctionError if the module is outside the deterministic subset, or exceeds a limit.
    """
    return _ModuleReader(binary).read()


class _ModuleReader:
    """Reads a well-formed module once, from start to end."""

    def __init__(self, binary: bytes) -> None:
        self._binary = binary
        self._offset = _HEADER_BYTES
        self._types: list[Signature] = []
        self._signatures: list[Signature] = []
        self._callees: list[list[int]] = []
        self._entry_points: list[tuple[str, Signature]] = []
        self._branches = 0
        self._opcodes: list[int] = []

    def read(self) -> ModuleSummary:
        while self._offset < len(self._binary):
            self._read_section()
        _check_limit("blocks and branches", self._branches, MAX_BRANCHES, BuildFault.TOO_MUCH_CODE)
        _check_limit("instructions", len(self._opcodes), MAX_INSTRUCTIONS, BuildFault.TOO_MUCH_CODE)
        _check_limit("loops", self._opcodes.count(_LOOP), MAX_LOOPS, BuildFault.TOO_MUCH_CODE)
        try:
            graphlib.TopologicalSorter(dict(enumerate(self._callees))).prepare()
        except graphlib.CycleError:
            raise InvalidFunctionError("recursion is not allowed; use a loop") from None
        if len(self._entry_points) != 1:
            problem = f"the module must export one function named {ENTRY_POINT} or {WIDE_ENTRY_POINT}"
            raise InvalidFunctionError(problem, BuildFault.NO_ENTRY_POINT)
        name, signature = self._entry_points[0]
        width = 2 if name == WIDE_ENTRY_POINT else 1
        arguments, remainder = divmod(len(signature.parameters.split()), width)
        if remainder or "i32" in signature.parameters or signature.result != "i32":
            raise InvalidFunctionError(f"{name} must take {width} i64 per argument and return i32")
        _check_limit("arguments", arguments, MAX_ARGUMENTS)
        return ModuleSummary(name, arguments, _WRITES.isdisjoint(self._opcodes))

    def _read_section(self) -> None:
        readers = {
            _TYPE: self._read_type,
            _IMPORT: self._read_import,
            _FUNCTION: self._read_function,
            _TABLE: self._read_table,
            _MEMORY: self._read_memory,
            _GLOBAL: self._read_global,
            _EXPORT: self._read_export,
            _CODE: self._read_code,
            _DATA: self._read_data,
        }
        section, size = self._read_byte(), self._read_integer()
        end = self._offset + size
        if section in readers:
            count = self._read_integer()
            _check_limit(f"definitions in section {section}", count, MAX_DEFINITIONS, BuildFault.TOO_MUCH_CODE)
            for _ in range(count):
                readers[section]()
        elif section == _CUSTOM and (name := self._read_bytes().decode()) in _OBSOLETE_SECTIONS:
            raise InvalidFunctionError(f"the custom section {name} is not allowed; remove it")
        elif section == _ELEMENT:
            raise InvalidFunctionError("an element segment is not allowed; remove it", BuildFault.USES_RUNTIME)
        elif section not in (_CUSTOM, _DATA_COUNT):
            name = "a start function" if section == _START else f"section {section}"
            raise InvalidFunctionError(f"{name} is not allowed; remove it")
        self._offset = end

    def _read_type(self) -> None:
        self._expect(_FUNCTION_TYPE, "a plain function type")
        parameters = [self._read_value_type() for _ in range(self._read_integer())]
        results = [self._read_value_type() for _ in range(self._read_integer())]
        _check_limit("parameters in one type", len(parameters), 2 * MAX_ARGUMENTS)
        self._types.append(Signature(" ".join(parameters), " ".join(results)))

    def _read_import(self) -> None:
        module, name = self._read_bytes().decode(), self._read_bytes().decode()
        if module != IMPORT_MODULE or name not in IMPORTS or self._read_byte() != _FUNCTION_KIND:
            problem = f"import {module!a:.40} {name!a:.40} is not a ledger function"
            if name in IMPORTS:
                remedy = f"import it as a function from {IMPORT_MODULE!a}"
                raise InvalidFunctionError(f"{problem}; {remedy}", BuildFault.WRONG_IMPORT_MODULE)
            raise InvalidFunctionError(f"{problem}; remove it", BuildFault.UNKNOWN_IMPORT)
        self._read_function()
        if self._signatures[-1] != IMPORTS[name]:
            raise InvalidFunctionError(f"import {name} must have the type {IMPORTS[name]}")
        self._callees.append([])

    def _read_function(self) -> None:
        self._signatures.append(self._types[self._read_integer()])

    def _read_table(self) -> None:
        # Allow a table with at most one element, because linkers emit such a table even if the module never uses it.
        # The table is harmless, because no permitted instruction can access it.
        self._expect(_FUNCREF, "a table of funcref")
        _check_limit("table elements", self._read_initial_size(), 1, BuildFault.USES_RUNTIME)

    def _read_memory(self) -> None:
        _check_limit("memory pages", self._read_initial_size(), MAX_MEMORY_PAGES, BuildFault.TOO_MUCH_MEMORY)

    def _read_global(self) -> None:
        self._read_value_type()
        self._read_byte()  # skip the mutability flag
        self._read_expression()

    def _read_export(self) -> None:
        name, kind, index = self._read_bytes().decode(), self._read_byte(), self._read_integer()
        if kind == _FUNCTION_KIND and name in (ENTRY_POINT, WIDE_ENTRY_POINT):
            self._entry_points.append((name, self._signatures[index]))

    def _read_code(self) -> None:
        self._read_integer()  # skip the size of the body
        count = len(self._signatures[len(self._callees)].parameters.split())
        for _ in range(self._read_integer()):
            count += self._read_integer()
            self._read_value_type()
        _check_limit("locals and parameters in one function", count, MAX_LOCALS, BuildFault.TOO_MUCH_CODE)
        self._callees.append(self._read_expression())

    def _read_data(self) -> None:
        self._expect(0, "an active data segment")
        self._read_expression()
        self._read_bytes()

    def _read_expression(self) -> list[int]:
        """Read instructions up to the matching `end`, and return the indexes of the functions that they call."""
        callees = []
        depth = 1
        while depth:
            opcode = self._read_byte()
            if opcode == _PREFIX:
                opcode = (_PREFIX << 8) | self._read_integer()
            self._opcodes.append(opcode)
            if opcode in _IMMEDIATES:
                self._skip_integers(_IMMEDIATES[opcode])
                if opcode == _END:
                    depth -= 1
                if opcode in _BRANCHES:
                    self._branches += 1
            elif opcode in _BLOCKS:
                self._read_block_type()
                self._branches += 1
                depth += 1
            elif opcode == _BR_TABLE:
                targets = self._read_integer() + 1
                self._skip_integers(targets)
                self._branches += targets
            elif opcode == _CALL:
                callees.append(self._read_integer())
            elif opcode in _RUNTIME_OPCODES:
                raise InvalidFunctionError(_RUNTIME_OPCODES[opcode], BuildFault.USES_RUNTIME)
            else:
                problem = f"opcode {opcode:#x} at offset {self._offset - 1} is not allowed; use integer instructions"
                raise InvalidFunctionError(problem)
        return callees

    def _read_block_type(self) -> None:
        if self._binary[self._offset] == _EMPTY_BLOCK_TYPE:
            self._offset += 1
        else:
            self._read_value_type()

    def _read_value_type(self) -> str:
        code = self._read_byte()
        if code not in _VALUE_TYPES:
            raise InvalidFunctionError(f"type {code:#x} at offset {self._offset - 1} is not allowed; use i32 or i64")
        return _VALUE_TYPES[code]

    def _read_initial_size(self) -> int:
        has_maximum, initial = self._read_byte(), self._read_integer()
        self._skip_integers(has_maximum)
        return initial

    def _read_bytes(self) -> bytes:
        size = self._read_integer()
        self._offset += size
        return self._binary[self._offset - size : self._offset]

    def _skip_integers(self, count: int) -> None:
        for _ in range(count):
            self._read_integer()

    def _read_integer(self) -> int:
        """Read an unsigned LEB128 integer. This can also skip a signed integer, whose end is marked in the same way."""
        value = shift = 0
        while (byte := self._read_byte()) & 0x80:
            value |= (byte & 0x7F) << shift
            shift += 7
        return value | (byte << shift)

    def _expect(self, code: int, description: str) -> None:
        if self._read_byte() != code:
            raise InvalidFunctionError(f"the definition at offset {self._offset - 1} must be {description}")

    def _read_byte(self) -> int:
        self._offset += 1
        return self._binary[self._offset - 1]


def _check_limit(subject: str, count: int, limit: int, build_fault: BuildFault | None = None) -> None:
    if count > limit:
        raise InvalidFunctionError(f"the module has {count} {subject}; use at most {limit}", build_fault)
