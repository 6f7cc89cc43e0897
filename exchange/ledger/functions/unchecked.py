"""Calls into and out of WebAssembly through wasmtime's unchecked C API.

This is the only module that uses the private names of wasmtime.

The public Python API looks up and converts types on every call, which costs more than the rest of a transaction. Here
the types are checked once, by `analyse_module` and the linker.
"""

import struct
from collections.abc import Sequence
from ctypes import POINTER, PYFUNCTYPE, byref, c_char_p, c_int64, c_size_t, c_void_p

import wasmtime
from wasmtime import _bindings, _ffi

from exchange.ledger.functions.host import IMPORT_MODULE, IMPORTS, MAX_HOST_CALLS, HostCall, TrapError
from exchange.records.ledger.operations import MAX_ARGUMENTS

# The buffer for a call's arguments, which its result then overwrites. Each value is a wasmtime_val_raw_t: a 16-byte
# little-endian union, and so two c_int64. A 128-bit argument takes two values.
_RawValues = c_int64 * (2 * 2 * MAX_ARGUMENTS)
_FORMATS = {"i32": "i12x", "i64": "q8x"}
_STATUS = struct.Struct("<i")

_Callback = PYFUNCTYPE(c_void_p, c_void_p, c_void_p, c_void_p, c_size_t)
_define_function = PYFUNCTYPE(
    c_void_p, c_void_p, c_char_p, c_size_t, c_char_p, c_size_t, c_void_p, _Callback, c_void_p, c_void_p
)(("wasmtime_linker_define_func_unchecked", _ffi.dll))
_create_trap = PYFUNCTYPE(c_void_p, c_char_p, c_size_t)(("wasmtime_trap_new", _ffi.dll))


class _ActiveCall:
    """The state of the call in progress, which the callbacks read.

    This is a separate object to avoid a reference cycle: the HostBridge owns the callbacks, so they must not refer back
    to the bridge.
    """

    def __init__(self) -> None:
        self.host: HostCall | None = None
        self.host_calls = 0
        self.errors: list[BaseException] = []


class HostBridge:
    """Defines the host functions in `linker`, and calls the instances that were created from that linker.

    The bridge owns the C callbacks, so it must stay alive as long as those instances can be called.
    """

    def __init__(self, engine: wasmtime.Engine) -> None:
        self.linker = wasmtime.Linker(engine)
        self._active = _ActiveCall()
        self._callbacks = [_define_import(self.linker, name, self._active) for name in IMPORTS]
        self._values = _RawValues()
        self._first_value = byref(_bindings.wasmtime_val_raw.from_buffer(self._values))

    def call(
        self, store: wasmtime.Store, function: wasmtime.Func, parameters: Sequence[int], host: HostCall
    ) -> int | wasmtime.TrapCode:
        """Call a function that takes exactly these i64 parameters, and return its i32 result or its trap code.

        An exception in a host function aborts the WebAssembly function, and is raised here.
        """
        active, values = self._active, self._values
        active.host, active.host_calls = host, 0
        values[: 2 * len(parameters) : 2] = list(parameters)
        trap = POINTER(_bindings.wasm_trap_t)()
        error = _bindings.wasmtime_func_call_unchecked(
            store._context(), byref(function._func), self._first_value, len(parameters) or 1, byref(trap)
        )
        active.host = None
        if not any((error, trap)):
            return int(_STATUS.unpack_from(values)[0])
        # Wrap the C error or trap in a Python object, which will free it.
        failure = wasmtime.WasmtimeError._from_ptr(error) if bool(error) else wasmtime.Trap._from_ptr(trap)
        if active.errors:
            raise active.errors.pop()
        if isinstance(failure, wasmtime.Trap) and failure.trap_code is not None:
            return failure.trap_code
        raise failure


def _define_import(linker: wasmtime.Linker, name: str, active: _ActiveCall) -> object:
    """Define one host function and return its callback, which the caller must keep alive."""
    parameters, results = (types.split() for types in IMPORTS[name])
    unpack = struct.Struct("<" + "".join(_FORMATS[parameter] for parameter in parameters)).unpack_from
    values_at = _RawValues.from_address
    method = getattr(HostCall, name)

    def serve(_data: int, _caller: int, address: int, _count: int) -> int:
        try:
            active.host_calls += 1
            if active.host_calls > MAX_HOST_CALLS:
                raise TrapError(f"more than {MAX_HOST_CALLS} host calls")
            values = values_at(address)
            result = method(active.host, *unpack(values))
            if results:
                values[0] = result
        except BaseException as error:
            # Save the exception for `HostBridge.call`, and abort the module with a trap. If the exception left this
            # callback, ctypes would swallow it, and the module would keep running.
            active.errors.append(error)
            return int(_create_trap(b"host", 4))
        return 0

    callback = _Callback(serve)
    signature = wasmtime.FuncType(_convert_types(parameters), _convert_types(results))
    module, field = IMPORT_MODULE.encode(), name.encode()
    if _define_function(linker.ptr(), module, len(module), field, len(field), signature.ptr(), callback, None, None):
        raise RuntimeError(f"wasmtime could not define the import {name}")
    return callback


def _convert_types(names: Sequence[str]) -> list[wasmtime.ValType]:
    return [wasmtime.ValType.i32() if name == "i32" else wasmtime.ValType.i64() for name in names]
