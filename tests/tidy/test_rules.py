"""Only `RuleHistory` knows which release changed a rule. Other code asks for a change by its name."""

import ast
import re
from collections.abc import Iterator

from exchange.records.trading.rules import RuleChange, RuleHistory
from tests.tidy.sources import ROOT, imports, modules, tree, within

TABLE = "exchange.records.trading.rules"
MAY_NAME_A_RELEASE = (TABLE, "exchange.hosting.releases")
"""The second says beside which release this one can run."""
CHANGES = {name: row for name, row in vars(RuleHistory).items() if isinstance(row, RuleChange)}


def find_named_releases(node: ast.AST) -> Iterator[int]:
    """Yield the lines that name a member of Rules, or compare the rules with a number. `Since` may name one."""
    match node:
        case ast.Call(func=ast.Name(id="Since")):
            return
        case ast.Attribute(attr=name) | ast.Name(id=name) if re.search(r"RELEASE_\d", name):
            yield node.lineno
        case ast.Compare() if re.search(r"rules(_number)? [<>=!]+ (\d|FIRST_RULES)", ast.unparse(node)):
            yield node.lineno
    for child in ast.iter_child_nodes(node):
        yield from find_named_releases(child)


def test_only_the_table_names_a_release() -> None:
    paths = [path for name, path in modules().items() if not within(name, *MAY_NAME_A_RELEASE)]
    paths = [path for path in paths if re.search("rules|RELEASE_", path.read_text())]
    assert [f"{path.relative_to(ROOT)}:{line}" for path in paths for line in find_named_releases(tree(path))] == []


def test_named_releases_are_detected() -> None:
    source = "a = m.rules >= Rules.RELEASE_1_5\nb = m.rules_number < 3\nc = Since(Rules.RELEASE_1_1)\nd = m.rules.has_x"
    assert list(find_named_releases(ast.parse(source))) == [1, 2]


def test_history_is_in_the_order_of_the_releases() -> None:
    releases = [row.since for row in CHANGES.values()]
    assert releases == sorted(releases)


def test_the_product_asks_for_every_change() -> None:
    source = "".join(path.read_text() for name, path in modules().items() if name != TABLE)
    assert CHANGES.keys() - set(re.findall(r"\.(\w+)", source)) == set()


def test_the_reference_matcher_does_not_read_the_table() -> None:
    """It would otherwise repeat a wrong row, instead of finding it."""
    paths = sorted(ROOT.glob("tests/exchange/matching/oracle*.py"))
    assert paths
    assert [path.name for path in paths if any(within(name, TABLE) for name in imports(path))] == []
