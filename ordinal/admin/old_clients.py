"""Keeps the Python clients before release 1.2 working on a venue that uses what 1.2 adds to entities.

Their AdminClient rejects a whole response for one key or value that it does not know. It therefore gets each entity
with such keys at their defaults. It sends that entity back when it replaces the settings, so the venue then keeps
those keys as they were.

Later clients name their release in User-Agent. The old ones do not, so they are recognized by the headers that they
send. A script that uses aiohttp in the same way also counts as old, which is harmless if it was written for 1.1.
"""

import re
from collections.abc import Mapping
from typing import TypeVar

from msgspec.structs import replace

from ordinal.admin.plan import list_release_1_2_keys
from ordinal.api.admin_messages import Keys
from ordinal.exchange.records.tables import Table, list_keys

_Table = TypeVar("_Table", bound=Table)
_AIOHTTP = re.compile(r"Python/\S+ aiohttp/\S+")
_KEYS_WITH_NEW_VALUES = ("price_protection", "dialect")
"""An old client knows these keys, and sends back the default that it was shown."""


def is_old_client(headers: Mapping[str, str]) -> bool:
    """Return whether a request has the default User-Agent of aiohttp and, even if it has no body, a Content-Type."""
    return "Content-Type" in headers and _AIOHTTP.fullmatch(headers.get("User-Agent", "")) is not None


def hide_new_keys(entity: _Table) -> _Table:
    """Return an instrument or a session as an old client can read it."""
    keys = list_keys(type(entity))
    return replace(entity, **{name: keys[name].default for name in list_release_1_2_keys(entity)})


def select_kept_keys(old: Table, table: Keys) -> Keys:
    """Return the hidden keys of `old`, with their values, that an old client's replacement does not change."""
    keys = list_keys(type(old))
    return {
        name: getattr(old, name)
        for name in list_release_1_2_keys(old)
        if name not in table or (name in _KEYS_WITH_NEW_VALUES and table[name] == keys[name].default)
    }
