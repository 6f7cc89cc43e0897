"""The ledger process: `python -m ordinal.gateway.ledger_api.run_ledger CONFIG.json`."""

import asyncio
import time
from contextlib import AsyncExitStack, suppress
from pathlib import Path

from msgspec.structs import replace

from ordinal.exchange.hosting.limits import SupervisionLimits
from ordinal.exchange.hosting.process import Stop, run_process, sequencer_status, serve, stream_clients
from ordinal.exchange.hosting.process_config import ProcessConfig
from ordinal.exchange.hosting.relay import open_relay
from ordinal.exchange.ledger.service.limits import LedgerApiLimits, LedgerServiceLimits
from ordinal.exchange.ledger.service.service import LedgerService
from ordinal.exchange.records.partitions import CLEARING, COMMAND, STATE
from ordinal.exchange.telemetry.log import logger
from ordinal.exchange.telemetry.status import LedgerStatus
from ordinal.gateway.ledger_api.server import ApiServer

log = logger()


async def run_ledger(config: ProcessConfig, stop: Stop) -> int:
    """Run the ledger service until stopped. Return the exit code: 1 if the port cannot be bound."""
    assert config.ledger is not None
    clients = stream_clients(config)
    connections = dict.fromkeys(clients[partition] for partition in (CLEARING, COMMAND, STATE))
    # uvloop's clock counts milliseconds, which is too coarse to pace reads.
    service = LedgerService(clients, config.name, config.limits.select(LedgerServiceLimits), time.monotonic)
    api = ApiServer(service, config.path, config.limits.select(LedgerApiLimits))
    api.set_tokens(config.ledger.tokens)
    home = next(partition.sequencer for partition in config.partitions if partition.name == CLEARING)

    def status() -> LedgerStatus:
        return replace(service.status(), sequencers={home: sequencer_status(config, clients)[home]})

    async def reload(updated: ProcessConfig) -> None:
        """Replace the tokens. The service learns of new partitions and instruments from transactions."""
        assert updated.ledger is not None
        api.set_tokens(updated.ledger.tokens)

    async with AsyncExitStack() as stack:
        for client in connections:
            client.start()
            stack.push_async_callback(client.close)
        stack.push_async_callback(api.close)
        try:
            api.listen_tcp(config.ledger.host, config.ledger.port, config.ledger.tls)
        except OSError as error:
            log.error("cannot listen on port", port=config.ledger.port, reason=error.strerror)
            return 1
        api.listen_unix(Path(config.run_dir) / f"{config.name}.api")
        if config.jetstream is not None:
            relay = await stack.enter_async_context(open_relay(config.jetstream, config.name, wait_s=0))
            api.listen_relay(relay, config.name)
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
