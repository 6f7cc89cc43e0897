"""Validates the `[tokens]` of a credentials file, for the loader and for the operator service."""

import re

from exchange.records.tables import InvalidKeysError, list_keys, read_table
from exchange.records.trading.entities import Token
from ordinal.config.errors import ConfigErrors
from ordinal.config.tables import CREDENTIALS_TABLES, TokenTable
from ordinal.http.tokens import Tokens

_TOKEN_KEYS = ("sha256", "role", "accounts", "participant", "shared_references")
_SHA256 = re.compile(r"[0-9a-f]{64}")


def read_tokens(tables: object, errors: ConfigErrors) -> Tokens:
    """Parse `[tokens]`, and add its problems to `errors`. An invalid hash is not quoted, since it may be the token."""
    if not isinstance(tables, dict):
        errors.add("tokens", f"not allowed; allowed: {CREDENTIALS_TABLES['tokens']}")
        return {}
    tokens: dict[str, Token] = {}
    for name, keys in tables.items():
        key = f"tokens.{name}"
        if not isinstance(keys, dict) or "name" in keys:
            errors.add(key, f"not allowed; allowed: a table [{key}] with {', '.join(_TOKEN_KEYS)}")
            continue
        try:
            table = read_table(TokenTable, keys | {"name": name})
        except InvalidKeysError as error:
            errors.extend(it._replace(key=f"{key}.{it.key}") for it in error.problems)
            continue
        if not _SHA256.fullmatch(table.sha256):
            errors.add(f"{key}.sha256", f"not a hash; allowed: {list_keys(TokenTable)['sha256'].allowed}")
        elif table.sha256 in tokens:
            errors.add(f"{key}.sha256", f"the same as that of {tokens[table.sha256].name}; generate another token")
        else:
            tokens[table.sha256] = Token(**{field: getattr(table, field) for field in Token.__struct_fields__})
    return tokens
