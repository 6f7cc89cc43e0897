"""Compiles and runs WebAssembly modules with wasmtime.

The wasmtime library is large, so import this file only when a WebAssembly module is needed.
"""

import functools
from collections.abc import Sequence

import wasmtime

from exchange.ledger.functions.analysis import WIDE_ENTRY_POINT, ModuleSummary, analyse_module
from exchange.ledger.functions.host import (
    FUEL,
    BuildFault,
    HostCall,
    InvalidFunctionError,
    OutOfFuelError,
    TrapError,
    narrow,
    split,
)
from exchange.ledger.functions.unchecked import HostBridge
from exchange.records.ledger.operations import MAX_BINARY_BYTES

_STACK_BYTES = 1024 * 1024
_INSTANTIATION_FUEL = 1 << 32
"""The fuel for creating an instance, which is in effect unlimited.

Creating an instance copies the module's data segments, which may use fuel. The call is not charged for this work,
because the limit on the module's size already bounds it.
"""
_TRAPS = {
    wasmtime.TrapCode.UNREACHABLE: "unreachable instruction",
    wasmtime.TrapCode.MEMORY_OUT_OF_BOUNDS: "memory access out of bounds",
    wasmtime.TrapCode.INTEGER_DIVISION_BY_ZERO: "division by zero",
    wasmtime.TrapCode.INTEGER_OVERFLOW: "overflow in signed division",
}


class Sandbox:
    """One compiled module. Every call starts from the module's initial memory and globals, with full fuel.

    The constructor raises InvalidFunctionError for an invalid module. A failure of the machine, such as a failed
    allocation, raises a different exception, which callers must not turn into a reject. The other replica would not
    have that failure, so the two would write different transactions.
    """

    def __init__(self, binary: bytes) -> None:
        (self._entry_point, self.argument_count, stateless), module = _compile(binary)
        self._engine = _create_engine()
        self._bridge = HostBridge(self._engine)
        self._linked = self._bridge.linker.instantiate_pre(module)
        try:
            instance = self._instantiate()
        except wasmtime.Trap:
            raise InvalidFunctionError("a data segment is outside the memory; declare more pages") from None
        self._reusable = instance if stateless else None

    def run(self, arguments: Sequence[int], host: HostCall) -> int:
        """Call the entry point and return its status code. Raise TrapError or OutOfFuelError if the call is aborted."""
        if len(arguments) != self.argument_count:
            raise TrapError(f"the call passed {len(arguments)} arguments; pass {self.argument_count}")
        if self._entry_point == WIDE_ENTRY_POINT:
            parameters = [half for argument in arguments for half in split(argument)]
        else:
            parameters = [narrow("argument", argument, WIDE_ENTRY_POINT) for argument in arguments]
        store, function = self._reusable or self._instantiate()
        store.set_fuel(FUEL)
        result = self._bridge.call(store, function, parameters, host)
        if isinstance(result, int):
            return result
        if result is wasmtime.TrapCode.OUT_OF_FUEL:
            raise OutOfFuelError
        if result in _TRAPS:
            raise TrapError(_TRAPS[result])
        raise RuntimeError(f"wasmtime reported {result.name}, which validation should have made impossible")

    def _instantiate(self) -> tuple[wasmtime.Store, wasmtime.Func]:
        # Give each instance its own store. wasmtime frees an instance only together with its store, so a shared store
        # would grow with every call.
        store = wasmtime.Store(self._engine)
        store.set_fuel(_INSTANTIATION_FUEL)
        function = self._linked.instantiate(store).exports(store)[self._entry_point]
        assert isinstance(function, wasmtime.Func)
        return store, function


def assemble(text: bytes) -> bytes:
    """Convert the text format (WAT) to a binary module. Raise InvalidFunctionError on a syntax error."""
    try:
        return bytes(wasmtime.wat2wasm(text))
    except wasmtime.WasmtimeError as error:
        raise InvalidFunctionError("the source is neither a binary module nor valid WAT") from error


@functools.lru_cache(maxsize=8)
def _compile(binary: bytes) -> tuple[ModuleSummary, wasmtime.Module]:
    """Validate and compile a binary.

    The result is cached, so a function that was compiled at its registration is not compiled again at its first call.
    """
    if len(binary) > MAX_BINARY_BYTES:
        raise InvalidFunctionError(
            f"the module has {len(binary)} bytes; use at most {MAX_BINARY_BYTES}", BuildFault.TOO_LARGE
        )
    engine = _create_engine()
    try:
        wasmtime.Module.validate(engine, binary)
    except wasmtime.WasmtimeError as error:
        raise InvalidFunctionError(
            "the module is malformed or uses a disabled feature", BuildFault.DISABLED_FEATURE
        ) from error
    return analyse_module(binary), wasmtime.Module(engine, binary)


@functools.cache
def _create_engine() -> wasmtime.Engine:
    config = wasmtime.Config()
    config.consume_fuel = True
    config.max_wasm_stack = _STACK_BYTES
    # Disable these WebAssembly proposals, because `analyse_module` cannot parse the encodings that they add.
    config.wasm_threads = config.wasm_simd = config.wasm_relaxed_simd = config.wasm_tail_call = False
    config.wasm_gc = config.wasm_function_references = config.wasm_exceptions = False
    config.wasm_multi_value = config.wasm_multi_memory = config.wasm_memory64 = config.wasm_component_model = False
    # Compile without background threads. A decoder forks to take a snapshot, and forking is unsafe with such threads.
    config.parallel_compilation = False
    # Do not optimize. The ledger is blocked while a module compiles, and faster code would gain little, because a call
    # spends most of its time in host functions.
    config.cranelift_opt_level = "none"
    # Use explicit bounds checks. Then wasmtime needs no signal handlers, and no memory mapping per instance.
    config.signals_based_traps = config.memory_init_cow = False
    config.memory_reservation = config.memory_reservation_for_growth = config.memory_guard_size = 0
    return wasmtime.Engine(config)
