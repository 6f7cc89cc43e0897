"""Tables of keys and values that people write, in a config file or a request, and their validation by `read_table`.

Each kind of table is a struct with one field per key. The `description` in a field's annotation says which values are
allowed. It appears in error messages and in OpenAPI documents.
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from itertools import islice
from typing import Annotated, Any, Literal, NamedTuple, get_args, get_origin

import msgspec
from msgspec import Meta

ACCEPTS_INTEGER = Meta(extra={"accepts_integer": True})
"""Marks a field of decimal text that may also be written as an integer."""

ACCEPTS_DATE_TIME = Meta(extra={"accepts_date_time": True})
"""Marks a field of RFC 3339 text that may also be written without quotes, as a TOML date-time."""

LISTED_PROBLEMS = 100
"""The maximum number of problems that one error lists.

Without this limit, a small request could cause a very large reply.
"""

_LONGEST_VALUE = 60


class Problem(NamedTuple):
    """An invalid key, with a message that says what is wrong and what is allowed.

    `is_conflict` means that the value is valid in itself, but the venue's current state does not allow it.
    """

    key: str
    message: str
    is_conflict: bool = False


class InvalidKeysError(ValueError):
    """One or more keys are invalid. The message lists up to LISTED_PROBLEMS of the `problems`."""

    def __init__(self, problems: Iterable[Problem]) -> None:
        self.problems = tuple(problems)
        lines = [f"{problem.key}: {problem.message}" for problem in self.problems[:LISTED_PROBLEMS]]
        if len(self.problems) > LISTED_PROBLEMS:
            lines.append("and further problems; correct these first")
        super().__init__("\n".join(lines))


class Table(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The base of all tables. A table is encoded as a map that omits the keys with default values.

    The constructor raises InvalidKeysError if `find_problems` finds any. So an invalid table cannot be decoded from a
    record either.
    """

    def __post_init__(self) -> None:
        if problems := list(self.find_problems()):
            raise InvalidKeysError(problems)

    def find_problems(self) -> Iterator[Problem]:
        """Yield the violations of rules that the annotations cannot express."""
        return iter(())


class Key(NamedTuple):
    """A field of a table. If the field holds another table, `nested` is that table's class."""

    annotation: Any
    default: object
    allowed: str
    accepts_integer: bool
    accepts_date_time: bool
    has_text: bool
    is_list: bool
    is_map: bool
    nested: type[Table] | None


@cache
def list_keys(model: type[Table]) -> Mapping[str, Key]:
    """Return a table's keys by name, in declared order. A required key has the default `msgspec.NODEFAULT`."""
    keys = {}
    for field in msgspec.structs.fields(model):
        parts = list(flatten_annotation(field.type))
        nested = next((part for part in parts if isinstance(part, type) and issubclass(part, Table)), None)
        allowed = next(filter(None, map(_describe, parts)))
        accepts_integer = any(part is ACCEPTS_INTEGER for part in parts)
        accepts_date_time = any(part is ACCEPTS_DATE_TIME for part in parts)
        has_text = any(part is str or get_origin(part) is Literal for part in parts)
        is_list = any(get_origin(part) is tuple for part in parts)
        is_map = any(get_origin(part) is dict for part in parts)
        default = {} if is_map else field.default
        keys[field.name] = Key(
            field.type, default, allowed, accepts_integer, accepts_date_time, has_text, is_list, is_map, nested
        )
    return keys


def flatten_annotation(annotation: Any) -> Iterator[Any]:
    """Yield an annotation and its parts, the outermost first."""
    yield annotation
    if get_origin(annotation) is Annotated:
        yield from reversed(annotation.__metadata__)
        yield from flatten_annotation(annotation.__origin__)
    elif get_origin(annotation) is not Literal:
        for argument in get_args(annotation):
            yield from flatten_annotation(argument)


def _describe(part: Any) -> str | None:
    if get_origin(part) is Literal:
        *others, last = map(format_value, get_args(part))
        return f"{', '.join(others)} or {last}"
    if part is bool:
        return "true or false"
    return part.description if isinstance(part, Meta) else None


def read_table[TableT: Table](model: type[TableT], values: Mapping[str, object]) -> TableT:
    """Build a table from untrusted values. Raises InvalidKeysError with the keys that are unknown, missing or invalid.

    The table's `find_problems` runs only if each key is valid on its own.
    """
    return model(**_read_keys(model, values))


