"""Operator actions on a venue of real processes: `ordinal admin` commands, and the edits for `ordinal apply`.

Tests add instruments and sessions, and give operator commands, through this module.
"""

import os
import re
from hashlib import sha256
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any

from exchange.runtime.operating_system import name_unix_user
from tests.kit.configs import replace_once
from tests.kit.running_venue import RunningVenue

USER = name_unix_user(os.geteuid())
"""The author of the commands that tests give."""
DEMO_TOKEN = f'[tokens.demo]\nsha256 = "{sha256(b"demo").hexdigest()}"\nrole = "viewer"\n'
"""The credentials table that opens the private views on loopback. The demo has it only in its clearing section."""


def run_admin(venue: RunningVenue, *arguments: str, **options: Any) -> CompletedProcess[str]:
    """Run an admin command. `options` are those of `ordinal`."""
    return venue.run("admin", *arguments, **options)


def admin(venue: RunningVenue, *arguments: str, stdin: str | None = None) -> tuple[int, str]:
    """Run an admin command. Return its exit code and output, with positions replaced by N."""
    done = run_admin(venue, *arguments, stdin=stdin)
    return done.returncode, re.sub(r"position \d+", "position N", done.stdout + done.stderr)


def apply(venue: RunningVenue, *arguments: str) -> tuple[int, str]:
    """Run `ordinal apply`, and return the same as `admin`."""
    done = venue.run("apply", *arguments)
    return done.returncode, re.sub(r"position \d+", "position N", done.stdout + done.stderr)


def administer(venue: RunningVenue, *arguments: str, **options: Any) -> str:
    """Run an admin command that must succeed, and return its stdout."""
    done = run_admin(venue, *arguments, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def edit_config(config: Path, *replacements: tuple[str, str], append: str = "") -> None:
    """Apply each (old, new) replacement to a config file once."""
    config.write_text(replace_once(config.read_text(), *replacements) + append)


def add_credentials(directory: Path, text: str) -> None:
    """Append to the credentials that `write_demo` wrote. Their last table is `[passwords]`."""
    with (directory / "demo.credentials.toml").open("a") as credentials:
        credentials.write(text)
