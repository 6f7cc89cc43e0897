"""The site's Python reference describes every public name of the clients."""

import inspect
import re
from collections.abc import Iterator
from importlib import import_module
from types import UnionType

import pytest

from docs.generators.python_pages import python_pages

PAGES = {page.name: page.text for page in python_pages()}


def list_public_names(package: str) -> Iterator[tuple[str, object]]:
    """Yield a package's exports, and the methods and properties of those that the clients define."""
    module = import_module(package)
    for name in module.__all__:
        yield name, (exported := getattr(module, name))
        for base in getattr(exported, "__mro__", ()):
            if base.__module__.startswith(("ordinal.client.", "ordinal.testing.")):
                for attribute, member in vars(base).items():
                    if not attribute.startswith("_") and (inspect.isroutine(member) or isinstance(member, property)):
                        yield f"{name}.{attribute}", member


@pytest.mark.parametrize(
    ("package", "pages"),
    [("ordinal", ["member"]), ("ordinal.client", ["operator", "ledger"]), ("ordinal.testing", ["testing"])],
)
def test_every_public_name_has_a_section_and_a_docstring(package: str, pages: list[str]) -> None:
    headings = {heading for page in pages for heading in re.findall(r"^#+ (.+)", PAGES[page], re.MULTILINE)}
    names = dict(list_public_names(package))
    assert sorted(names.keys() - headings) == []
    docstrings = {name: it.__doc__ or "" for name, it in names.items() if not isinstance(it, UnionType)}
    assert [name for name, text in docstrings.items() if not re.match(r"(?!See )[A-Z`].* .*\.", text)] == []


def test_a_method_has_its_signature_its_docstring_and_links_to_its_types() -> None:
    assert PAGES["member"].split("### Client.cancel\n\n")[1].split("\n\n###")[0].split("\n\n") == [
        "```python\ndef cancel(order_id: str) -> Order\n```",
        "Cancel an order. If it has been filled, raise RejectError with the code ORDER_ENDED.",
        "Types: [Order](#order)",
    ]
    assert "async def cancel(order_id: str) -> Order" in PAGES["member"]


def test_a_result_that_is_not_exported_has_its_fields() -> None:
    assert "| `orders` | list&#91;[OpenOrder](#openorder)] |" in PAGES["operator"].split("### OpenOrders\n")[1]
