"""The body of a request that may take long to send.

A client's timeout counts the time without progress, and it sees progress only when the connection takes another part of
the body. It cannot see the connection's buffers drain. With TLS, asyncio would buffer about a megabyte, which takes
half a minute at 0.25 Mbit/s. The request would time out although the link is delivering it. So this body keeps the
buffers short, and writes a part only when they have room for it. With TLS, about 100 kB remain in them.
"""

from collections.abc import Callable

import aiohttp
from aiohttp.abc import AbstractStreamWriter


class LongBody(aiohttp.Payload):
    """Writes `content` in parts of `part_bytes`. After each part, it calls `on_sent` with the bytes written so far."""

    def __init__(self, content: bytes, part_bytes: int, on_sent: Callable[[int], None]) -> None:
        super().__init__(content)
        self._content = content
        self._part_bytes = part_bytes
        self._on_sent = on_sent

    @property
    def size(self) -> int:
        """The value of the header Content-Length."""
        return len(self._content)

    def decode(self, encoding: str = "utf-8", errors: str = "strict") -> str:
        """Return the body as text."""
        return self._content.decode(encoding, errors)

    async def write(self, writer: AbstractStreamWriter) -> None:
        """Write the whole body."""
        if writer.transport is not None:  # otherwise the connection is lost, and the first write raises
            writer.transport.set_write_buffer_limits(high=self._part_bytes)
        for start in range(0, len(self._content), self._part_bytes):
            part = self._content[start : start + self._part_bytes]
            await writer.write(part)
            await writer.drain()
            self._on_sent(start + len(part))
