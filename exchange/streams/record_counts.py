"""Counts of published records, for the status of a sequencer or an indexer.

A status is built several times a second, on an event loop that may carry orders, so it must stay small. Streams that
exist once per member or session are therefore not listed singly. They are counted together as a group, such as
`orders/*`.
"""

from exchange.records.partitions import SESSION, PartitionKind


class StreamCounts:
    """A count of one partition's records, by stream or group of streams, and by replica tag."""

    def __init__(self, partition: str) -> None:
        self._partition = partition
        self._groups: dict[str, dict[str, int]] = {}

    def select(self, stream: str) -> dict[str, int]:
        """Return the mutable counts, by replica tag, of a stream or its group. The caller adds to them."""
        return self._groups.setdefault(self._name_group(stream), {})

    def add(self, stream: str, tag: str, records: int) -> None:
        """Count records of a stream."""
        counts = self.select(stream)
        counts[tag] = counts.get(tag, 0) + records

    def status(self) -> dict[str, dict[str, int]]:
        """Return a copy of the counts, without the groups that have none."""
        return {group: dict(counts) for group, counts in self._groups.items() if counts}

    def _name_group(self, stream: str) -> str:
        if self._partition == SESSION:
            return "*"
        prefix = stream.partition("/")[0]
        is_of_a_member = prefix == "orders" or PartitionKind.of(prefix) is PartitionKind.SYMBOL
        return f"{prefix}/*" if is_of_a_member else stream
