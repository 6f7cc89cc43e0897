"""Names the Unix user of a command, together with the user who claims to have run it with sudo."""

import os
import re

from exchange.records.authors import Author
from exchange.runtime.operating_system import name_unix_user

SUDO_HEADER = "Ordinal-Sudo-User"
"""Carries sudo's user. Only a Unix socket reads it."""
_NOT_IN_NAME = re.compile(r"[^A-Za-z0-9_.@$\\-]")
_NAME_CHARACTERS = 64


def read_sudo_user() -> str:
    """Return the user who has run this process with sudo, or an empty string."""
    return _clean(os.environ.get("SUDO_USER", ""))


def add_sudo_user(user: str, sudo_user: str) -> str:
    """Return a Unix user's `who`, such as `user:root (sudo ana)`. `sudo_user` is empty without sudo."""
    if sudo_user in ("", Author.decode(user).name):
        return user
    return f"{user} (sudo {_clean(sudo_user)})"


def name_own_user() -> str:
    """Return the author of a command that this process records itself, as a Unix socket would name it."""
    return add_sudo_user(name_unix_user(os.geteuid()), read_sudo_user())


def _clean(name: str) -> str:
    """Return a claimed name as one short word, which is safe in a header, a record and a terminal."""
    return _NOT_IN_NAME.sub("?", name[:_NAME_CHARACTERS])
