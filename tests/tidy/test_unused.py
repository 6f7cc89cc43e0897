"""The product has no function, class or constant that only tests use. A helper for tests belongs in `tests/kit`."""

import ast
import re
from collections import Counter
from collections.abc import Iterator

from tests.tidy.sources import modules, tree, within

CALLED_FROM_OUTSIDE = (
    "ordinal.client",
    "ordinal.testing",
    "ordinal.pytest_plugin",
    "gateway.fix.dictionary.quickfix_xml",
    "exchange.ledger.functions.host",  # by WebAssembly
)
CALLBACKS = {
    "aiohttp": {"handle_error"},
    "asyncio": {"get_buffer", "buffer_updated", "writelines"},
    "logging": {"formatMessage"},
    "pickle": {"reducer_override"},
    "prompt_toolkit": {"get_completions"},
    "sqlalchemy": {"load_dialect_impl"},
}
PLAIN_DECORATORS = {"property", "cached_property", "cache", "staticmethod", "classmethod"}
"""Any other decorator may register its function, as those of the commands do."""


def list_definitions(module: ast.Module) -> Iterator[str]:
    """Yield the names of the module's constants, classes, functions and methods."""
    for node in module.body:
        if isinstance(node, ast.Assign | ast.AnnAssign):
            targets = node.targets if isinstance(node, ast.Assign) else [node.target]
            yield from (target.id for target in targets if isinstance(target, ast.Name))
        if isinstance(node, ast.ClassDef):
            yield node.name
        for member in node.body if isinstance(node, ast.ClassDef) else [node]:
            is_function = isinstance(member, ast.FunctionDef | ast.AsyncFunctionDef)
            if is_function and PLAIN_DECORATORS.issuperset(map(ast.unparse, member.decorator_list)):
                yield member.name


def test_the_product_uses_every_name_that_it_defines() -> None:
    mentions = Counter(word for path in modules().values() for word in re.findall(r"\w+", path.read_text()))
    callbacks = set().union(*CALLBACKS.values())
    unused = [
        f"{module}.{name}"
        for module, path in modules().items()
        if not within(module, *CALLED_FROM_OUTSIDE)
        for name in list_definitions(tree(path))
        if mentions[name] == 1 and name not in callbacks and not name.startswith("__")
    ]
    assert unused == []
