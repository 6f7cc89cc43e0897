"""Enters safe mode, in which the venue waits for its operator (docs/venue/safe-mode.md).

Safe mode is a record of the plan log. The HTTP servers read it there, together with the tokens, so none of them knows a
token without knowing the mode. Matchers and gateways receive it as reference data, which a start publishes before it
releases any clock or gateway. The ledger needs no record: only its service submits operations, and that knows whether
a token or the host's command line has sent one.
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
    """Commit the record, unless the venue is in safe mode.

    The caller claims the plan log before, and reconciles after.
    """
    if writer.log.state.safe_mode is not None:
        return
    record = SafeModeSet(active=True, who=attribution.who, why=attribution.why)
    encode_checked(record)
    await writer.commit(peer, [record])
    await tell_members(peer, writer, record)


async def tell_members(peer: OperatorPeer, writer: VenueWriter, record: SafeModeSet) -> None:
    """Publish a change of the mode as news for all. The reason is not included, because it may describe a break-in."""
    await publish_notices(peer, writer.log.state, [Notice(*(_ENTERED if record.active else _LEFT), record.who)])


async def enter_if_requested(peer: OperatorPeer, writer: VenueWriter) -> None:
    """Do as `enter_safe_mode` if `restore` or `accept-loss` has left a request."""
    if (request := load_request(peer.data_dir)) is not None:
        await enter_safe_mode(peer, writer, Attribution(request.who, request.why))


async def fetch_safe_mode(venue: Venue, data_dir: Path) -> SafeModeStatus | None:
    """Return what is in force, or None if the venue is not in safe mode. Raises UnreachableError."""
    async with operator_peer(venue, data_dir, COMMAND) as peer:
        return summarize_safe_mode(await VenueWriter(venue, data_dir).log.update(peer))
