"""Generate the site's reference of the Python clients from their signatures and docstrings.

A page has the names that a package exports, and every class that those take or return. The objects are inspected at run
time. mkdocstrings reads the source instead, where most methods of Client are only assignments.
"""

import dataclasses
import inspect
import re
from collections.abc import Callable, Iterator
from importlib import import_module
from textwrap import dedent
from types import EllipsisType, NoneType, SimpleNamespace, UnionType
from typing import Annotated, Any, Literal, NamedTuple, Union, get_args, get_origin, get_type_hints, is_typeddict

import msgspec

from docs.generators.github_anchors import make_anchor
from docs.generators.site_pages import SitePage, escape, format_table, join_blocks
from ordinal.api.ledger.operations import Operation
from ordinal.client.member import Client

_LINE_LENGTH = 88
_LONGEST_DEFAULT = 60
_LATE_IMPORTS = {"Client": Client, "pandas": SimpleNamespace(DataFrame=type("DataFrame", (), {}))}
"""What annotations name in quotes. The site is built without pandas."""
_OPERATIONS = " | ".join(it.__name__ for it in get_args(Operation))
"""The one alias that is too long to spell out."""
_CONSTRUCTED = ("Client", "AsyncClient", "TemporaryVenue")
"""The classes without fields whose constructors users call."""
_CLIENT_PACKAGES = ("ordinal.client.", "ordinal.testing.")
"""Any other class is shared with the server. Users may rely on its fields, but its methods are the server's."""


class _Subject(NamedTuple):
    """What a page is about. It begins with the names in `first`, and `has` selects from the package's exports."""

    name: str
    title: str
    package: str
    first: tuple[str, ...]
    introduction: str
    has: Callable[[object], bool] = lambda _: True


def _is_of_ledger(exported: object) -> bool:
    return isinstance(exported, UnionType) or ".ledger" in exported.__module__


_SUBJECTS = (
    _Subject(
        "member",
        "Member client",
        "ordinal",
        ("Client", "AsyncClient", "to_frame", "ApiError", "RejectError"),
        "Trades, and reads market data. [Trade from Python](../../bots/python.md) is the guide.",
    ),
    _Subject(
        "operator",
        "Operator client",
        "ordinal.client",
        ("connect_admin", "AdminClient", "ApiError"),
        "Runs a venue. [The operator API](../../venue/operator-api.md#use-python) is the guide, and the "
        "[config reference](../config.md) explains the fields of instruments, participants and sessions.",
        lambda it: not _is_of_ledger(it),
    ),
    _Subject(
        "ledger",
        "Ledger client",
        "ordinal.client",
        ("connect", "LedgerClient", "ApiError"),
        "Moves money, and reads accounts. [Moving money](../../venue/ledger.md#connect-your-own-software) is the "
        "guide.",
        _is_of_ledger,
    ),
    _Subject(
        "testing",
        "Test venue",
        "ordinal.testing",
        ("TemporaryVenue",),
        "The sandbox of the pytest fixture `ordinal_venue`. "
        "[Run the sandbox in your tests](../../testing/test-exchange.md) is the guide.",
    ),
)


class _Field(NamedTuple):
    name: str
    annotation: object
    default: str


def python_pages() -> list[SitePage]:
    """Return a page for each client."""
    return [_Reference(subject).render() for subject in _SUBJECTS]


