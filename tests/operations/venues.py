"""Builds test configs by modifying the demo config."""

from functools import cache
from pathlib import Path

from operations.config.loader import load_venue
from operations.config.venue import Venue

DEMO = Path(__file__).parents[2] / "config" / "demo.toml"
NO_FEED_HEARTBEATS = ("feed_heartbeat_s = 1", "feed_heartbeat_s = 0")
"""A replacement for tests that assert every message that ACME-DC receives."""


def write_demo(directory: Path, *replacements: tuple[str, str], append: str = "") -> Path:
    """Write the demo config and its credentials to `directory`, applying each (old, new) replacement once."""
    text = DEMO.read_text()
    for old, new in replacements:
        assert old in text, f"the demo config no longer says {old!r}"
        text = text.replace(old, new, 1)
    file = directory / "venue.toml"
    file.write_text(text + append)
    (directory / "demo.credentials.toml").write_text(DEMO.with_name("demo.credentials.toml").read_text())
    return file


@cache
def demo_venue() -> Venue:
    """Load the unmodified demo config."""
    return load_venue(DEMO)
