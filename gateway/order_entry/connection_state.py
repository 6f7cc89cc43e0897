"""Builds a session's connect and disconnect records, and reconciles the matchers' responses. Sans-I/O.

Each matcher decides on cancel on disconnect from the records of its own partition
(exchange.matching.connection_tracker). Matchers can therefore disagree. If a client reconnects just as the grace period
ends, one matcher may cancel the orders, while another sees the Logon in time and keeps them.

The session's owner detects this before it answers the Logon. It *completes* the cancel, by telling the remaining
matchers to cancel too. A disconnect thus takes effect in every partition or in none.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace

from exchange.records.codec import encode
from exchange.records.trading.order_entry import DisconnectCompleted, SessionConnected, SessionDisconnected
from exchange.records.trading.trade_tape import ConnectionStateReported
from gateway.fix.codec.fields import Fields
from gateway.fix.dictionary.tags import Tag
from gateway.sessions.handler import ConnectionEnd


@dataclass(frozen=True, slots=True)
class DisconnectSettings:
    """A session's cancel on disconnect settings.

    `cancels` enables cancel on disconnect. `grace_ticks` is the delay from the disconnect to the cancel, in base ticks
    (100 ms). With `good_till_cancel`, GTC orders are canceled too. With `always`, every end of a connection counts as a
    disconnect, even a Logout.
    """

    cancels: bool = False
    grace_ticks: int = 50
    good_till_cancel: bool = False
    always: bool = False

    def at_logon(self, fields: Fields) -> DisconnectSettings:
        """Return the settings for one connection. CancelOnDisconnect(8013) in the Logon overrides `cancels`."""
        choice = fields.get(Tag.CANCEL_ON_DISCONNECT)
        return self if choice is None else replace(self, cancels=choice == b"Y")


class SessionConnectionState:
    """Tracks what each of `partitions` knows of one connection, and builds the records for its order streams.

    `fencing_token` identifies the connection. It is the token with which the session's journal was claimed. In the
    methods, `sequence_index` and `last_number` identify the last message received from the client.
    """

    def __init__(self, partitions: Iterable[str], settings: DisconnectSettings, fencing_token: int) -> None:
        self._settings = settings
        self._fencing_token = fencing_token
        self._reports: dict[str, ConnectionStateReported | None] = dict.fromkeys(partitions)
        self._completed: dict[str, int] = {}

    def begin(self, gateway: str, instance_id: int, sequence_index: int, last_number: int) -> bytes:
        """Return the connect record, which goes to every partition before the Logon is answered."""
        settings = self._settings
        connected = SessionConnected(
            sequence_index=sequence_index,
            msg_seq_num=last_number,
            fencing_token=self._fencing_token,
            gateway=gateway,
            instance_id=instance_id,
            cancels=settings.cancels,
            grace_ticks=settings.grace_ticks,
            good_till_cancel=settings.good_till_cancel,
        )
        return encode(connected)

    def complete_earlier(self, sequence_index: int, last_number: int) -> bytes:
        """Return the record that cancels the previous connection's orders, if they are still live.

        Publish it before the record from `begin`.
        """
        previous_token, good_till_cancel = self._fencing_token - 1, self._settings.good_till_cancel
        return encode(DisconnectCompleted(sequence_index, last_number, previous_token, good_till_cancel))

    def on_report(self, symbol_partition: str, report: ConnectionStateReported) -> None:
        """Handle a ConnectionStateReported for this session.

        A report about an earlier connection is ignored, unless its `canceled_for` covers this connection too.
        """
        if report.fencing_token >= self._fencing_token or report.canceled_for >= self._fencing_token:
            self._reports[symbol_partition] = report

    @property
    def unanswered(self) -> list[str]:
        """The partitions that have not yet reported their state for this connection."""
        return [partition for partition, report in self._reports.items() if report is None]

    @property
    def agreed(self) -> bool:
        """Whether all partitions have answered and agree on the last cancel, so that the Logon may be answered."""
        return not self.unanswered and not self._lagging()

    @property
    def is_canceled(self) -> bool:
        """Whether a partition considered the gateway dead and canceled this connection's orders.

        The connection must then end as LOST, so that the other partitions cancel too.
        """
        latest = self._latest()
        return latest is not None and latest.canceled_for >= self._fencing_token

    def completions(self, sequence_index: int, last_number: int, timed_out: bool = False) -> list[tuple[str, bytes]]:
        """Return the records that tell the remaining partitions to cancel, if another partition has canceled.

        Each item is (partition, payload). A partition is returned only once per cancel. With `timed_out`, partitions
        that have not answered are included, so that the cancel reaches them before any new request.
        """
        latest = self._latest()
        if latest is None:
            return []
        payload = encode(DisconnectCompleted(sequence_index, last_number, latest.canceled_for, latest.good_till_cancel))
        lagging = list(self._lagging())
        if timed_out:
            lagging += self.unanswered
        due = [partition for partition in lagging if self._completed.get(partition, 0) < latest.canceled_for]
        self._completed |= dict.fromkeys(due, latest.canceled_for)
        return [(partition, payload) for partition in due]

    def end(self, end: ConnectionEnd, sequence_index: int, last_number: int) -> list[bytes]:
        """Return the disconnect records, which go to every partition.

        If the orders are to be canceled and there is no grace period, a second record tells the matchers to cancel them
        at once. Without that record, the orders would stay live until the next clock tick.
        """
        settings, token = self._settings, self._fencing_token
        cancels = settings.cancels and (end is ConnectionEnd.LOST or settings.always)
        payloads = [encode(SessionDisconnected(sequence_index, last_number, token, cancels))]
        if cancels and not settings.grace_ticks:
            payloads.append(encode(DisconnectCompleted(sequence_index, last_number, token, settings.good_till_cancel)))
        return payloads

    def _latest(self) -> ConnectionStateReported | None:
        """Return the report with the most recent cancel on disconnect, or None if no partition has canceled."""
        report = [report for report in self._reports.values() if report is not None and report.canceled_for]
        return max(report, key=lambda report: report.canceled_for, default=None)

    def _lagging(self) -> list[str]:
        latest = self._latest()
        if latest is None:
            return []
        return [
            partition
            for partition, report in self._reports.items()
            if report is not None and report.canceled_for < latest.canceled_for
        ]
