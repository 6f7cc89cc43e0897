"""Where a command finds the venue's config and data directory if it is given none."""

import os
from contextlib import suppress
from pathlib import Path

CONFIG_VARIABLE = "ORDINAL_CONFIG"
REQUIRE_CREATE_VARIABLE = "ORDINAL_REQUIRE_CREATE"
"""If it is 1, as in the systemd unit, even a config without an ID needs `ordinal create` to start empty."""
DEFAULT_CONFIG = Path("venue.toml")


def find_config() -> Path:
    """Return the path in ORDINAL_CONFIG, or else venue.toml in the working directory. The file need not exist."""
    return Path(os.environ.get(CONFIG_VARIABLE) or DEFAULT_CONFIG)


def read_data_dir_key(config: Path) -> str:
    """Return the value of `venue.data_dir`, or "" if the config has none or cannot be read.

    A kill switch must find its venue even while a mistake elsewhere in the file makes it invalid (decision 122).
    """
    try:
        text = config.read_text(errors="replace")
    except OSError:
        return ""
    if "data_dir" not in text:
        return ""
    import tomllib  # a venue's own processes seldom get here, and start faster without it

    single_lines = (f"[venue]\n{line}" for line in text.splitlines() if line.lstrip().startswith("data_dir"))
    for document in (text, *single_lines):
        with suppress(tomllib.TOMLDecodeError):
            match tomllib.loads(document):
                case {"venue": {"data_dir": str(named)}}:
                    return named
    return ""
