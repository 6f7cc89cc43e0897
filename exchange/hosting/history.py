"""Opens a venue's stored records for tools, with the venue's stream engine."""

from pathlib import Path

from exchange.hosting.local_storage import find_log_directories
from exchange.streams.api import History
from exchange.streams.local.history import LocalHistory


def open_history(data_dir: Path) -> History:
    """Open the history of a running or stopped venue. Raises LogNotFoundError, another LogError, or OSError."""
    return LocalHistory(find_log_directories(data_dir))
