"""The console: a single HTML status page, for use without a dashboard."""

from collections.abc import Mapping

from jinja2 import Environment, PackageLoader, StrictUndefined

from exchange.telemetry.health import Health
from exchange.telemetry.status import DecoderHostStatus, GatewayStatus, SequencerStatus
from operations.monitoring.rejected_logons import group_rejected_logons
from operations.monitoring.status_poller import PollResult, select_statuses

# Autoescaping is required: rejected logons contain text from unauthenticated peers.
_TEMPLATE = Environment(
    loader=PackageLoader("operations.monitoring"),
    autoescape=True,
    undefined=StrictUndefined,
    trim_blocks=True,
    lstrip_blocks=True,
).get_template("console.html")


def console_page(venue: str, polled: Mapping[str, PollResult], health: Health) -> str:
    """Render the page as HTML. It reloads every two seconds."""
    gateways = select_statuses(polled, GatewayStatus).values()
    return _TEMPLATE.render(
        venue=venue,
        health=health,
        partitions=[row for status in select_statuses(polled, SequencerStatus).values() for row in status.partitions],
        decoders=[row for status in select_statuses(polled, DecoderHostStatus).values() for row in status.decoders],
        sessions=[row for status in gateways for row in status.sessions],
        rejected_logons=group_rejected_logons(row for status in gateways for row in status.rejected_logons),
    )
