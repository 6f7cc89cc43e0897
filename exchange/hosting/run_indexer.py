"""The indexer service of a JetStream venue's node."""

from pathlib import Path

from exchange.hosting.creation import has_permit, remove_permit, warn_of_missing_id
from exchange.hosting.process_config import NATS_CONFIG, ProcessConfig, build_retention, name_indexer
from exchange.hosting.service import Service, exit_code_for
from exchange.runtime.reasons import reason_of
from exchange.streams.api import HistoryRemovedError, LogError, StreamClientError
from exchange.streams.jetstream.indexer import Indexer
from exchange.streams.jetstream.log_admin import JetStreamDisabledError
from exchange.streams.limits import StreamLimits
from exchange.telemetry.log import logger

log = logger()


async def run_indexer(config: ProcessConfig, service: Service) -> int:
    """Create, check and index the logs until shutdown. Return the exit code."""
    assert config.jetstream is not None
    data_dir = Path(config.data_dir)

    def on_logs_ready(derived_id: str) -> None:
        remove_permit(data_dir)
        warn_of_missing_id(config, derived_id)

    indexer = Indexer(
        address=config.jetstream,
        process=config.name,
        limits=config.limits.select(StreamLimits),
        retention=build_retention(config),
        accepts_clock=config.accepts_clock,
        may_be_new=not config.needs_permit or has_permit(data_dir, config.venue_id),
        on_logs_ready=on_logs_ready,
    )
    indexer.start([home.name for home in config.partitions], [node.indexer for node in config.nodes.values()])
    if config.node is not None and config.nats_store is not None:
        indexer.watch_store(config.node, Path(config.nats_store), data_dir / NATS_CONFIG, name_indexer)
    service.report(indexer.status)
    try:
        await service.wait([indexer.failed])
    except LogError as error:
        log.error("log cannot be used", reason=reason_of(error))
        # Two errors are temporary, so exit with 1 to be restarted. If JetStream was disabled, it may be enabled again.
        # If retention has removed records that the indexer had yet to read, the restarted indexer resumes from the last
        # index entry.
        return 1 if isinstance(error, HistoryRemovedError | JetStreamDisabledError) else exit_code_for(error)
    except StreamClientError as error:
        log.error("NATS cannot be used", reason=reason_of(error))
        # Exit with 1 to be restarted. The NATS servers may accept this process later, for example once they have
        # reloaded their configs.
        return 1
    finally:
        await indexer.close()
    return 0
