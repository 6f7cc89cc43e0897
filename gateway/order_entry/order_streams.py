"""A session's order streams, and the recovery of its requests after a failover (architecture, sessions: owners)."""

import asyncio
from collections.abc import Mapping, Sequence

import msgspec

from exchange.records.codec import encode
from exchange.records.trading.entities import Session
from exchange.records.trading.order_entry import (
    MassCancel,
    MassStatusRequest,
    SessionRecord,
    decode_order_stream,
    is_request,
    order_stream,
    unwrap,
)
from exchange.records.trading.trade_tape import ConnectionStateReported
from exchange.streams.api import ExclusivePublication, HistoryRemovedError, StreamClient
from exchange.telemetry.log import logger
from gateway.clock import instant
from gateway.order_entry.connection_state import DisconnectSettings, SessionConnectionState
from gateway.sessions.delivery.mass_requests import MassRequests
from gateway.sessions.journal_reader import read_records
from gateway.sessions.owned_session import OwnedSession

log = logger()


class SavedState(msgspec.Struct, array_like=True):
    """The `application_state` of an order-entry session.

    - `cancel_on_disconnect`: whether the last connection had cancel on disconnect enabled.
    - `mass_requests`: the open mass requests, encoded.
    - `as_of`: the sequence index and MsgSeqNum of the last inbound message when `mass_requests` was saved.
    """

    cancel_on_disconnect: bool = False
    mass_requests: bytes = b""
    as_of: tuple[int, int] = (0, 0)

    @classmethod
    def decode(cls, state: bytes) -> SavedState:
        """Decode the state. It is empty for a new session."""
        return msgspec.msgpack.decode(state, type=cls) if state else cls()

    def encode(self) -> bytes:
        """Encode the state."""
        return msgspec.msgpack.encode(self)


_FIRST_READ_COUNT = 1


