"""Handles connection state records, and cancels the orders of disconnected sessions."""

from collections.abc import Sequence

from exchange.matching.connection_tracker import DueCancel
from exchange.matching.live_orders import LiveOrders
from exchange.matching.market import Market, OrderSource
from exchange.matching.order_types import OVERNIGHT
from exchange.matching.tape_writer import TapeWriter
from exchange.records.trading.order_entry import DisconnectCompleted, SessionConnected, SessionDisconnected
from exchange.records.trading.trade_tape import CancelReason
from exchange.runtime.times import UtcNs


class ConnectionStateHandler:
    """Carries out the decisions of the ConnectionTracker, and reports each session's resulting state."""

    def __init__(self, market: Market, tape: TapeWriter, live: LiveOrders) -> None:
        self._market = market
        self._tape = tape
        self._live = live

    def on_record(
        self,
        source: OrderSource,
        record: SessionConnected | SessionDisconnected | DisconnectCompleted,
        event_time: UtcNs,
    ) -> None:
        """Apply a connection state record that a gateway wrote at `event_time`."""
        tracker, participant, session = self._market.connections, source.participant, source.session
        match record:
            case SessionConnected():
                tracker.on_connected(self._tape.cause, participant, session, record)
            case SessionDisconnected():
                tracker.on_disconnected(participant, session, record)
            case DisconnectCompleted():
                # Date the cancel with the time of the gateway's request, and not with the current time. A resent order
                # is stale if it was first sent before the cancel. This partition may have been down since the request.
                # The current time would then make the orders from that outage stale.
                if disconnect := tracker.complete(participant, session, record, min(event_time, self._tape.now)):
                    self._cancel_orders([disconnect])
        self._report(participant, session)

    def on_tick(self, now: UtcNs) -> None:
        """Cancel the orders of the sessions whose grace period ends with this clock tick."""
        if disconnects := self._market.connections.tick(now):
            self._cancel_orders(disconnects)
            for disconnect in disconnects:
                self._report(disconnect.participant, disconnect.session)

    def _cancel_orders(self, disconnects: Sequence[DueCancel]) -> None:
        # A failed gateway can disconnect many sessions of one participant. Group the sessions by participant, so that
        # each participant's orders are scanned only once.
        by_participant: dict[str, dict[str, DueCancel]] = {}
        for disconnect in disconnects:
            by_participant.setdefault(disconnect.participant, {})[disconnect.session] = disconnect
        orders = self._market.sort_for_reporting(
            order
            for participant, sessions in by_participant.items()
            if participant in self._market.participants
            for order in self._market.participants[participant].live_positions.values()
            if (due := sessions.get(order.session)) is not None
            and (due.before is None or order.position < due.before)
            and (due.good_till_cancel or order.attributes.time_in_force not in OVERNIGHT)
        )
        for order in orders:
            self._live.cancel(order, CancelReason.CANCEL_ON_DISCONNECT)

    def _report(self, participant: str, session: str) -> None:
        self._tape.write_connection_state(participant, session, self._market.connections.state_of(participant, session))
