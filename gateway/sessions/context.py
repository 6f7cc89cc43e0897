"""What a gateway remembers about each configured FIX session, even between connections."""

import asyncio
from bisect import bisect_right
from collections import Counter
from dataclasses import dataclass, field

from exchange.fairness.allowance import REJECT_COST
from exchange.records.trading.entities import Session, find_token_name
from exchange.records.trading.user_stream import user_stream
from exchange.runtime.times import SECOND_NS, DeadlineNs, MonotonicNs, UtcSeconds
from exchange.telemetry.status import ClientEvent
from gateway.fix.dictionary.tags import ORDER_CANCEL_REQUEST, ORDER_MASS_CANCEL_REQUEST
from gateway.fix.reject_reasons import Reason
from gateway.messages.rejects import GatewayRejectReason
from gateway.sessions.credentials import is_address_allowed
from gateway.sessions.handler import ConnectionEnd
from gateway.sessions.order_latency import MessageKey
from gateway.sessions.owned_session import OwnedSession
from gateway.sessions.setting_changes import LogonChoices, find_stricter, keep_fixed
from gateway.transport.fix_connection import FixConnection
from gateway.transport.held_input import PauseReason
from gateway.transport.intake import Intake

_CANCEL_TYPES = frozenset((ORDER_CANCEL_REQUEST, ORDER_MASS_CANCEL_REQUEST))
_REJECTED_LOGONS = 100
_REJECTED_LOGON_NS = 15 * 60 * SECOND_NS
"""How long a rejected Logon stays in the count of recent rejects.

A later successful Logon does not clear the count. The member may have got in only by skipping sequence numbers. Some of
its orders then never arrived, and the operator must still be alerted.
"""


