"""Validates functions, and holds the binaries of the registered ones. Their versions and digests are in LedgerState."""

from collections.abc import Iterator, Mapping
from functools import partial
from hashlib import sha256
from typing import TYPE_CHECKING

from exchange.decoding.decoder import Part
from exchange.ledger.functions.host import BuildFault, InvalidFunctionError
from exchange.records.ledger.transactions import FunctionChanged

if TYPE_CHECKING:
    from exchange.ledger.functions.sandbox import Sandbox


MAX_SOURCE_BYTES = 1024 * 1024

_MAGIC = b"\0asm"
_DIAGNOSTIC_CHARACTERS = 300
_COMPILER_FLAGS = {
    BuildFault.TOO_LARGE: ("-Os -Wl,--strip-all", "-O -C lto -C strip=symbols"),
    BuildFault.TOO_MUCH_CODE: ("-Os", "-C opt-level=s -C lto"),
    BuildFault.TOO_MUCH_MEMORY: ("-Wl,-z,stack-size=16384", "-C link-arg=-zstack-size=16384"),
    BuildFault.USES_RUNTIME: (
        "-nostdlib -Os, without function pointers",
        "#![no_std] and -O -C lto, without formatting or trait objects",
    ),
    BuildFault.NO_ENTRY_POINT: ("-Wl,--export=execute", "--crate-type cdylib and #[unsafe(no_mangle)]"),
    BuildFault.WRONG_IMPORT_MODULE: (
        '__attribute__((import_module("ledger"), import_name("NAME")))',
        '#[link(wasm_import_module = "ledger")]',
    ),
    BuildFault.UNKNOWN_IMPORT: (
        "--target=wasm32 -nostdlib -Wl,--no-entry, without -c or -Wl,--import-memory",
        "--target wasm32-unknown-unknown and #![no_std]",
    ),
    BuildFault.DISABLED_FEATURE: ("-mcpu=mvp, without -msimd128", "-C target-cpu=mvp, without -C target-feature"),
}
"""For each BuildFault, the flags to suggest for clang and for rustc."""


class FunctionRegistry:
    """Holds the current binary of each function, and compiles it on its first call."""

    def __init__(self) -> None:
        self._binaries: dict[str, bytes] = {}
        self._sandboxes: dict[str, Sandbox] = {}

    def __contains__(self, name: str) -> bool:
        return name in self._binaries

    def replace(self, name: str, binary: bytes | None) -> None:
        """Install a validated binary, or remove the function if `binary` is None."""
        self._sandboxes.pop(name, None)
        if binary is None:
            del self._binaries[name]
        else:
            self._binaries[name] = binary

    def load(self, name: str) -> Sandbox:
        """Return the compiled module of a registered function."""
        if name not in self._sandboxes:
            self._sandboxes[name] = compile_module(self._binaries[name])
        return self._sandboxes[name]

    def snapshot(self, versions: Mapping[str, FunctionChanged]) -> Iterator[Part]:
        """Yield one immutable part per binary. Encoding a part does not use wasmtime, so it is safe after a fork."""
        for name, binary in sorted(self._binaries.items()):
            yield Part(_format_part_name(versions[name]), immutable=True, encode=partial(bytes, binary))

    def restore(self, versions: Mapping[str, FunctionChanged], parts: Mapping[str, bytes]) -> None:
        """Fill an empty registry from a snapshot. Raises ValueError if a binary is missing or has the wrong digest."""
        for name, version in versions.items():
            if version.digest is not None:
                binary = parts.get(_format_part_name(version), b"")
                if sha256(binary).digest() != version.digest:
                    raise ValueError(f"snapshot part {_format_part_name(version)} is missing or damaged")
                self._binaries[name] = binary


def compile_module(binary: bytes) -> Sandbox:
    """Validate and compile a binary, importing wasmtime on first use. Raises InvalidFunctionError."""
    from exchange.ledger.functions.sandbox import Sandbox

    return Sandbox(binary)


def _format_part_name(version: FunctionChanged) -> str:
    return f"function/{version.name}/{version.version}"


def validate_function(source: bytes) -> bytes:
    """Check and compile a module in WAT or binary format, and return its binary.

    Raises InvalidFunctionError with a message for the author. Compilation blocks, so a server should use a thread.
    """
    from exchange.ledger.functions.sandbox import Sandbox, assemble

    is_binary = source.startswith(_MAGIC)
    try:
        if len(source) > MAX_SOURCE_BYTES:
            raise InvalidFunctionError(
                f"the source has {len(source)} bytes; use at most {MAX_SOURCE_BYTES}", BuildFault.TOO_LARGE
            )
        binary = source if is_binary else assemble(source)
        Sandbox(binary)
    except InvalidFunctionError as error:
        message = str(error)
        if error.__cause__ is not None:
            # Append wasmtime's diagnostic, without its backtrace, to help the function's author. It is added only here,
            # and not in Sandbox: the transactor stores Sandbox's messages, and the diagnostic is not deterministic.
            diagnostic = " ".join(str(error.__cause__).partition("Stack backtrace:")[0].split())
            message += f": {diagnostic[:_DIAGNOSTIC_CHARACTERS]}"
        if is_binary and error.build_fault is not None:
            clang, rustc = _COMPILER_FLAGS[error.build_fault]
            message += f" (clang: {clang}; rustc: {rustc})"
        raise InvalidFunctionError(message) from None
    return binary
