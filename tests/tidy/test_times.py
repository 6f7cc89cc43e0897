"""Points in time have the types of exchange/runtime/times.py, and only that module defines units of time."""

import ast
import re

import pytest

from tests.tidy.sources import modules, tree, within

POINT_IN_TIME = re.compile(r"now(_n?s)?|deadline|time|\w+_time")
UNIT = re.compile(r"_?(ONE_|A_)?((NANO|MICRO|MILLI)?SECONDS?(_[NUM]S)?|[NUM]S|\w+_PER_(MILLI)?SECOND)")
UNIT_VALUES = ("1000", "1000000", "1000000000", "1000000000.0", "10 ** 6", "10 ** 9")


def find_violations(code: ast.AST) -> list[str]:
    """Return the points in time that are plain numbers, and the definitions of a second or of a part of one."""
    found = []
    for node in ast.walk(code):
        match node:
            case (
                ast.arg(arg=name, annotation=ast.expr() as annotation)
                | ast.AnnAssign(target=ast.Name(id=name), annotation=annotation)
            ) if POINT_IN_TIME.fullmatch(name) and re.search(r"\b(int|float)\b", ast.unparse(annotation)):
                found.append(ast.unparse(node))
            case (
                ast.Assign(targets=[ast.Name(id=name)], value=value)
                | ast.AnnAssign(target=ast.Name(id=name), value=ast.expr() as value)
            ) if UNIT.fullmatch(name) and ast.unparse(value) in UNIT_VALUES:
                found.append(ast.unparse(node))
    return found


def test_times_have_types_and_units_are_defined_once() -> None:
    violations = [
        f"{name}: {code}"
        for name, path in modules().items()
        if not within(name, "exchange.runtime.times")
        for code in find_violations(tree(path))
    ]
    assert violations == []


@pytest.mark.parametrize(
    "code",
    [
        "def expire(now: int): ...",
        "def poll(now: float | None): ...",
        "sending_time: int",
        "_SECOND = 1_000_000_000",
        "_SECOND_NS: Final = 10**9",
        "MILLISECOND = 1_000_000",
        "NANOSECONDS_PER_SECOND = 1e9",
    ],
)
def test_violation_is_found(code: str) -> None:
    assert find_violations(ast.parse(code)) != []
