"""WebAssembly modules for tests."""

from pathlib import Path

from exchange.ledger.functions.host import IMPORTS
from exchange.ledger.functions.sandbox import assemble

EXAMPLES = Path(__file__).parents[4] / "config" / "functions"


def build_module(body: str, definitions: str = "", parameters: int = 0, export: str = "execute") -> bytes:
    """Assemble, without validation, a module that imports every host function and whose entry point is `body`."""
    imports = "".join(f'(import "ledger" "{name}" (func ${name} {signature}))' for name, signature in IMPORTS.items())
    entry_point = f'(func $main (export "{export}") (param {"i64 " * parameters}) (result i32) {body})'
    return assemble(f"(module {imports} {definitions} {entry_point})".encode())


def load_example(name: str) -> bytes:
    return assemble((EXAMPLES / f"{name}.wat").read_bytes())


def call(name: str, *arguments: int | str) -> str:
    """Return a call of a host function. An integer argument becomes a constant of the right type."""
    pairs = zip(IMPORTS[name].parameters.split(), arguments, strict=True)
    operands = (value if isinstance(value, str) else f"({kind}.const {value})" for kind, value in pairs)
    return f"(call ${name} {' '.join(operands)})"


OK = "(i32.const 0)"
