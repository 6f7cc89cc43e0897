"""Derives the retention policy from the config of a sequencer or an indexer."""

from ordinal.exchange.hosting.process_config import ProcessConfig
from ordinal.exchange.records.partitions import COMMAND
from ordinal.exchange.records.platform import venue_time
from ordinal.exchange.records.platform.checkpoints import STREAMS
from ordinal.exchange.records.trading import operator_commands, reference_data
from ordinal.exchange.streams.limits import StreamLimits
from ordinal.exchange.streams.retention import Retention


def build_retention(config: ProcessConfig) -> Retention:
    """Build the retention policy. Write access to checkpoint streams identifies the running decoder replicas."""
    named = (stream for access in config.access if access.partition == COMMAND for stream in access.writes)
    return Retention(
        config.history,
        config.limits.select(StreamLimits).history_s,
        tuple(stream for stream in named if stream.startswith(STREAMS)),
        (operator_commands.STREAM, reference_data.STREAM, venue_time.STREAM),
    )
