"""Passwords that have replaced the configured ones. They are looked up in the session partition at every Logon."""

import asyncio
from dataclasses import replace
from hashlib import sha256

from ordinal.exchange.hosting.process_config import SessionEntry
from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.partitions import SESSION
from ordinal.exchange.records.platform.passwords import PasswordSet, decode_password, password_stream
from ordinal.exchange.streams.api import ClaimRejectedError, ExclusivePublication, StreamClient, retry_until_connected
from ordinal.gateway.sessions.journal_reader import read_records

_CLAIM_RETRY_S = 0.02
_AT_LOGON = "NewPassword(925)"


def first_password(entry: SessionEntry) -> str:
    """Return an opaque fingerprint of the session's participant and initial password."""
    return sha256(f"{entry.participant} {entry.password_hash}".encode()).hexdigest()[:16]


class Passwords:
    """Reads and writes password changes. `client` is connected to the session partition."""

    def __init__(self, client: StreamClient) -> None:
        self._client = client
        self._known: dict[str, tuple[tuple[int, int], PasswordSet | None]] = {}
        """By session: the epoch and end of its password stream when last read, and the last record."""

    async def current_entry(self, entry: SessionEntry) -> SessionEntry:
        """Return `entry` with its current password hash. Retries across sequencer restarts."""
        changed = await self._last(entry.comp_id)
        if changed is None or changed.first_password != first_password(entry):
            return entry
        return replace(entry, password_hash=changed.password_hash)

    async def _last(self, session: str) -> PasswordSet | None:
        stream = password_stream(session)
        state = await retry_until_connected(lambda: self._client.state(SESSION, (stream,)))
        end = state.stream_ends.get(stream, 0)
        version = state.epoch, end
        known, changed = self._known.get(session, (None, None))
        if known != version:  # cached, so that unauthenticated Logons cannot cause disk reads
            changed = None  # the stream may have been lost with a disk
            async for payload in read_records(self._client, SESSION, stream, max(0, end - 1), end):
                changed = decode_password(payload)
            self._known[session] = version, changed
        return changed

    async def change(self, entry: SessionEntry, password_hash: str) -> None:
        """Store a password chosen by the member. The change is effective and durable when this returns."""
        writer = await claim_passwords(self._client, entry.comp_id)
        try:
            record = PasswordSet(entry.comp_id, password_hash, first_password(entry), entry.comp_id, _AT_LOGON)
            writer.stage([encode(record)])
            await writer.wait_settled()
        finally:
            writer.release()


async def claim_passwords(client: StreamClient, session: str) -> ExclusivePublication:
    """Claim a session's password stream, retrying until it is free or its owner is dead. Writers hold it briefly."""
    while True:
        try:
            return await client.claim(SESSION, password_stream(session), is_wanted=True)
        except ClaimRejectedError:
            await asyncio.sleep(_CLAIM_RETRY_S)
