"""Enters safe mode, in which the venue waits for its operator (docs/venue/safe-mode.md).

Safe mode is a record of the plan log. It reaches each component before that component can act:

- The HTTP servers read it from the plan log, together with the tokens. So no server accepts a token before it knows the
  mode.
- Matchers and gateways receive it as reference data, which a start publishes before it lets any clock or gateway run.
- The ledger needs no record. Only the ledger service submits operations, and that service knows whether an operation
  comes from a token or from the host's command line.
"""

from pathlib import Path

from exchange.hosting.safe_mode_request import load_request
from exchange.records.partitions import COMMAND
from exchange.records.trading.reference_data import SafeModeSet
from exchange.telemetry.status import SafeModeStatus
from ordinal.admin.attribution import Attribution, encode_checked
from ordinal.admin.operator_peer import OperatorPeer, operator_peer
from ordinal.admin.plans.notices import Notice, publish_notices
from ordinal.admin.plans.writer import VenueWriter
from ordinal.config.venue import Venue
from ordinal.monitor.safe_mode import summarize_safe_mode

_ENTERED = "SAFE_MODE", "Nothing trades and no money moves until the operator ends safe mode. Cancels are accepted."
_LEFT = "SAFE_MODE_ENDED", "Orders are accepted again, and resting orders can trade. Halts stay in force."


async def enter_safe_mode(peer: OperatorPeer, writer: VenueWriter, attribution: Attribution) -> None:
    """Commit the record that enters safe mode, and tell the members. Do nothing if the venue is in safe mode.

    The caller must claim the plan log before this call, and reconcile the partitions after it.
    """
    if record := await record_safe_mode(peer, writer, attribution):
        await tell_members(peer, writer, record)


async def record_safe_mode(peer: OperatorPeer, writer: VenueWriter, attribution: Attribution) -> SafeModeSet | None:
    """Commit the record that enters safe mode, and return it. Return None if the venue is in safe mode."""
    if writer.log.state.safe_mode is not None:
        return None
    record = SafeModeSet(active=True, who=attribution.who, why=attribution.why)
    encode_checked(record)
    await writer.commit(peer, [record])
    return record


async def tell_members(peer: OperatorPeer, writer: VenueWriter, record: SafeModeSet) -> None:
    """Publish a change of the mode as news for all. The reason is not included, because it may describe a break-in."""
    await publish_notices(peer, writer.log.state, [Notice(*(_ENTERED if record.active else _LEFT), record.who)])


async def enter_if_requested(peer: OperatorPeer, writer: VenueWriter) -> None:
    """Call `enter_safe_mode` if `restore` or `accept-loss` has left a request for it in the data directory."""
    if (request := load_request(peer.data_dir)) is not None:
        await enter_safe_mode(peer, writer, Attribution(request.who, request.why))


async def fetch_safe_mode(venue: Venue, data_dir: Path) -> SafeModeStatus | None:
    """Return the status of safe mode, or None if the venue is not in safe mode. Raises UnreachableError."""
    async with operator_peer(venue, data_dir, COMMAND) as peer:
        return summarize_safe_mode(await VenueWriter(venue, data_dir).log.update(peer))
