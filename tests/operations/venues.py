"""Builds test configs by modifying the demo config.

Most tests do not concern the ledger, and use the demo without its clearing processes, which starts faster.
"""

import os
from functools import cache
from pathlib import Path

from operations.config.loader import load_venue
from operations.config.venue import Venue

CONFIGS = Path(__file__).parents[2] / "config"
CLEARING_DEMO = CONFIGS / "demo.toml"
"""The demo as shipped."""
LEDGER = CONFIGS / "ledger.toml"
NO_FEED_HEARTBEATS = ("feed_heartbeat_s = 1", "feed_heartbeat_s = 0")
"""A replacement for tests that assert every message that ACME-DC receives."""
_CREDENTIALS = "demo.credentials.toml"


def write_demo(directory: Path, *replacements: tuple[str, str], append: str = "", clearing: bool = False) -> Path:
    """Write the demo config and its credentials to `directory`, applying each (old, new) replacement once."""
    text, credentials = CLEARING_DEMO.read_text(), (CONFIGS / _CREDENTIALS).read_text()
    if not clearing:
        text, credentials = text[: text.index("\n# --- Clearing")], credentials.partition("[tokens.")[0]
    for old, new in replacements:
        assert old in text, f"the demo config no longer says {old!r}"
        text = text.replace(old, new, 1)
    directory.mkdir(parents=True, exist_ok=True)
    _write_atomically(directory / _CREDENTIALS, credentials)
    return _write_atomically(directory / "venue.toml", text + append)


def _write_atomically(file: Path, text: str) -> Path:
    """Replace a file in one step, because parallel test workers share DEMO."""
    temporary = file.with_suffix(f".{os.getpid()}")
    temporary.write_text(text)
    return temporary.replace(file)


DEMO = write_demo(CONFIGS.parent / "build" / "demo")
"""The demo without clearing. The path is fixed, because it appears in test ids, on which all workers must agree."""


@cache
def demo_venue(clearing: bool = False) -> Venue:
    """Load the demo config."""
    return load_venue(CLEARING_DEMO if clearing else DEMO)
