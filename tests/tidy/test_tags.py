"""FIX tags are used by name, outside the tables that define them."""

import ast
import re

import pytest

from gateway.fix.dictionary.tags import Tag
from gateway.messages.dictionary.field_table import FIELDS
from tests.tidy.sources import imports, modules, tree, within

TABLES = ("gateway.fix.dictionary", "gateway.messages.dictionary")


def find_key(node: ast.AST) -> ast.expr | None:
    """Return what an expression looks up: the `key` of `fields[key]`, `fields.get(key)` or `key in fields`."""
    match node:
        case ast.Subscript(slice=ast.Constant(value=str() | bytes()) as key):
            return key
        case ast.Call(func=ast.Attribute(attr="get"), args=[key, *_]):
            return key
        case ast.Compare(left=key, ops=[ast.In() | ast.NotIn()], comparators=[ast.Name() | ast.Attribute()]):
            return key
    return None


def find_bare_tags(code: ast.AST) -> list[str]:
    """Return the lookups of a literal number, and the byte strings of numbers, which are rarely anything but tags."""
    found = []
    for node in ast.walk(code):
        key = find_key(node)
        is_lookup = isinstance(key, ast.Constant) and re.fullmatch(r"b?'?[1-9]\d*'?", repr(key.value))
        is_tag_list = isinstance(node, ast.Constant) and re.fullmatch(r"b'[1-9][\d ]+'", repr(node.value))
        if is_lookup or is_tag_list:
            found.append(ast.unparse(node))
    return found


def test_tags_are_named() -> None:
    violations = [
        f"{name}: {code}"
        for name, path in modules().items()
        if not within(name, *TABLES) and any(within(imported, "gateway.fix") for imported in imports(path))
        for code in find_bare_tags(tree(path))
    ]
    assert violations == []


@pytest.mark.parametrize("code", ['fields[b"1"]', 'fields.get("60")', "387 in tags", 'ids = b"11 41".split()'])
def test_bare_tag_is_found(code: str) -> None:
    assert find_bare_tags(ast.parse(code)) != []


def test_names_agree_with_the_field_table() -> None:
    names = {tag: name.replace("_", "") for name, tag in vars(Tag).items() if name.isupper()}
    assert [name for tag, name in names.items() if tag in FIELDS and name != FIELDS[tag].name.upper()] == []
