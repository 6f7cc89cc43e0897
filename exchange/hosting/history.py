"""Opens a venue's stored records for tools, with the venue's stream engine."""

from pathlib import Path

from ordinal.exchange.hosting.local_storage import find_log_directories
from ordinal.exchange.hosting.process_config import ProcessConfig
from ordinal.exchange.streams.api import History
from ordinal.exchange.streams.local.history import LocalHistory


def open_history(config: ProcessConfig) -> History:
    """Open the history of a running or stopped venue. Raises LogNotFoundError, another LogError, or OSError."""
    if config.jetstream is None:
        return open_local_history(Path(config.data_dir))
    from ordinal.exchange.streams.jetstream.history import JetStreamHistory

    readable = {row.partition for row in config.access if row.reads}
    return JetStreamHistory(config.jetstream, config.name, (it.name for it in config.partitions if it.name in readable))


def open_local_history(data_dir: Path) -> History:
    """Open the history in the data directory of a venue on the local engine. Raises like `open_history`."""
    return LocalHistory(find_log_directories(data_dir))
