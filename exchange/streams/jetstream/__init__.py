"""The JetStream engine: each partition is a replicated NATS JetStream stream (docs/internals/jetstream.md)."""

import sys

# nats-py imports aiohttp if it is installed, for WebSocket connections. That would cost each process 10 MiB and 0.1 s.
if "aiohttp" not in sys.modules:
    sys.modules["aiohttp"] = None  # type: ignore[assignment]
    try:
        import nats  # noqa: F401
    finally:
        del sys.modules["aiohttp"]
