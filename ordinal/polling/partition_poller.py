"""Polls the ends of a venue's partitions: from every sequencer, or from one indexer."""

from ordinal.exchange.hosting.engine import select_engine
from ordinal.exchange.hosting.process_config import ProcessConfig
from ordinal.exchange.hosting.status_client import StatusClient
from ordinal.exchange.streams.address import JETSTREAM
from ordinal.exchange.telemetry.status import IndexerStatus, PartitionStatus, SequencerStatus
from ordinal.polling.cluster import NO_INDEXER, NO_LEADER, list_indexers
from ordinal.polling.status_poller import StatusPoller, poll_statuses, select_statuses


class PartitionPoller:
    """Polls on demand. `reasons` says, for each sequencer, why its last poll failed, and is "" after a success."""

    def __init__(self, client: StatusClient, config: ProcessConfig) -> None:
        self._client = client
        self._config = config
        self.reasons = dict.fromkeys((home.sequencer for home in config.partitions), "not polled yet")
        self.is_running = False
        """Whether any process responded to the last poll."""

    async def poll(self) -> list[PartitionStatus] | None:
        """Return the status of every partition, or None if that of any is unknown."""
        is_clustered = select_engine(self._config).is_clustered
        return await (self._poll_indexers() if is_clustered else self._poll_sequencers())

    async def _poll_sequencers(self) -> list[PartitionStatus] | None:
        poller = StatusPoller(self._client, self._config.sequencers)
        await poller.poll_once()
        statuses = select_statuses(poller.latest, SequencerStatus)
        self.reasons = {name: polled.reason for name, polled in poller.latest.items()}
        self.is_running = bool(statuses)
        if len(statuses) < len(poller.latest):
            return None
        return [entry for status in statuses.values() for entry in status.partitions]

    async def _poll_indexers(self) -> list[PartitionStatus] | None:
        """Ask one indexer after another, until one reaches every leader."""
        reason, self.is_running = NO_INDEXER, False
        for name in list_indexers(self._config):
            for status in (await poll_statuses(self._client, (name,), IndexerStatus)).values():
                reason, self.is_running = NO_LEADER, True
                if status.ready and status.sequencers[JETSTREAM].connected:
                    self.reasons = {JETSTREAM: ""}
                    return status.partitions
        self.reasons = {JETSTREAM: reason}
        return None
