"""Style rules that ruff does not enforce."""

import ast
import builtins
import re
from pathlib import Path

from tests.tidy.sources import modules, text_files, tree

MAX_FUNCTION_LINES = 70
UNFINISHED_MARKERS = re.compile(r"\b(TODO|FIXME|XXX|HACK)\b")
HOME_PATH = re.compile(r"(?<![\w.])/(?:home|Users|root)/\S+")
VAGUE_NAMES = ("utils", "util", "common", "helpers", "manager", "misc")


def functions(path: Path) -> list[ast.FunctionDef | ast.AsyncFunctionDef]:
    return [node for node in ast.walk(tree(path)) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]


def test_every_function_fits_a_screen() -> None:
    long = [
        f"{name}.{function.name}: {function.end_lineno - function.lineno + 1} lines"
        for name, path in modules().items()
        for function in functions(path)
        if function.end_lineno is not None and function.end_lineno - function.lineno + 1 > MAX_FUNCTION_LINES
    ]
    assert long == []


def test_every_module_has_a_docstring() -> None:
    assert [name for name, path in modules().items() if not ast.get_docstring(tree(path))] == []


def test_public_definitions_have_docstrings() -> None:
    violations = [
        f"{name}.{node.name}"
        for name, path in modules().items()
        for node in tree(path).body
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef)
        and not node.name.startswith("_")
        and not ast.get_docstring(node)
    ]
    assert violations == []


def test_error_reasons_are_never_empty() -> None:
    """Built-in and library exceptions may have an empty message, so handlers must use `reason_of`."""
    violations = [
        f"{name}: {ast.unparse(node)}"
        for name, path in modules().items()
        for handler in ast.walk(tree(path))
        if isinstance(handler, ast.ExceptHandler) and handler.name and handler.type and _is_foreign(handler.type)
        for node in ast.walk(handler)
        if _text_of(node) == handler.name
    ]
    assert violations == []


def _is_foreign(caught: ast.expr) -> bool:
    """Return whether a handler catches a built-in or library exception."""
    names = [node for node in ast.walk(caught) if isinstance(node, ast.Name | ast.Attribute)]
    return any(isinstance(node, ast.Attribute) or hasattr(builtins, node.id) for node in names)


def _text_of(node: ast.AST) -> str:
    """Return the name of the variable that an expression converts to a string."""
    if isinstance(node, ast.Call) and ast.unparse(node.func) == "str" and node.args:
        return ast.unparse(node.args[0])
    if isinstance(node, ast.FormattedValue) and node.conversion == -1:
        return ast.unparse(node.value.values[-1] if isinstance(node.value, ast.BoolOp) else node.value)
    return ""


def test_only_the_tasks_module_and_task_groups_create_tasks() -> None:
    """A bare task can fail unnoticed (architecture, "Background work")."""
    task_groups = ("group", "tasks", "self._tasks")
    violations = [
        f"{name}:{node.lineno}: use spawn or start_awaited"
        for name, path in modules().items()
        if name not in ("exchange.runtime.tasks", "ordinal.client.runtime")
        for node in ast.walk(tree(path))
        if isinstance(node, ast.Attribute | ast.alias)
        and (node.attr if isinstance(node, ast.Attribute) else node.name) in ("create_task", "ensure_future")
        and not (isinstance(node, ast.Attribute) and ast.unparse(node.value) in task_groups)
    ]
    assert violations == []


def test_every_websocket_takes_turns() -> None:
    """With aiohttp's own class, a handler could process all the messages of a flood in one step (decision 172)."""
    users = [name for name, path in modules().items() if re.search(r"\bWebSocketResponse\b", path.read_text())]
    assert users == ["ordinal.http.connections"]


def test_no_line_hides_an_if_statement() -> None:
    """Each of these forms saves a line or two, and costs a second reading."""
    violations = [
        f"{name}, line {node.lineno}: {form}"
        for name, path in modules().items()
        for node in ast.walk(tree(path))
        if isinstance(node, ast.stmt | ast.expr) and (form := _name_compressed_form(node))
    ]
    assert violations == []


def _name_compressed_form(node: ast.AST) -> str:
    match node:
        case ast.For(iter=ast.IfExp()) | ast.AsyncFor(iter=ast.IfExp()):
            return "a loop over a conditional expression"
        case ast.IfExp(body=ast.IfExp()) | ast.IfExp(orelse=ast.IfExp()) | ast.IfExp(test=ast.IfExp()):
            return "nested conditional expressions"
        case ast.Expr(value=ast.BoolOp() | ast.IfExp()):
            return "a condition as a statement"
        case ast.Subscript(slice=index) if _is_boolean(index):
            return "a boolean as an index"
        case ast.BinOp(left, ast.Add() | ast.Sub() | ast.Mult(), right) if _is_boolean(left) or _is_boolean(right):
            return "arithmetic on a boolean"
        case ast.AugAssign(_, ast.Add() | ast.Sub() | ast.Mult(), value) if _is_boolean(value):
            return "arithmetic on a boolean"
        case ast.If(test) | ast.While(test) if sum(isinstance(each, ast.NamedExpr) for each in ast.walk(test)) > 1:
            return "several assignments in one condition"
    return ""


def _is_boolean(node: ast.expr) -> bool:
    """Return whether the syntax alone shows that an expression is a boolean."""
    match node:
        case ast.Compare() | ast.UnaryOp(op=ast.Not()) | ast.Call(func=ast.Name("bool" | "isinstance")):
            return True
        case ast.BoolOp(values=values):
            return all(map(_is_boolean, values))
    return False


def test_no_module_has_a_vague_name() -> None:
    assert [name for name in modules() if name.rpartition(".")[2] in VAGUE_NAMES] == []


def test_no_file_has_a_path_in_a_home_directory() -> None:
    assert [(file, path) for file in text_files() for path in HOME_PATH.findall(file.read_text())] == []


def test_no_file_has_an_unfinished_marker() -> None:
    assert [file for file in text_files() if UNFINISHED_MARKERS.search(file.read_text())] == [Path(__file__)]
