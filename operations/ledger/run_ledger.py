"""The ledger process: `python -m operations.ledger.run_ledger CONFIG.json`."""

import asyncio
import time
from contextlib import AsyncExitStack, suppress

from msgspec.structs import replace

from exchange.clearing.service.limits import LedgerServiceLimits
from exchange.clearing.service.service import LedgerService
from exchange.hosting.limits import SupervisionLimits
from exchange.hosting.process import Stop, run_process, sequencer_status, serve, stream_clients
from exchange.hosting.process_config import ProcessConfig
from exchange.records.partitions import CLEARING, COMMAND, STATE
from exchange.telemetry.status import LedgerStatus


async def run_ledger(config: ProcessConfig, stop: Stop) -> int:
    """Run the ledger service until stopped. Return the exit code."""
    clients = stream_clients(config)
    connections = dict.fromkeys(clients[partition] for partition in (CLEARING, COMMAND, STATE))
    # uvloop's clock counts milliseconds, which is too coarse to pace reads.
    service = LedgerService(clients, config.name, config.limits.select(LedgerServiceLimits), time.monotonic)
    home = next(partition.sequencer for partition in config.partitions if partition.name == CLEARING)

    def status() -> LedgerStatus:
        return replace(service.status(), sequencers={home: sequencer_status(config, clients)[home]})

    async def reload(updated: ProcessConfig) -> None:
        """Accept a new config. The service learns of new partitions and instruments from transactions."""

    async with AsyncExitStack() as stack:
        for client in connections:
            client.start()
            stack.push_async_callback(client.close)
        stack.callback((await serve(config, status, stop, reload)).close)
        stack.callback(service.close)
        starting = asyncio.ensure_future(service.start())
        stack.callback(starting.cancel)
        await stop.wait([client.failed for client in connections], starting)
        grace_s = config.limits.select(SupervisionLimits).stop_grace_ms / 1000
        with suppress(TimeoutError):
            await asyncio.wait_for(service.drain(), grace_s / 4)
    return 0


if __name__ == "__main__":
    run_process(run_ledger)
