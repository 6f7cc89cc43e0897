"""Where a command finds the venue's config and data directory if it is given none."""

import os
import tomllib
from contextlib import suppress
from pathlib import Path

from ordinal.config_paths import Placement, place_data_dir, place_relative

CONFIG_VARIABLE = "ORDINAL_CONFIG"
REQUIRE_CREATE_VARIABLE = "ORDINAL_REQUIRE_CREATE"
"""If it is set, as by the systemd unit, even a config without an ID needs `ordinal create` to start empty."""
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
    single_lines = (f"[venue]\n{line}" for line in text.splitlines() if line.lstrip().startswith("data_dir"))
    for document in (text, *single_lines) if "data_dir" in text else ():
        with suppress(tomllib.TOMLDecodeError):
            match tomllib.loads(document):
                case {"venue": {"data_dir": str(named)}}:
                    return named
    return ""


def select_data_placement(config: Path) -> Placement:
    """Return the placement of the data directory that a config names, or else of the default one."""
    named = read_data_dir_key(config)
    return place_relative(named) if named else place_data_dir
