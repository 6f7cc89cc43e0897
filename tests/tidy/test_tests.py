"""Tests share code through helper modules, most of which are in `tests/kit`."""

import ast
from pathlib import Path

from tests.tidy.sources import ROOT, imports, list_files, modules, tree, within


def list_imports() -> list[tuple[Path, str]]:
    files = list_files("tests/*.py") + list_files("bench/*.py")
    return [(path.relative_to(ROOT), module) for path in files for module in sorted(imports(path))]


def test_nothing_imports_a_test_file() -> None:
    assert [(path, name) for path, name in list_imports() if within(name, "tests") and ".test_" in name] == []


def test_only_tests_of_the_benchmarks_import_them() -> None:
    importers = {path for path, module in list_imports() if within(module, "bench") and path.is_relative_to("tests")}
    assert [path for path in importers if not path.name.endswith("_benchmark.py")] == []


def is_record(node: ast.AST) -> bool:
    """Return whether a statement defines a struct, named tuple or dataclass: a class with fields and no `__init__`."""
    if not isinstance(node, ast.ClassDef):
        return False
    methods = [each.name for each in node.body if isinstance(each, ast.FunctionDef)]
    return "__init__" not in methods and any(isinstance(each, ast.AnnAssign) for each in node.body)


def test_no_record_is_built_from_a_long_row_of_unnamed_values() -> None:
    """Five positional arguments with a literal among them need keywords, or a builder of `tests/kit/records.py`."""
    records = {node.name for path in modules().values() for node in tree(path).body if is_record(node)}
    unexplained = [
        f"{path.relative_to(ROOT)}:{call.lineno}"
        for path in list_files("tests/*.py")
        for call in ast.walk(tree(path))
        if isinstance(call, ast.Call)
        and len(call.args) >= 5
        and any(isinstance(argument, ast.Constant) for argument in call.args)
        and ast.unparse(call.func).rpartition(".")[2] in records
    ]
    assert unexplained == []
