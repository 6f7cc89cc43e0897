"""Tells the monitor that the last start on its node could not apply some edits of the config."""

from contextlib import suppress
from pathlib import Path

import msgspec

from exchange.reference.venue_state import VenueState
from exchange.runtime.files import write_private_file
from exchange.runtime.remedies import format_command
from ordinal.config.process_plan import run_dir


class UnappliedEdits(msgspec.Struct, frozen=True):
    """The number of problems that a start has found, and `VenueState.config_applies` at that time."""

    count: int
    config_applies: int

    def explain(self, state: VenueState) -> str:
        """Return the reason of the health check, or "" if another node has run an apply since.

        Health is public, so the reason names no member.
        """
        if state.config_applies > self.config_applies:
            return ""
        remedy = f"{format_command('apply')} applies them, or says what to correct"
        return f"the last start could not apply all edits of the config (problems: {self.count}); {remedy}"


def _locate(data_dir: Path) -> Path:
    return run_dir(data_dir) / "unapplied-edits"


def save_unapplied(data_dir: Path, edits: UnappliedEdits) -> None:
    """Degrade health until the next apply. Raises OSError."""
    write_private_file(_locate(data_dir), msgspec.json.encode(edits).decode())


def forget_unapplied(data_dir: Path) -> None:
    """Undo `save_unapplied`, if it was called. Raises OSError."""
    _locate(data_dir).unlink(missing_ok=True)


def load_unapplied(data_dir: Path) -> UnappliedEdits | None:
    """Return what `save_unapplied` has stored, if anything."""
    with suppress(OSError, ValueError):
        return msgspec.json.decode(_locate(data_dir).read_bytes(), type=UnappliedEdits)
    return None
