"""The limits of a FIX connection and session: each with a name, a default and a consequence (architecture, rule 15)."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Limits:
    """What a peer may ask of us. The name of a field is its key in `[limits]` of the config."""

    message_bytes: int = 65_536
    """Longest frame, from `8=` to the last SOH. A longer one cannot be skipped safely: Logout, saying so, and close."""

    garbled_messages: int = 10
    """Garbled frames ignored in one connection. One more: Logout, saying so, and close."""

    held_bytes: int = 1_048_576
    """Bytes kept unread behind a Logon while its credentials are checked. More: close."""

    parked_messages: int = 1_000
    """Messages kept that came ahead of a gap. Further ones are dropped and asked for again when the gap is closed."""

    parked_bytes: int = 1_048_576
    """Bytes of these messages. Further ones are dropped and asked for again, too."""

    resend_requests: int = 16
    """ResendRequests of the peer waiting behind the one being answered. One more: close."""

    mend_ms: int = 200
    """How long a gap behind a garbled message waits for the peer to send that again unasked. Longer: we ask for it."""

    resend_again_s: int = 1
    """How long a gap of ours may see no progress if a gap fill has covered our ResendRequest. Longer: we ask again.

    The peer had asked for messages, too. Some engines drop a request that is covered before its turn comes. The same
    holds for a peer that was to send what we lack unasked, by NextExpectedMsgSeqNum(789).
    """

    resend_answer_s: int = 30
    """How long a gap of ours may see no progress after our ResendRequest. Longer: close."""

    logon_timeout_s: int = 5
    """Time from the connection to its whole Logon, and again from a checked password to our answer. Longer: close."""

    logout_timeout_s: int = 2
    """How long we wait for the answer to our Logout, or for the peer to close after ours. Longer: close."""

    probe_after_s: int = 5
    """A connection that has said nothing for so long is asked for a sign of life when another one wants its session."""

    probe_answer_s: int = 2
    """How long it may take to give one. Longer: close, and the next attempt of the other succeeds."""

    sending_time_skew_s: int = 120
    """Largest distance of the peer's SendingTime(52) from our clock. Larger: Reject 373=10, Logout and close."""

    heart_bt_int_min_s: int = 1
    """Smallest HeartBtInt(108). Below: the logon is rejected with a Logout that says so."""

    heart_bt_int_max_s: int = 300
    """Largest HeartBtInt(108). Above: the logon is rejected with a Logout that says so."""

    identifier_bytes: int = 64
    """Longest ClOrdID(11), OrigClOrdID(41), OrderID(37), OrdStatusReqID(790), Account(1) or Symbol(55).

    Of an order's or request's header: longest SenderSubID(50), OnBehalfOfCompID(115) and the like.
    Of a drop copy: longest TradeRequestID(568) or ApplReqID(1346).

    A longer one: Reject 373=5.
    """

    unsettled_numbers: int = 10_000
    """Outbound numbers of a session used before the journal's disk has them. More: its reports wait for the disk.

    So many are skipped when a session is taken over after the loss of both its gateway and what the disk lacked.
    """

    connections: int = 1_000
    """Open connections of a gateway's port, TLS handshakes among them. One more: an unauthenticated one is evicted."""

    pending_connections: int = 500
    """Unauthenticated connections from one address to a port. One more: the oldest is closed, and logged."""

    connections_per_s: int = 1_000
    """New connections from one address within a second. One more: closed at once, and logged."""

    credential_checks: int = 2
    """Passwords checked at the same time, one for each session. Further logons wait for their turn."""

    credential_queue: int = 500
    """Sessions whose passwords are checked or wait for it. One more: closed at once, and logged; it may try again."""

    outbound_bytes: int = 4_194_304
    """Bytes written and not taken by the peer. More: nothing further is sent to it until it reads."""

    replay_loop_percent: int = 50
    """Share of a gateway's event loop for all catch-up, resends and replays together. Above it they pause."""

    mass_answer_s: int = 5
    """How long a mass cancel or mass status request waits for all partitions. Longer: it is answered in part first."""

    mass_status_requests: int = 5
    """Mass status requests of a session being answered at once. More: rejected as THROTTLED."""

    presence_answer_s: int = 2
    """How long a Logon waits for partitions to agree on the last disconnect. Longer: silent ones follow the others."""

    throttle_orders: int = 100_000
    """Orders and replacements that a session may send in each throttle_window_ms. More: rejected as THROTTLED."""

    throttle_window_ms: int = 1_000
    """The time for `throttle_orders`."""

    throttle_burst: int = 100_000
    """Orders and replacements that may come at once. More: rejected as THROTTLED."""

    throttle_mass_requests: int = 10
    """Mass cancels and mass status requests in each throttle_window_ms. More: rejected as THROTTLED, never a Logout."""

    throttle_breaches: int = 1_000
    """Orders rejected as THROTTLED without a throttle_window_ms between them. One more: Logout, saying so, and close."""

    throttle_ban_s: int = 10
    """How long after such a Logout the session's Logons are rejected, saying so."""


DEFAULT_LIMITS = Limits()
