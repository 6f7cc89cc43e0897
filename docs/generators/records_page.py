"""Generate docs/reference/records.md from the record schemas."""

import inspect
import json
from enum import Enum

import msgspec
from msgspec import inspect as types

from exchange.records.codec import Options, Payload
from exchange.records.registry import SCHEMAS
from exchange.records.tables import Table
from exchange.records.trading.order_entry import MassScope, OrderType, TimeInForce

_INTRODUCTION = """\
# Records

This page lists the schema of every record in the log. [Log formats](formats.md) describes the files that hold them, and
their [encoding and units](formats.md#records). The page is generated from
[`exchange/records/`](../../exchange/records/registry.py) by `make docs`.

A record is a MessagePack array. Index 0 is its kind, and the tables give the index of every other field. `[A, B]` is an
array of fixed length, `[A, …]` one of any length, and `{A: B}` a map.
"""
_SCALARS: dict[type[types.Type], str] = {
    types.AnyType: "any",
    types.BoolType: "bool",
    types.BytesType: "bin",
    types.DateType: "str (YYYY-MM-DD)",
    types.IntType: "int",
    types.NoneType: "nil",
    types.StrType: "str",
}
_PLAIN_ENUMS = (MassScope, OrderType, TimeInForce)
"""Stored in fields of type int, so that a reject can echo an unsupported value."""
_ROOTS = (Payload, Options, Table, msgspec.Struct)


class _Page:
    """Formats schemas, and collects the structures, enumerations and base classes that they refer to."""

    def __init__(self) -> None:
        self.structures: list[type[msgspec.Struct]] = []
        self.enums: set[type[Enum]] = set(_PLAIN_ENUMS)
        self.bases: set[type] = set()

    def format_struct(self, schema: type[msgspec.Struct]) -> str:
        info = types.type_info(schema)
        assert isinstance(info, types.StructType)
        self.bases.update(_list_bases(schema))
        text = _describe(schema)
        if not info.array_like:
            rows = [(f"`{it.encode_name}`", self._format_type(it.type), _format_default(it)) for it in info.fields]
            return text + _table(("Key", "Type", "Default"), rows)
        rows = [] if info.tag is None else [("0", "`kind`", str(info.tag))]
        rows += [
            (str(index), f"`{field.name}`", self._format_type(field.type))
            for index, field in enumerate(info.fields, len(rows))
        ]
        return text + _table(("Index", "Field", "Type"), rows)

    def _format_type(self, info: types.Type) -> str:
        match info:
            case types.Metadata():
                return self._format_type(info.type)
            case types.UnionType():
                return " or ".join(map(self._format_type, info.types))
            case types.TupleType():
                return f"[{', '.join(map(self._format_type, info.item_types))}]"
            case types.CollectionType():
                return f"[{self._format_type(info.item_type)}, …]"
            case types.DictType():
                return f"{{{self._format_type(info.key_type)}: {self._format_type(info.value_type)}}}"
            case types.LiteralType():
                return " or ".join(f"`{json.dumps(value)}`" for value in info.values)
            case types.NamedTupleType():
                return f"[{', '.join(f'`{it.name}` {self._format_type(it.type)}' for it in info.fields)}]"
            case types.EnumType():
                self.enums.add(info.cls)
                return _link(info.cls)
            case types.StructType():
                if info.cls not in (*SCHEMAS.values(), *self.structures):
                    self.structures.append(info.cls)
                return _link(info.cls)
        return _SCALARS[type(info)]


def records_page() -> str:
    """Return the text of the page."""
    page = _Page()
    kinds = sorted(SCHEMAS.items())
    index = [(str(kind.value), f"`{kind.name.lower()}`", _link(schema)) for kind, schema in kinds]
    records = [page.format_struct(schema) for _, schema in kinds]
    structures = [page.format_struct(schema) for schema in page.structures]  # the list grows meanwhile
    bases = page.bases - {*SCHEMAS.values(), *page.structures}
    parts = [
        *(_INTRODUCTION, _table(("Kind", "Name in `ordinal tail`", "Schema"), index), "## Kinds\n", *records),
        *("## Nested structures\n", *sorted(structures)),
        *("## Shared fields\n", *sorted(_describe(base).removesuffix("\n") for base in bases)),
        *("## Enumerations\n", *sorted(map(_format_enum, page.enums))),
    ]
    return "\n".join(parts)


def _list_bases(schema: type) -> list[type]:
    """Return the structures whose fields a schema inherits, the nearest first."""
    return [base for base in schema.__mro__[1:] if issubclass(base, msgspec.Struct) and base not in _ROOTS]


def _describe(schema: type) -> str:
    text = f"### {schema.__name__}\n\n{inspect.cleandoc(schema.__doc__ or '')}\n\n"
    if bases := _list_bases(schema):
        text += f"Extends {_link(bases[0])}.\n\n"
    return text


def _link(schema: type) -> str:
    return f"[{schema.__name__}](#{schema.__name__.lower()})"


def _format_default(field: types.Field) -> str:
    if field.required:
        return "required"
    default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
    return "nil" if default is None else f"`{msgspec.json.encode(default).decode()}`"


def _format_enum(enum: type[Enum]) -> str:
    return _describe(enum) + _table(("Value", "Name"), [(str(it.value), f"`{it.name}`") for it in enum])


def _table(headings: tuple[str, ...], rows: list[tuple[str, str, str]] | list[tuple[str, str]]) -> str:
    return "".join(f"| {' | '.join(cells)} |\n" for cells in (headings, ("---",) * len(headings), *rows))


if __name__ == "__main__":
    print(records_page(), end="")
