"""Derives the retention policy from the config of a sequencer or an indexer."""

from exchange.hosting.process_config import ProcessConfig
from exchange.records.partitions import COMMAND
from exchange.records.platform import venue_time
from exchange.records.platform.checkpoints import STREAMS
from exchange.records.trading import operator_commands, reference_data
from exchange.streams.limits import StreamLimits
from exchange.streams.retention import Retention


def build_retention(config: ProcessConfig) -> Retention:
    """Build the retention policy. Write access to checkpoint streams identifies the running decoder replicas."""
    named = (stream for access in config.access if access.partition == COMMAND for stream in access.writes)
    return Retention(
        config.history,
        config.limits.select(StreamLimits).history_s,
        tuple(stream for stream in named if stream.startswith(STREAMS)),
        (operator_commands.STREAM, reference_data.STREAM, venue_time.STREAM),
    )