class OrderStreams:
    """The streams to which one acquired session publishes, one per symbol partition."""

    def __init__(
        self, entry: Session, owned: OwnedSession, clients: Mapping[str, StreamClient], mass_timeout_s: int
    ) -> None:
        self.writers: dict[str, ExclusivePublication] = {}
        self.sequenced: set[int] = set()
        """The inbound MsgSeqNums that a previous owner published, but did not journal as durable.

        The client is asked to resend these messages. They are then skipped, because they are in a stream already.
        """
        self.mass_requests = MassRequests(entry.comp_id, mass_timeout_s)
        self.connection_state: SessionConnectionState | None = None
        """The connection's state for cancel on disconnect.

        It is set only if this connection or the previous one has cancel on disconnect enabled.
        """
        self._owned = owned
        self._saved = SavedState.decode(owned.application_state)
        self._stream = order_stream(entry.participant, entry.comp_id)
        self._clients = clients

    @property
    def last_received(self) -> tuple[int, int]:
        """The sequence index and MsgSeqNum of the last inbound message. Gateway-generated records carry these."""
        return self._owned.fix.sequence_index, max((self._owned.fix.next_in - 1, *self.sequenced))

    @property
    def had_cancel_on_disconnect(self) -> bool:
        """Whether the previous connection had cancel on disconnect. Valid only until `begin_connection` is called."""
        return self._saved.cancel_on_disconnect

    async def claim(self, partitions: Sequence[str]) -> None:
        """Claim the stream in each of `partitions`. Raises ClaimRejectedError."""
        claims = (self._clients[name].claim(name, self._stream, self._owned.fencing_token) for name in partitions)
        self.writers = dict(zip(partitions, await asyncio.gather(*claims), strict=True))

    def broadcast(self, payload: bytes) -> None:
        """Publish a record to every symbol partition."""
        for writer in self.writers.values():
            writer.stage([payload])

    def on_connection_state(self, symbol_partition: str, report: ConnectionStateReported) -> None:
        """Handle a partition's ConnectionStateReported record."""
        if self.connection_state is None:
            return
        self.connection_state.on_report(symbol_partition, report)
        # A partition may have considered this gateway dead, and canceled the session's orders. Then abort the
        # connection, so that the other partitions cancel their orders too.
        if self.connection_state.is_canceled and not self._owned.must_abort:
            log.warning(
                "client disconnected because a partition has not heard from this gateway",
                session=self._owned.name,
                partition=symbol_partition,
            )
        self._owned.must_abort = self.connection_state.is_canceled

    def begin_connection(self, settings: DisconnectSettings) -> SessionConnectionState | None:
        """Start tracking a connection for cancel on disconnect, and return its state.

        Tracking is needed only if this connection or the previous one has cancel on disconnect. Otherwise return None.
        """
        if not settings.cancels and not self._saved.cancel_on_disconnect:
            return None
        self._saved.cancel_on_disconnect = settings.cancels
        self._owned.application_state = self._saved.encode()
        self.connection_state = SessionConnectionState(self.writers, settings, self._owned.fencing_token)
        return self.connection_state

    def save_mass_requests(self) -> None:
        """Copy the open mass requests to `application_state`, so that the journal's next state record has them."""
        self._saved.mass_requests, self._saved.as_of = self.mass_requests.state(), self.last_received
        self._owned.application_state = self._saved.encode()

    async def recover(self) -> None:
        """Find the requests that the previous owner sequenced, and complete its mass requests."""
        recent = {name: await self._read_sequenced_requests(name, self.writers[name]) for name in self.writers}
        self.sequenced = {request.msg_seq_num for records in recent.values() for request in records}
        # If the client has sent requests under the current sequence index, it has applied the last reset. Tell the FIX
        # session, because the previous owner may have died before it could journal that fact.
        if self.sequenced:
            self._owned.fix.confirm_reset()
        self.mass_requests.restore(self._saved.mass_requests, instant().monotonic)
        sequence_index, seq_num = self._saved.as_of
        await self._complete_mass_requests(seq_num if sequence_index == self._owned.fix.sequence_index else 0, recent)

    async def _complete_mass_requests(
        self, journalled_seq_num: int, recent: Mapping[str, Sequence[SessionRecord]]
    ) -> None:
        """Complete the mass requests that the previous owner published to only some of their target partitions.

        Each request is published to its remaining targets, ahead of any newer request. This method then waits until
        those records are durable, because no later recovery is sure to repeat the work. The Logon may reset the
        sequence numbers, and a recovery does not look for requests from before a reset.

        `journalled_seq_num` is the last inbound MsgSeqNum that the saved `mass_requests` cover. Requests after it are
        also tracked as open. Any other request is either in `mass_requests` already, or has been answered.
        """
        missing: set[str] = set()
        reached: dict[MassCancel | MassStatusRequest, set[str]] = {}
        for partition, records in recent.items():
            for record in records:
                if isinstance(record, MassCancel | MassStatusRequest):
                    reached.setdefault(record, set()).add(partition)
        for request, partitions in sorted(reached.items(), key=lambda entry: entry[0].msg_seq_num):
            payload = encode(request)
            if request.msg_seq_num > journalled_seq_num:
                self.mass_requests.track(request, instant().monotonic)
            for partition in request.targets:
                if partition not in partitions:
                    self.writers[partition].stage([payload])
                    missing.add(partition)
        for partition in missing:
            await self.writers[partition].drain()

    async def _read_sequenced_requests(self, partition: str, writer: ExclusivePublication) -> list[SessionRecord]:
        """Return the requests in an order stream that the journal does not yet count as durable, oldest first.

        These are the requests after the session's `durable_inbound`. The search goes backwards from the stream's end.
        """
        messages: list[SessionRecord] = []
        end, count = int(writer.next), _FIRST_READ_COUNT
        while end > 0:
            start = max(0, end - count)
            try:
                records = [
                    unwrap(decode_order_stream(payload))
                    async for payload in read_records(self._clients[partition], partition, writer.name, start, end)
                ]
            except HistoryRemovedError:
                if count == 1:
                    break  # Retention has removed this record. It was durable long ago, so the search can stop here.
                count //= 2
                continue
            durable = self._owned.durable_inbound
            recent = [record for record in records if (record.sequence_index, record.msg_seq_num) > durable]
            messages = [*filter(is_request, recent), *messages]
            if not recent:
                break
            end, count = start, count * 8
        return messages