def _read_keys(model: type[Table], values: Mapping[str, object], is_partial: bool = False) -> dict[str, Any]:
    """Convert `values` to the types of the table's keys, and leave out those that equal their default.

    Raises InvalidKeysError if a key is invalid, unknown, or required and missing. With `is_partial`, a required key may
    be missing.
    """
    keys = list_keys(model)
    problems: list[Problem] = []
    read = {}
    for name, key in keys.items():
        if name not in values:
            if key.default is msgspec.NODEFAULT and not is_partial:
                problems.append(Problem(name, f"missing; allowed: {key.allowed}"))
            continue
        given = msgspec.to_builtins(values[name]) if key.accepts_date_time else values[name]
        try:
            value = _read_value(key, given)
        except InvalidKeysError as error:
            problems += (Problem(f"{name}.{problem.key}", problem.message) for problem in error.problems)
        except msgspec.ValidationError, UnicodeError:
            problems.append(not_allowed(name, _find_culprit(key, given), key.allowed))
        else:
            # Leave out a value that equals the default, so that the table gets the default object itself. msgspec omits
            # a default from the encoding only if it is that same object, and not an equal copy.
            if value != key.default:
                read[name] = value
    unknown = islice((name for name in values if name not in keys), LISTED_PROBLEMS + 1)
    problems += (Problem(name, f"no such key; allowed: {', '.join(keys)}") for name in unknown)
    if problems:
        raise InvalidKeysError(problems)
    return read


def merge_patch(model: type[Table], values: Mapping[str, Any], patch: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values of a table after a JSON merge patch (RFC 7396), for `read_table`.

    A null removes a key or an entry of a map. An unknown key is kept even if its value is null, so that `read_table`
    rejects a misspelled key.
    """
    keys, merged = list_keys(model), dict(values)
    for name, value in patch.items():
        key = keys.get(name)
        if key is not None and value is None:
            merged.pop(name, None)
        elif key is not None and key.nested is not None and isinstance(value, dict):
            merged[name] = merge_patch(key.nested, merged.get(name, {}), value)
        elif key is not None and key.is_map and isinstance(value, dict):
            merged[name] = {entry: each for entry, each in (merged.get(name, {}) | value).items() if each is not None}
        else:
            merged[name] = value
    return merged


def read_row(model: type[Table], cells: Mapping[str, str]) -> dict[str, Any]:
    """Convert the cells of a CSV row, by column name, to a merge patch. Raises InvalidKeysError for an invalid cell.

    - An empty cell is a null.
    - The items of a list are separated by spaces.
    - Each key of a nested table or map has its own column, such as `identifiers.isin` or `credit_lines.USD`.
    """
    keys = list_keys(model)
    values: dict[str, object] = {}
    nested: dict[str, dict[str, str | None]] = {}
    for column, cell in cells.items():
        (name, _, inner), text = column.partition("."), cell.strip()
        if inner and name in keys and (keys[name].nested is not None or keys[name].is_map):
            nested.setdefault(name, {})[inner] = text or None
        elif column in keys:
            values[column] = _parse_cell(keys[column], text) if text else None
        elif text:
            values[column] = text
    patch = values | {name: entries for name, entries in nested.items() if values.get(name) is None}
    _read_keys(model, merge_patch(model, {}, patch), is_partial=True)
    return patch


def _parse_cell(key: Key, text: str) -> object:
    value = text.split() if key.is_list else text
    try:
        return msgspec.convert(value, key.annotation, strict=False)
    except msgspec.ValidationError, UnicodeError:
        return value  # return the invalid value unconverted, so that `read_table` reports it


def _read_value(key: Key, value: object) -> object:
    if key.nested is not None and isinstance(value, dict):
        return read_table(key.nested, value)
    if key.accepts_integer and isinstance(value, dict):
        value = {name: str(each) if type(each) is int else each for name, each in value.items()}
    converted = msgspec.convert(str(value) if key.accepts_integer and type(value) is int else value, key.annotation)
    if isinstance(converted, str):
        converted.encode()  # raises for lone surrogates, which a command line can contain but a record cannot
    return converted


def _find_culprit(key: Key, value: object) -> object:
    """Return the part of an invalid value to show in the error message.

    For a list or a map, that is its first invalid item, if it has one. In all other cases, it is the whole value.
    """
    if isinstance(value, list) and key.is_list:
        return next((item for item in value if not _is_valid(key, [item])), value)
    if isinstance(value, dict) and key.is_map:
        return next(({name: each} for name, each in value.items() if not _is_valid(key, {name: each})), value)
    return value


def _is_valid(key: Key, value: object) -> bool:
    try:
        _read_value(key, value)
    except msgspec.ValidationError, UnicodeError:
        return False
    return True


def not_allowed(key: str, value: object, allowed: str) -> Problem:
    """Return the Problem for a value that is not allowed. `allowed` describes the valid values."""
    return Problem(key, f"{format_value(value)} is not allowed; allowed: {allowed}")


def format_value(value: object) -> str:
    """Format an untrusted value for an error message."""
    text = repr(value).replace("'", '"') if isinstance(value, str) else repr(value)
    return text if len(text) <= _LONGEST_VALUE else text[: _LONGEST_VALUE - 3] + "..."
