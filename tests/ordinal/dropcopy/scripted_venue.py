"""A FIX acceptor that plays another venue and misbehaves on request. It shares no code with the FIX engine."""

import asyncio
import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import Self

from tests.kit.fix_client import framed, utc_now


class ScriptedVenue:
    """Serves ACME-DC inside `async with`. Message bodies use `|` for SOH.

    It resends the messages in `history` and gap-fills the rest, so deleting an entry loses that message.
    """

    def __init__(self, begin_string: str = "FIX.4.4", tls: ssl.SSLContext | None = None) -> None:
        self.begin_string, self._tls = begin_string, tls
        self.password = "demo"
        self.is_open = True
        """Whether Logons are answered."""
        self.resend_limit: int | None = None
        """The most messages that a ResendRequest may ask for."""
        self.handlers: dict[str, Callable[[dict[str, str]], object]] = {}
        """Replaces the answer to a MsgType."""
        self.received: list[dict[str, str]] = []
        self.logged_on = asyncio.Event()
        self._writer: asyncio.StreamWriter | None = None
        self._connections: dict[asyncio.Task, asyncio.StreamWriter] = {}
        self.reset()

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0, ssl=self._tls)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()
        for writer in self._connections.values():
            writer.transport.abort()
        await asyncio.gather(*self._connections)

    def reset(self) -> None:
        """Restart both sequence numbers and discard the history, without telling the client."""
        self.next_in = self.next_out = 1
        self.history: dict[int, tuple[str, str, str]] = {}

    def disconnect(self) -> None:
        self.logged_on.clear()
        if self._writer and not self._writer.is_closing():
            self._writer.close()
        self._writer = None

    def frame(self, msg_type: str, number: int, body: str) -> bytes:
        return framed(f"35={msg_type}|49=ORDINAL|56=ACME-DC|34={number}|52={utc_now()}|{body}", self.begin_string)

    def write(self, data: bytes) -> None:
        if self._writer and not self._writer.is_closing():
            self._writer.write(data)

    def send(self, msg_type: str, body: str = "", deliver: bool = True) -> int:
        """Number and store a message, send it if the client is connected, and return its MsgSeqNum."""
        number, self.next_out = self.next_out, self.next_out + 1
        if msg_type not in ("0", "1", "2", "4", "5", "A"):
            self.history[number] = msg_type, utc_now(), body
        if deliver and self._writer:
            self.write(self.frame(msg_type, number, body))
        return number

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections[asyncio.current_task()] = writer
        with suppress(OSError, asyncio.IncompleteReadError):
            while self.is_open or self._writer is writer:
                frame = await reader.readuntil(b"\x0110=") + await reader.readexactly(4)
                if writer.is_closing():
                    break
                pairs = [field.split("=", 1) for field in frame.decode().split("\x01")[:-1]]
                fields = dict(pairs)
                assert len(fields) == len(pairs) or fields["35"] == "AD", f"a tag repeats in {frame!r}"
                self.received.append(fields)
                await self._answer(fields, writer)
        if self._writer is writer:
            self.disconnect()
        if not writer.is_closing():
            writer.close()

    async def _answer(self, fields: dict[str, str], writer: asyncio.StreamWriter) -> None:
        if fields["35"] == "A":
            self.disconnect()
            self._writer = writer
            self.handlers.get("A", self.log_on)(fields)
            return
        self.next_in = max(self.next_in, int(fields["34"]) + 1)
        if fields["35"] in self.handlers:
            self.handlers[fields["35"]](fields)
        elif fields["35"] in ("0", "1"):
            self.send("0", f"112={fields['112']}|" if "112" in fields else "")
        elif fields["35"] == "2":
            first, last = int(fields["7"]), int(fields["16"])
            if self.resend_limit and not 0 <= last - first < self.resend_limit:
                self.send("3", f"45={fields['34']}|58=range exceeds {self.resend_limit}|")
            else:
                await self._resend(first, last or self.next_out - 1, writer)
        elif fields["35"] == "5":
            if "58" not in fields:
                self.send("5")
            self.disconnect()

    def log_on(self, fields: dict[str, str]) -> None:
        number = int(fields["34"])
        if fields.get("141") == "Y" and fields.get("554") == self.password:
            self.reset()
        if fields.get("554") != self.password:
            self.send("5", f"58=wrong password {fields.get('554')}|")
            self.disconnect()
        elif number < self.next_in:
            self.send("5", f"58=MsgSeqNum too low, expecting {self.next_in} but received {number}|")
            self.disconnect()
        else:
            self.next_in = number + 1
            self.send(
                "A",
                "".join(
                    f"{tag}={fields[tag]}|" for tag in ("98", "108", "141", "95", "96", "554", "1137") if tag in fields
                ),
            )
            self.logged_on.set()

    async def _resend(self, number: int, last: int, writer: asyncio.StreamWriter) -> None:
        """A gap fill extends to the next stored message, even beyond `last`."""
        end = self.next_out
        while number < end and number <= last and not writer.is_closing():
            following = number + 1
            if number in self.history:
                msg_type, sent_at, body = self.history[number]
            else:
                following = next((it for it in range(number, end) if it in self.history), end)
                msg_type, sent_at, body = "4", utc_now(), f"123=Y|36={following}|"
            writer.write(self.frame(msg_type, number, f"43=Y|122={sent_at}|{body}"))
            await writer.drain()
            number = following
