"""Where a command finds the venue's config if it is given none."""

import os
from pathlib import Path

CONFIG_VARIABLE = "ORDINAL_CONFIG"
DEFAULT_CONFIG = Path("venue.toml")


def find_config() -> Path:
    """Return the path in ORDINAL_CONFIG, or else venue.toml in the working directory. The file need not exist."""
    return Path(os.environ.get(CONFIG_VARIABLE) or DEFAULT_CONFIG)