class _Reference:
    """Formats the exports of one page, and the classes that they refer to."""

    def __init__(self, subject: _Subject) -> None:
        self._subject = subject
        package = import_module(subject.package)
        exports = {name: getattr(package, name) for name in (*subject.first, *package.__all__)}
        self._exports = {name: it for name, it in exports.items() if name in subject.first or subject.has(it)}
        self._objects = list(self._exports.items())

    def render(self) -> SitePage:
        subject = self._subject
        sections = {}
        for name, it in self._objects:  # the list grows meanwhile
            assert name not in sections, f"two classes on the page {subject.name} are named {name}"
            sections[name] = list(self._describe(name, it))
        example = f"```python\nfrom {subject.package} import {', '.join(subject.first)}\n```"
        blocks = [f"# {subject.title}", subject.introduction, example]
        for name in subject.first:
            blocks += [f"## {name}", *sections.pop(name)]
        groups = (
            ("Types", f"Import these from `{subject.package}` too.", sections.keys() & self._exports),
            (
                "Other types",
                "The methods above take or return these. You need not import them.",
                sections.keys() - self._exports,
            ),
        )
        for heading, note, names in groups:
            blocks += [f"## {heading}", note] if names else []
            for name in sorted(names):
                blocks += [f"### {name}", *sections[name]]
        return SitePage(subject.name, subject.title, join_blocks(blocks))

    def _describe(self, name: str, it: Any) -> Iterator[str]:
        if isinstance(it, UnionType):
            yield f"Any of {', '.join(map(self._link, get_args(it)))}."
        elif isinstance(it, type):
            yield from self._describe_class(it)
        else:
            yield from self._describe_function(name, it)

    def _describe_class(self, cls: type) -> Iterator[str]:
        if cls.__name__ in _CONSTRUCTED:
            yield self._format_signature(cls.__name__, vars(cls)["__init__"], [])
        yield _format_docstring(cls)
        if issubclass(cls, Exception) and cls.__bases__ != (Exception,):
            yield f"Extends {self._link(cls.__bases__[0])}."
        if fields := _list_fields(cls):
            rows = [(f"`{it.name}`", self._format_cell(it.annotation), it.default) for it in fields]
            yield format_table(("Field", "Type", "Default"), rows)
        if not cls.__module__.startswith(_CLIENT_PACKAGES):
            return
        for name, member in vars(cls).items():
            if not name.startswith("_") and (inspect.isfunction(member) or isinstance(member, classmethod | property)):
                yield f"{'###' if cls.__name__ in self._subject.first else '####'} {cls.__name__}.{name}"
                yield from self._describe_function(name, member)

    def _describe_function(self, name: str, member: Any) -> Iterator[str]:
        classes: list[type] = []
        if isinstance(member, property):
            yield f"```python\n{name}: {_format_type(_read_hints(member.fget)['return'], classes)}\n```"
        else:
            yield self._format_signature(name, member, classes)
        yield _format_docstring(member)
        if classes:
            yield f"Types: {', '.join(map(self._link, dict.fromkeys(classes)))}"

    def _format_signature(self, name: str, member: Any, classes: list[type]) -> str:
        """Return a code block, and add the classes that it names to `classes`."""
        function = getattr(member, "__func__", member)
        hints = _read_hints(function)
        parameters: list[str] = []
        for it in inspect.signature(function).parameters.values():
            if it.kind is it.KEYWORD_ONLY and not any(each.startswith("*") for each in parameters):
                parameters.append("*")
            if it.name not in ("self", "cls"):
                stars = {"VAR_POSITIONAL": "*", "VAR_KEYWORD": "**"}.get(it.kind.name, "")
                default = "" if it.default is it.empty else f" = {_format_value(it.default)}"
                parameters.append(f"{stars}{it.name}: {_format_type(hints[it.name], classes)}{default}")
        if function.__name__ == "__init__":
            start, end = f"{name}(", ")"
        elif inspect.isasyncgenfunction(getattr(function, "__wrapped__", None)):  # from asynccontextmanager
            start, end = f"async with {name}(", f") as {_format_type(get_args(hints['return'])[0], classes)}"
        else:
            start = f"{'async ' * inspect.iscoroutinefunction(function)}def {name}("
            end = f") -> {_format_type(hints['return'], classes)}"
        text = start + ", ".join(parameters) + end
        if len(text) > _LINE_LENGTH:
            text = start + "".join(f"\n    {it}," for it in parameters) + f"\n{end}"
        decorator = "@classmethod\n" if isinstance(member, classmethod) else ""
        return f"```python\n{decorator}{text}\n```"

    def _format_cell(self, annotation: object) -> str:
        classes: list[type] = []
        text = escape(_format_type(annotation, classes)).replace(" | ", " or ")
        links = {cls.__name__: self._link(cls) for cls in classes}
        return re.sub(r'"[^"]*"|\w+', lambda it: f"`{it[0]}`" if it[0][0] == '"' else links.get(it[0], it[0]), text)

    def _link(self, cls: type) -> str:
        if cls is Client and cls.__name__ not in self._exports:
            return "[Client](member.md#client)"
        if (cls.__name__, cls) not in self._objects:
            self._objects.append((cls.__name__, cls))
        return f"[{cls.__name__}](#{make_anchor(cls.__name__)})"


def _read_hints(it: object) -> dict[str, Any]:
    return get_type_hints(it, localns=_LATE_IMPORTS)


def _list_fields(cls: type) -> list[_Field]:
    if issubclass(cls, msgspec.Struct):
        return [_Field(it.name, it.type, _format_default(it)) for it in msgspec.structs.fields(cls)]
    if is_typeddict(cls):
        return [_Field(name, hint, "") for name, hint in _read_hints(cls).items()]
    if dataclasses.is_dataclass(cls) or issubclass(cls, tuple):
        hints, parameters = _read_hints(cls), inspect.signature(cls).parameters.values()
        return [
            _Field(it.name, hints[it.name], "" if it.default is it.empty else f"`{_format_value(it.default)}`")
            for it in parameters
        ]
    return []


def _format_default(field: msgspec.structs.FieldInfo) -> str:
    if field.required:
        return ""
    return f"`{_format_value(field.default_factory() if field.default is msgspec.NODEFAULT else field.default)}`"


def _format_value(value: object) -> str:
    text = repr(value).replace("'", '"')
    return "..." if value is ... or len(text) > _LONGEST_DEFAULT else text


def _format_type(annotation: Any, classes: list[type]) -> str:
    """Return an annotation without module names or aliases, and add Ordinal's classes in it to `classes`."""
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin is Annotated:
        return _format_type(arguments[0], classes)
    if origin is Literal:
        return " | ".join(map(_format_value, arguments))
    if origin in (Union, UnionType):  # `...` only marks an omitted argument
        text = " | ".join(dict.fromkeys(_format_type(it, classes) for it in arguments if it is not EllipsisType))
        return text.replace(_OPERATIONS, "Operation")
    if origin is not None:
        return f"{_format_type(origin, classes)}[{', '.join(_format_type(it, classes) for it in arguments)}]"
    if hasattr(annotation, "__supertype__"):  # a NewType
        return _format_type(annotation.__supertype__, classes)
    if annotation in (NoneType, None, ...):
        return "..." if annotation is ... else "None"
    if isinstance(annotation, type) and annotation.__module__.startswith(("exchange.", "gateway.", "ordinal.")):
        classes.append(annotation)
    return str(annotation.__name__).lstrip("_")


def _format_docstring(it: object) -> str:
    """Return a docstring as Markdown. An indented paragraph is an example."""
    paragraphs = re.sub(r" \(docs/\S+\.md\)", "", inspect.cleandoc(it.__doc__ or "")).split("\n\n")
    return "\n\n".join(
        f"```python\n{dedent(text)}\n```" if text.startswith("    ") else escape(text) for text in paragraphs
    )
