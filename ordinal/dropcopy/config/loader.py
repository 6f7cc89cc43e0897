"""Loads a drop-copy config and merges it with its venue profile."""

import re
import tomllib
from collections.abc import Mapping
from decimal import Decimal
from pathlib import Path
from typing import Any, get_args
from urllib.parse import quote

from pydantic import BaseModel, ValidationError

from ordinal.dropcopy.config.model import DropCopyConfig
from ordinal.dropcopy.errors import InvalidInputError, reason_of

_PROFILES = Path(__file__).with_name("profiles")
_SQLITE = "sqlite:///"
_RELATIVE_SQLITE = re.compile(f"{_SQLITE}(?!:memory:)[^/?]")


def load_config(file: Path, overrides: Mapping[str, Any] | None = None) -> DropCopyConfig:
    """Load a config. `overrides` has the shape of the file; its values take precedence unless they are None.

    Paths in the file are relative to it, and a database in `overrides` is relative to the working directory.
    Raises InvalidInputError with one line per problem, naming the file, the key and what is allowed.
    """
    tables, target = _read(file), file.resolve()
    tables["database"] = _locate_database(tables.get("database"), target)
    tables = _merge({"profile": {"name": "generic"}}, tables, overrides or {})
    if not isinstance(tables["profile"], dict):
        raise InvalidInputError(f'{file}: profile: not a table; allowed: [profile] with name = "..."')
    name, names = tables["profile"]["name"], sorted(path.stem for path in _PROFILES.glob("*.toml"))
    if name not in names:
        raise InvalidInputError(f"{file}: profile.name: {name!r} is not allowed; allowed: {', '.join(names)}")
    tables["profile"] = _merge(_read(_PROFILES / "generic.toml"), _read(_PROFILES / f"{name}.toml"), tables["profile"])
    try:
        return DropCopyConfig.model_validate(tables, context=target.parent)
    except ValidationError as error:
        raise InvalidInputError("\n".join(f"{file}: {_describe(problem)}" for problem in error.errors())) from None


def _locate_database(url: object, file: Path) -> object:
    """Return the default database, or the configured one with a relative SQLite path made absolute."""
    if url is None:  # the same rule as for a venue's data directory
        root = file.parent.parent if file.parent.name == "config" else file.parent
        return _SQLITE + quote(bytes(root / "data" / file.stem / "dropcopy.db"))
    if isinstance(url, str) and _RELATIVE_SQLITE.match(url):
        return f"{_SQLITE}{quote(bytes(file.parent))}/{url.removeprefix(_SQLITE)}"
    return url


def _read(file: Path) -> dict[str, Any]:
    try:
        return tomllib.loads(file.read_text(), parse_float=Decimal)
    except OSError as error:
        raise InvalidInputError(f"{file}: {error.strerror}; allowed: a readable file") from error
    except ValueError as error:
        raise InvalidInputError(f"{file}: not TOML: {reason_of(error)}") from error


def _merge(*layers: Mapping[str, Any]) -> dict[str, Any]:
    merged: dict[str, Any] = {}
    for layer in layers:
        for key, value in layer.items():
            if isinstance(value, dict):
                below = merged.get(key)
                merged[key] = _merge(below if isinstance(below, dict) else {}, value)
            elif value is not None:
                merged[key] = value
    return merged


def _describe(problem: Mapping[str, Any]) -> str:
    location = problem["loc"]
    key = "".join(f"[{part + 1}]" if isinstance(part, int) else f".{part}" for part in location).lstrip(".")
    if problem["type"] == "extra_forbidden":
        return f"{key}: no such key; allowed: {', '.join(_table_at(location[:-1]).model_fields)}"
    if problem["type"] == "missing":
        return f"{key}: missing; it is required"
    message: str = problem["msg"].removeprefix("Value error, ").replace("Input should be", "expected")
    # A table may contain the password.
    if isinstance(problem["input"], dict | list) or key == "source.password":
        return f"{key}: {message}" if key else message
    return f'{key}: "{problem["input"]}" is not allowed; {message}'


def _table_at(location: tuple[str | int, ...]) -> type[BaseModel]:
    table: Any = DropCopyConfig
    for part in location:
        if isinstance(part, str):
            annotation = table.model_fields[part].annotation
            table = (*get_args(annotation), annotation)[0]  # unwraps `T | None` and `tuple[T, ...]`
    return table  # type: ignore[no-any-return]
