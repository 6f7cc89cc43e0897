"""The limits of streams: name, default, consequence (architecture, rule 15)."""

from dataclasses import dataclass

MEMBER_STREAMS = 95_000
"""The part of `streams_per_partition` that participants and sessions may need. The rest is for the venue's own."""


@dataclass(frozen=True, slots=True)
class StreamLimits:
    """Each name gives its unit. A violation is logged with the peer's name."""

    frame_bytes: int = 16 * 1024 * 1024
    """Maximum frame size on an internal socket. A peer that exceeds it is rejected with a reason and disconnected."""
    record_bytes: int = 256 * 1024
    """Maximum payload size of a record. A larger record is rejected and the peer disconnected."""
    block_bytes: int = 1024 * 1024
    """A block is sealed when its runs reach this size, so one event loop iteration may write several."""
    streams_per_partition: int = 100_000
    """Maximum number of streams in a partition. Opening another is rejected."""
    stream_name_bytes: int = 128
    """Maximum stream name length, as readers receive all names in one frame. Opening a longer name is rejected."""
    unsettled_tail_bytes: int = 64 * 1024 * 1024
    """Bytes appended but not yet durable, over all partitions. At the limit, the sequencer pauses publishers."""
    segment_bytes: int = 64 * 1024 * 1024
    """A log segment is sealed when it reaches this size."""
    segment_blocks: int = 100_000
    """A log segment is sealed when it holds this many blocks, so that scanning one at start stays short."""
    recent_bytes: int = 8 * 1024 * 1024
    """Size of each partition's in-memory cache of recent blocks. Older blocks are read from the log."""
    reader_buffer_bytes: int = 1024 * 1024
    """Send buffer size per reader. At the limit nothing more is queued, and the reader catches up from the log."""
    inline_sync_bytes: int = 64 * 1024
    """Groups up to this size are synced on the event loop, not a thread, while the disk is fast. 1 disables this."""
    level_interval_ms: int = 20
    """Interval between progress updates, which also sync any remaining blocks and serve standby replicas."""
    delivery_interval_ms: int = 50
    """Interval between batches for readers off the order path. A higher value saves CPU time but delays clearing."""
    owner_grace_ms: int = 2_000
    """Time for a gateway to reconnect after a sequencer restart. After that, other gateways may take its sessions."""
    optional_committer_wait_s: int = 3
    """How long start-up waits for committers that `settle_level` does not require, to compare their logs."""
    committer_wait_s: int = 30
    """How long start-up waits for required committers. On timeout the sequencer exits and names them."""
    log_free_bytes: int = 512 * 1024 * 1024
    """Free disk below which health turns degraded, before a full disk stops the appender."""
    history_s: int = 604_800
    """Minimum age of a sealed segment before the `history` policy of `[durability]` applies to it."""
    scrub_bytes_per_s: int = 256 * 1024
    """Rate at which a sequencer, committer or indexer verifies stored history. Health reports the damage it finds."""
