"""Static checks that decoder code contains no source of non-determinism.

They cannot detect a dictionary whose insertion order varies between runs. The decoder law of equal bytes under
different PYTHONHASHSEED values covers that.
"""

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.tidy.sources import ROOT, imports, modules, tree, within

BANNED_MODULES = (
    "asyncio", "datetime", "logging", "os", "pathlib", "random", "secrets", "select",
    "signal", "socket", "ssl", "structlog", "subprocess", "sys", "tempfile", "threading", "time", "uuid", "uvloop",
)  # fmt: skip
BANNED_CALLS = ("eval", "exec", "float", "hash", "id", "input", "open", "print")


def decoder_files() -> list[Path]:
    packages = (
        "exchange.matching",
        "exchange.partitioners",
        "exchange.reference.drop_copy_scope",
        "exchange.reference.venue_state",
        "exchange.reference.trading_calendar",
        "exchange.records",
        "exchange.ledger.transactor",
        "exchange.ledger.state",
        "exchange.ledger.risk",
        "exchange.market_data.decoder",
        "exchange.market_data.marks",
        "exchange.market_data.standing_trades",
        "exchange.market_data.state",
        "exchange.market_data.summary",
        "exchange.runtime.times",
    )
    return [path for name, path in modules().items() if within(name, *packages)]


def test_decoder_files_are_found() -> None:
    names = {path.relative_to(ROOT).as_posix() for path in decoder_files()}
    assert {"exchange/matching/matcher.py", "exchange/partitioners/user_partitioner.py"} <= names


@pytest.mark.parametrize("path", decoder_files(), ids=lambda path: path.stem)
def test_decoder_imports_no_clock_randomness_or_io(path: Path) -> None:
    allowed = {"datetime", "datetime.date"} if path.stem == "entities" else set()  # the type of a holiday
    assert [name for name in sorted(imports(path) - allowed) if within(name, *BANNED_MODULES)] == []


@pytest.mark.parametrize("path", decoder_files(), ids=lambda path: path.stem)
def test_decoder_has_no_nondeterministic_constructs(path: Path) -> None:
    assert [f"{path.relative_to(ROOT)}:{line}: {what}" for line, what in find_nondeterminism(tree(path))] == []


def find_nondeterminism(module: ast.Module) -> Iterator[tuple[int, str]]:
    """Yield (line, description) for floats, true division, banned calls and iteration over sets."""
    for node in ast.walk(module):
        match node:
            case ast.Constant(value=float()):
                yield node.lineno, f"float {node.value}"
            case ast.BinOp(op=ast.Div()) | ast.AugAssign(op=ast.Div()):
                yield node.lineno, "true division"
            case ast.Call(func=ast.Name(id=name)) if name in BANNED_CALLS:
                yield node.lineno, f"call of {name}"
            case ast.For(iter=iterated) | ast.comprehension(iter=iterated) if is_set(iterated):
                yield iterated.lineno, "iteration over a set"
            case ast.Call(func=ast.Name(id="list" | "tuple" | "iter"), args=[argument]) if is_set(argument):
                yield node.lineno, "a set made into a sequence"


def is_set(node: ast.expr) -> bool:
    match node:
        case ast.Set() | ast.SetComp():
            return True
        case ast.Call(func=ast.Name(id="set" | "frozenset")):
            return True
    return False


def test_banned_constructs_are_detected() -> None:
    source = "x = 0.5\ny = a / b\nopen('f')\nfor v in {1, 2}:\n    pass\nz = list(set(a))\nw = [v for v in set(a)]\n"
    assert sorted(find_nondeterminism(ast.parse(source))) == [
        (1, "float 0.5"), (2, "true division"), (3, "call of open"), (4, "iteration over a set"),
        (6, "a set made into a sequence"), (7, "iteration over a set"),
    ]  # fmt: skip
