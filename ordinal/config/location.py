"""Where a command finds the venue's config and data directory if it is given none."""

import os
import re
from contextlib import suppress
from pathlib import Path

CONFIG_VARIABLE = "ORDINAL_CONFIG"
DEFAULT_CONFIG = Path("venue.toml")


def find_config() -> Path:
    """Return the path in ORDINAL_CONFIG, or else venue.toml in the working directory. The file need not exist."""
    return Path(os.environ.get(CONFIG_VARIABLE) or DEFAULT_CONFIG)


def read_venue_key(config: Path, key: str) -> str:
    """Return the text of a key of `[venue]`, or "" if the config has none or cannot be read.

    A kill switch must find its venue even while a mistake elsewhere in the file makes it invalid (decision 122).
    """
    try:
        text = config.read_text(errors="replace")
    except OSError:
        return ""
    if not re.search(rf"^[^#\n]*\b{key}\b", text, re.MULTILINE):
        return ""
    import tomllib  # a venue's own processes seldom get here, and start faster without it

    # Try to parse just the key's line first. The whole file may be slow to parse, or not be valid TOML.
    single_lines = [f"[venue]\n{line}" for line in text.splitlines() if line.lstrip().startswith(key)]
    for document in (*single_lines, text):
        with suppress(tomllib.TOMLDecodeError):
            settings = tomllib.loads(document).get("venue")
            if isinstance(settings, dict) and isinstance(value := settings.get(key), str):
                return value
    return ""
