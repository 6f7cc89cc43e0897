"""The resource limits of streams, with their defaults and consequences (architecture, rule 15)."""

from dataclasses import dataclass

MEMBER_STREAMS = 95_000
"""The maximum number of streams that participants and sessions may use in one partition.

The rest of `streams_per_partition` is reserved for the venue's own streams.
"""


@dataclass(frozen=True, slots=True)
class StreamLimits:
    """The configurable limits of streams. If a peer violates one, that is logged with the peer's name.

    The name of a size, a time or a rate ends with its unit.
    """

    frame_bytes: int = 16 * 1024 * 1024
    """Maximum frame size on an internal socket. A peer that exceeds it is rejected with a reason and disconnected."""
    record_bytes: int = 256 * 1024
    """Maximum payload size of a record. A larger record is rejected and the peer disconnected."""
    block_bytes: int = 1024 * 1024
    """The size at which a block is closed early, without waiting for the end of the event loop iteration."""
    streams_per_partition: int = 100_000
    """Maximum number of streams in a partition. Opening another is rejected."""
    stream_name_bytes: int = 128
    """Maximum length of a stream's name.

    The limit is needed because the reply to a subscription lists all its streams by name, in a single frame.
    """
    unsettled_tail_bytes: int = 64 * 1024 * 1024
    """Maximum bytes appended but not yet durable, over all partitions. Above it, the sequencer pauses publishers."""
    segment_bytes: int = 64 * 1024 * 1024
    """A log segment is sealed when it reaches this size."""
    segment_blocks: int = 100_000
    """The number of blocks at which a log segment is sealed. It bounds the scan of a segment at start-up."""
    recent_bytes: int = 8 * 1024 * 1024
    """Size of each partition's in-memory cache of recent blocks. Older blocks are read from the log."""
    reader_buffer_bytes: int = 1024 * 1024
    """Send buffer size per reader. At the limit nothing more is queued, and the reader catches up from the log."""
    inline_sync_bytes: int = 64 * 1024
    """The largest group commit that is synced on the event loop instead of a thread, while the disk is fast.

    A value of 1 moves all syncs to the thread.
    """
    level_interval_ms: int = 20
    """Interval between the sequencer's progress updates to its clients.

    With each update, the sequencer also syncs any pending blocks, and sends standby replicas their input.
    """
    delivery_interval_ms: int = 50
    """Interval between batches for readers that no order waits for. A longer one saves CPU time but delays clearing."""
    owner_grace_ms: int = 2_000
    """Time for a gateway to reconnect after a sequencer restart. After that, other gateways may take its sessions.

    On JetStream, it is how long a gateway or an operator's command must be silent before another may take its streams.
    """
    optional_committer_wait_s: int = 3
    """How long a starting sequencer waits to compare logs with committers that `settle_level` does not require."""
    committer_wait_s: int = 30
    """How long start-up waits for required committers. On timeout the sequencer exits and names them."""
    log_free_bytes: int = 512 * 1024 * 1024
    """Free disk space below which health is degraded, as a warning before a full disk stops all appends."""
    history_s: int = 604_800
    """Minimum age at which retention archives or removes a sealed segment, or on JetStream a message.

    The config's `history` key chooses whether old records are kept, archived or removed.
    """
    scrub_bytes_per_s: int = 256 * 1024
    """Rate at which a sequencer, committer or indexer verifies stored history. Health reports the damage it finds."""
