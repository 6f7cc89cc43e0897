"""What a gateway writes about its sessions' connections, and what it concludes from the answers. Pure.

Matchers cancel on disconnect, each by its own sequence (exchange.symbol_partition.matching.connection_tracker). So one may have canceled
for a presence that another holds for void, because the new logon came there first. Whoever owns the session finds that
out before it answers the Logon, and has the others follow: canceled for in every partition, or in none.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from enum import Enum

from exchange.records.codec import encode
from exchange.records.trading.connection_state import (
    disconnect_completed,
    session_connected,
    session_disconnected,
)
from exchange.records.trading.trade_tape import ConnectionStateReported
from gateway.fix.codec.fields import Fields


class ConnectionEnd(Enum):
    """How a connection ended."""

    LOST = "lost"
    """The socket broke, the peer was silent, or the gateway cut it off: too slow, or too many orders."""
    LOGOUT = "logout"
    """The member said Logout."""
    RESET = "reset"
    """A scheduled reset, or one by the operator."""
    STOP = "stop"
    """The venue or the gateway stops as planned."""


@dataclass(frozen=True, slots=True)
class DisconnectTerms:
    """What is agreed with a session for its disconnects.

    `cancels` turns cancel on disconnect on, `grace_ticks` after it; `good_till_cancel` includes such orders; `always`
    has every end of a connection count as a disconnect, a Logout too.
    """

    cancels: bool = False
    grace_ticks: int = 50
    good_till_cancel: bool = False
    always: bool = False

    def at_logon(self, fields: Fields) -> "DisconnectTerms":
        """The terms of this connection: CancelOnDisconnect(8013) in the Logon turns them on or off."""
        return replace(self, cancels=fields[b"8013"] == b"Y") if b"8013" in fields else self


class SessionConnectionState:
    """One presence of a session at this gateway, in all `partitions`. Payloads go to the session's order streams.

    `fencing_token` is the session journal's; the session epoch and `last_number` are those of the last client message.
    """

    def __init__(self, partitions: Iterable[str], terms: DisconnectTerms, fencing_token: int) -> None:
        self._terms = terms
        self._fencing_token = fencing_token
        self._told: dict[str, ConnectionStateReported | None] = dict.fromkeys(partitions)
        self._completed: dict[str, int] = {}

    def begin(self, gateway: str, life: int, session_epoch: int, last_number: int) -> bytes:
        """What every partition gets before the Logon is answered."""
        terms = self._terms
        return encode(
            session_connected(
                session_epoch, last_number, self._fencing_token, gateway, life, terms.cancels, terms.grace_ticks,
                terms.good_till_cancel,
            )
        )  # fmt: skip

    def extend(self, symbol_partition: str) -> None:
        """One more partition gets what `begin` gives."""
        self._told.setdefault(symbol_partition, None)

    def told(self, symbol_partition: str, fields: tuple[object, ...]) -> None:
        """A ConnectionStateReported of this session. What was told to an earlier presence says nothing yet."""
        told = ConnectionStateReported(*fields)  # type: ignore[arg-type]
        if told.fencing_token >= self._fencing_token or told.canceled_for >= self._fencing_token:
            self._told[symbol_partition] = told

    @property
    def silent(self) -> list[str]:
        """The partitions that have not answered."""
        return [partition for partition, told in self._told.items() if told is None]

    @property
    def agreed(self) -> bool:
        """Whether all partitions have canceled for the same disconnects: the Logon may be answered."""
        return not self.silent and not self._behind()

    @property
    def is_void(self) -> bool:
        """Whether a partition has canceled for this very presence: it took the gateway for dead.

        The connection is to be ended as LOST, so that the others do the same.
        """
        latest = self._latest()
        return latest is not None and latest.canceled_for >= self._fencing_token

    def completions(self, session_epoch: int, last_number: int, waited: bool = False) -> list[tuple[str, bytes]]:
        """(partition, payload) to write where orders still live that have been canceled elsewhere; each is given once.

        `waited` says that no more is waited for silent partitions. They get theirs now, before anything newer.
        """
        latest = self._latest()
        if latest is None:
            return []
        payload = encode(disconnect_completed(session_epoch, last_number, latest.canceled_for, latest.good_till_cancel))
        behind = [*self._behind(), *(self.silent if waited else ())]
        due = [partition for partition in behind if self._completed.get(partition, 0) < latest.canceled_for]
        self._completed |= dict.fromkeys(due, latest.canceled_for)
        return [(partition, payload) for partition in due]

    def end(self, end: ConnectionEnd, session_epoch: int, last_number: int) -> bytes:
        """What every partition gets when the connection has ended."""
        cancels = self._terms.cancels and (end is ConnectionEnd.LOST or self._terms.always)
        return encode(session_disconnected(session_epoch, last_number, self._fencing_token, cancels))

    def _latest(self) -> ConnectionStateReported | None:
        """What the partition says that has canceled for the latest presence, None if none has for any."""
        told = [told for told in self._told.values() if told is not None and told.canceled_for]
        return max(told, key=lambda told: told.canceled_for, default=None)

    def _behind(self) -> list[str]:
        latest = self._latest()
        if latest is None:
            return []
        return [
            partition
            for partition, told in self._told.items()
            if told is not None and told.canceled_for < latest.canceled_for
        ]