@dataclass(slots=True, weakref_slot=True, eq=False)
class SessionContext:
    """A configured session, whether or not this gateway currently owns it.

    - `password_hash`: the hash that the operator set last. The member may have changed the password since.
    - `intake`: the gateway's `Intake`, or None if the session's requests in flight are not limited.
    - `level`: how many committers must hold a report's cause before the report is sent. It is None if the venue's
      `settle_level` is enough.
    - `pending`: the `entry` and `level` for the next Logon. A connection keeps some keys (see `setting_changes.py`).
    - `disabled`: whether the operator has disabled the session.
    - `connection`: set from an authenticated Logon until either side closes.
    - `choices`: what the Logon of that connection has chosen.
    - `is_barred`: whether the operator has withdrawn that connection's access.
    - `owned`: None unless this gateway owns the session.
    - `releasing`: the task that releases the session.
    - `classifying`: the `RejectClassifier` task of the last connection, if it was still running at the disconnect.
    - `last_numbers`: (next_in, next_out) when this gateway last released the session. Before the first release, they
      are the numbers that the journal had when the gateway started.
    - `last_journal_end`: the end of the journal at the time of `last_numbers`.
    - `in_flight`: the number of published requests that the partitions have not finished. It does not matter whether
      the client has read the responses. A request counts once for each of its partitions. Neither a new Logon nor a
      reset clears the count.
    - `rejections`: the counts of matcher rejects, by code. The FIX session counts its own rejects.
    - `events`: the counts of client events on this gateway, such as Logouts and ResendRequests.
    - `next_order_list_at`: the earliest time at which a Logon may get another list of live orders.
    - `announced_reset`: the time of the last scheduled reset of which the client got advance notice.
    - `authentication_failed`: set by a Logon with invalid credentials and cleared by a successful Logon.
    - `logons_rejected_at`: the times of the latest Logons that were rejected despite valid credentials.
    - `logon_lock`: serializes Logons, because even a rejected Logon owns the session while its Logout is journalled.
    - `is_of_token`: whether this is the session that a monitor holds for a member token.
    """

    entry: Session
    password_hash: str
    user_partition: str
    intake: Intake | None
    level: int | None = None
    pending: tuple[Session, int | None] | None = None
    disabled: bool = False
    connection: FixConnection | None = None
    choices: LogonChoices | None = None
    is_barred: bool = False
    owned: OwnedSession | None = None
    releasing: asyncio.Task[None] | None = None
    classifying: asyncio.Task[None] | None = None
    last_numbers: tuple[int, int] | None = None
    last_journal_end: int = 0
    in_flight: int = 0
    rejections: Counter[str] = field(default_factory=Counter)
    events: Counter[ClientEvent] = field(default_factory=Counter)
    next_order_list_at: DeadlineNs = 0
    announced_reset: UtcSeconds = 0
    authentication_failed: bool = False
    logons_rejected_at: tuple[MonotonicNs, ...] = ()
    logon_lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    is_of_token: bool = field(init=False)

    def __post_init__(self) -> None:
        self.is_of_token = find_token_name(self.name) is not None

    @property
    def name(self) -> str:
        """The member's SenderCompID, which identifies the session in records."""
        return self.entry.comp_id

    @property
    def numbers(self) -> tuple[int | None, int | None]:
        """(next_in, next_out), as this gateway last knew them."""
        if self.owned is not None:
            return self.owned.fix.next_in, self.owned.fix.next_out
        return self.last_numbers or (None, None)

    @property
    def journal_end(self) -> int:
        """The end of the session's journal as this gateway last knew it. `numbers` is from the same moment."""
        return self.last_journal_end if self.owned is None else self.owned.store.writer.next

    @property
    def is_logged_on(self) -> bool:
        """Whether this gateway has exchanged Logons with the client, and no Logout."""
        return self.owned is not None and self.owned.fix.established

    @property
    def is_client_leaving(self) -> bool:
        """Whether the client has sent a Logout or closed its socket, but its connection still holds this session."""
        if self.connection is None:
            return False
        return self.connection.has_input_ended or (self.owned is not None and self.owned.has_received_logout)

    def update(self, entry: Session, level: int | None, password_hash: str) -> None:
        """Change the settings. Log out a client that they no longer admit, or whose connection cannot follow them."""
        has_new_password, self.password_hash = password_hash != self.password_hash, password_hash
        if self.connection is None or self.choices is None:
            self.entry, self.level, self.pending = entry, level, None
            return
        stricter = list(find_stricter(self.entry, entry, self.choices))
        if (level or 0) > (self.level or 0):
            stricter.append("committed")
        self.entry, self.pending = keep_fixed(self.entry, entry), (entry, level)
        changed = GatewayRejectReason.SESSION_CHANGED
        if has_new_password:
            self.bar(changed.format("password"))
        elif not is_address_allowed(self.connection.address, entry.addresses):
            self.bar(changed.format("addresses"))
        elif entry.versions and self.choices.version not in entry.versions:
            self.bar(changed.format("versions"))
        elif stricter and (self.owned is None or self.owned.end is None):
            # The client can come straight back, so this is no reason to cancel its orders.
            self.log_out(changed.format(", ".join(stricter)), ConnectionEnd.STOP)

    def set_disabled(self, disabled: bool) -> None:
        """Disable or enable the session. Disabling it logs out its client."""
        was_disabled, self.disabled = self.disabled, disabled
        if disabled and not was_disabled:
            self.bar(GatewayRejectReason.SESSION_DISABLED.format())

    def bar(self, reason: Reason) -> None:
        """Log out a client that has lost its access. Until it disconnects, it can only cancel orders."""
        if self.connection is None or self.is_barred:
            return
        self.is_barred = True
        if self.owned is not None:
            self.owned.fix.accept_types(_CANCEL_TYPES.intersection(self.owned.fix.accepted_types or ()))
        self.log_out(reason, ConnectionEnd.LOST)

    def on_logon_rejected(self, now: MonotonicNs) -> None:
        """Count a Logon with valid credentials that was rejected, unless the operator has disabled the session."""
        if not self.disabled:
            self.logons_rejected_at = (*self.logons_rejected_at, now)[-_REJECTED_LOGONS:]

    def count_rejected_logons(self, now: MonotonicNs) -> int:
        """Return how many Logons with valid credentials were rejected recently, counting at most _REJECTED_LOGONS."""
        return len(self.logons_rejected_at) - bisect_right(self.logons_rejected_at, now - _REJECTED_LOGON_NS)

    def on_published(
        self, partition: str, participant: str, last: MessageKey, count: int, cost: int, now: MonotonicNs
    ) -> None:
        """Count a batch of `count` published requests as in flight.

        `last` identifies the batch's last request. The answers will arrive in the user stream of `participant`. In the
        intake, the batch counts as `cost` plain orders.
        """
        if self.intake is not None:
            self.in_flight += count
            key = self.entry.comp_id, *last
            self.intake.on_published(self, partition, user_stream(partition, participant), key, count, cost, now)

    def on_finished(self, count: int) -> None:
        """See Sender."""
        self.in_flight -= count
        if self.connection is not None and self.connection.held_input.is_paused:
            self.check_in_flight()

    def on_throttled(self) -> None:
        """Charge the allowance for a THROTTLED reject, so that a participant that keeps sending is read more slowly."""
        if self.connection is not None:
            self.connection.charge(REJECT_COST)

    def check_in_flight(self) -> None:
        """Pause the input if too many requests are in flight. Resume it once they are down to half of the limit."""
        connection, intake = self.connection, self.intake
        if connection is None or intake is None:
            return
        if self.in_flight >= intake.session_limit:
            connection.pause_processing(PauseReason.IN_FLIGHT_ORDERS)
        elif connection.held_input.is_paused and self.in_flight * 2 <= intake.session_limit:
            connection.resume_processing(PauseReason.IN_FLIGHT_ORDERS)

    def log_out(self, reason: Reason, end: ConnectionEnd) -> None:
        """Send a Logout if the client is logged on. If it is connected but not logged on, close its connection."""
        if self.owned is not None and self.owned.log_out(reason, end):
            return
        if self.connection is not None:
            self.connection.close("logged out by the venue")
