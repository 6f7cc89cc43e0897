"""The passwords that sessions have been given since the config: looked up where they stand, at every Logon."""

import asyncio
from dataclasses import replace
from hashlib import sha256
from typing import Any

from exchange.hosting.process_config import SessionEntry
from exchange.records.codec import decode, encode
from exchange.records.partitions import SESSION
from exchange.records.platform.passwords import PasswordSet, password_set, password_stream
from exchange.streams.local.client import ClaimRejectedError, StreamClient, persistently
from exchange.streams.local.stream_writer import OwnedWriter
from gateway.sessions.journal_reader import read_records

_CLAIM_AGAIN_S = 0.02
_AT_LOGON = "NewPassword(925)"


def first_password(entry: SessionEntry) -> str:
    """Names the password that a session began with, and whose session it is, without giving either away."""
    return sha256(f"{entry.participant} {entry.password_hash}".encode()).hexdigest()[:16]


class Passwords:
    """`client` is that of the session partition."""

    def __init__(self, client: StreamClient) -> None:
        self._client = client
        self._known: dict[str, tuple[Any, PasswordSet | None]] = {}
        """What a session was given last, with the epoch and the end of its stream then."""

    async def present(self, entry: SessionEntry) -> SessionEntry:
        """The session with the password that it has by now. Outlives a sequencer."""
        changed = await self._last(entry.comp_id)
        if changed is None or changed.first_password != first_password(entry):
            return entry
        return replace(entry, password_hash=changed.password_hash)

    async def _last(self, session: str) -> PasswordSet | None:
        stream = password_stream(session)
        _, _, epochs, streams = await persistently(lambda: self._client.state(SESSION, (stream,)))
        end = next((end for _, _, end, _ in streams), 0)
        place = epochs[-1:], end
        known, changed = self._known.get(session, (None, None))
        if known != place:  # else strangers who knock would have the sequencer read its disk
            changed = None  # the stream may have been lost with a disk
            async for payload in read_records(self._client, SESSION, stream, max(0, end - 1), end):
                changed = PasswordSet(*decode(payload))
            self._known[session] = place, changed
        return changed

    async def change(self, entry: SessionEntry, password_hash: str) -> None:
        """The member has chosen another one: it holds once this returns, and every crash from there on."""
        writer = await claim_passwords(self._client, entry.comp_id)
        try:
            record = password_set(entry.comp_id, password_hash, first_password(entry), entry.comp_id, _AT_LOGON)
            self._client.stage(writer, [encode(record)])
            await self._client.settled(writer)
        finally:
            self._client.yield_stream(writer)


async def claim_passwords(client: StreamClient, session: str) -> OwnedWriter:
    """Be the only one who gives a session another password. Whoever is at it has done so in a moment."""
    while True:
        try:
            return await client.own(SESSION, password_stream(session))
        except ClaimRejectedError:
            await asyncio.sleep(_CLAIM_AGAIN_S)
