"""The product never asks pathlib whether a file exists. It would take an I/O error for absence."""

import ast

from tests.tidy.sources import ROOT, modules, tree, within

HIDING_ERRORS = {"exists", "is_dir", "is_file", "glob", "rglob"}
WITHOUT_THE_CORE = ("ordinal.testing", "ordinal.web.client_loader")
"""These are in the client's wheel, and touch no venue's log."""


def find_hidden_errors(module: ast.AST) -> list[int]:
    attributes = (node for node in ast.walk(module) if isinstance(node, ast.Attribute) and node.attr in HIDING_ERRORS)
    return sorted(node.lineno for node in attributes if ast.unparse(node.value) != "os.path")


def test_files_are_found_with_the_functions_that_raise() -> None:
    paths = [path for name, path in modules().items() if not within(name, *WITHOUT_THE_CORE)]
    found = [f"{path.relative_to(ROOT)}:{line}" for path in paths for line in find_hidden_errors(tree(path))]
    assert found == [], "use path_exists, find_paths or their relatives from exchange/runtime/files.py"


def test_hidden_errors_are_detected() -> None:
    source = "log.exists()\nos.path.exists(log)\nfilter(Path.is_dir, logs)\nlog.glob('*')"
    assert find_hidden_errors(ast.parse(source)) == [1, 3, 4]
