"""The limits of the message log (architecture, rule 15)."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class MessageLogLimits:
    """Limits on the disk space and memory that one gateway uses for its message logs."""

    message_log_bytes: int = 268_435_456
    """Maximum size of the log of an order-entry or drop-copy session. The oldest files are deleted."""

    message_log_logon_bytes: int = 4_194_304
    """Maximum size of each log of unauthenticated connections. The oldest files are deleted."""

    message_log_queue_bytes: int = 33_554_432
    """Maximum data that waits for the disk. Further data is dropped, counted and logged."""

    message_log_free_bytes: int = 268_435_456
    """Free disk space that is left for the sequenced log. Below it, data is dropped, counted and logged."""
