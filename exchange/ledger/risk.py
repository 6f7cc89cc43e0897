"""The risk decoder, which relays the ledger's instructions about budgets to the matchers (docs/internals/credit.md).

The transactor decides on these instructions, but cannot send them itself. It acts on input that is not durable yet, and
a matcher must never spend funds that a crash can still take back (architecture, rule 3). The risk decoder relays an
instruction only once its transaction is durable.

The decoder also relays each position that a settlement has converted to cash, so that the matcher can notify the
position's holder (decision 187).
"""

from collections.abc import Iterator, Mapping

from exchange.decoding.decoder import Part
from exchange.records.codec import DECODE_ERRORS, encode
from exchange.records.ledger.names import TRANSACTIONS
from exchange.records.ledger.transactions import OWN_SOURCE, decode_transaction
from exchange.records.positions import Outputs
from exchange.records.trading.credit import CREDIT, RelayedEffect
from exchange.runtime.times import UtcNs

VERSION = 5
"""Increment when the output or snapshot bytes of the risk decoder change (docs/internals/decoder-versions.md)."""

_OWN_SOURCE = OWN_SOURCE.encode()
"""Bytes that occur in every transaction that adjusts budgets or converts positions.

A payload without them has nothing to relay, so the decoder skips it without decoding it.
"""


class RiskDecoder:
    """The decoder of kind `risk` for the clearing partition; see exchange.decoding.decoder.Decoder."""

    kind = "risk"
    version = str(VERSION)

    def reads(self, stream: str) -> bool:
        """Return True for transactions."""
        return stream == TRANSACTIONS

    def apply(
        self, position: int, stream: str, stream_position: int, event_time: UtcNs, now: UtcNs, payload: bytes
    ) -> Outputs:
        """Return the effects of a transaction that concern a matcher. Ignore a malformed record."""
        if _OWN_SOURCE not in payload:
            return ()
        try:
            effects = decode_transaction(payload).details.effects
        except DECODE_ERRORS:
            return ()
        return [((each.partition, CREDIT), encode(each)) for each in effects if isinstance(each, RelayedEffect)]

    def reject_quarantined(
        self, position: int, stream: str, stream_position: int, event_time: UtcNs, now: UtcNs, payload: bytes
    ) -> Outputs:
        """Emit no reject for a quarantined transaction, because it has no sender to notify."""
        return ()

    def snapshot(self) -> Iterator[Part]:
        """Yield an empty part, because there is no state."""
        yield Part("state", immutable=False, encode=lambda: encode(()))

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Do nothing, because there is no state."""
