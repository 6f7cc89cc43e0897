"""The monitor process: `python -m operations.monitoring.run_monitor CONFIG.json`."""

import asyncio
import ssl
from dataclasses import replace

from aiohttp import web

from exchange.hosting.process import Stop, run_process, serve
from exchange.hosting.process_config import MonitorEntry, ProcessConfig
from exchange.streams.tls import server_context, watch_handshakes
from exchange.telemetry.log import logger
from operations.monitoring.monitor import Monitor

log = logger()


async def run_monitor(config: ProcessConfig, stop: Stop) -> int:
    """Monitor the venue and serve HTTP until stopped. Return the exit code: 1 if the port cannot be bound."""
    assert config.monitor is not None
    monitor = Monitor(config)
    await monitor.poll_once()
    runner = web.AppRunner(monitor.application(), access_log=None, handle_signals=False)
    await runner.setup()
    try:
        await web.TCPSite(runner, config.monitor.host, config.monitor.port, ssl_context=_tls(config.monitor)).start()
    except OSError as error:
        log.error("cannot listen on port", port=config.monitor.port, reason=error.strerror)
        return 1
    watching: asyncio.Future[None] = asyncio.ensure_future(monitor.watch())
    status_server = await serve(config, monitor.status, stop, monitor.reload)
    try:
        await stop.wait((watching,))
    finally:
        status_server.close()
        watching.cancel()
        await runner.cleanup()
    return 0


def _tls(entry: MonitorEntry) -> ssl.SSLContext | None:
    """Build the TLS context. Clients are verified against the operator CAs if configured, else the client CAs."""
    if entry.tls is None:
        return None
    authorities = entry.tls.operator_authorities or entry.tls.client_authorities
    context = server_context(replace(entry.tls, client_authorities=authorities))
    watch_handshakes(context, lambda reason: log.warning("TLS handshake failed", reason=reason))
    return context


if __name__ == "__main__":
    run_process(run_monitor)
