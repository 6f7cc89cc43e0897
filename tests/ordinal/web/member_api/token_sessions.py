"""A member token's session on a venue in the test's process."""

from typing import Any

from exchange.records.trading.entities import Session
from exchange.records.trading.reference_data import SessionSet
from gateway.transport.hop import locate_hop_socket
from ordinal.http.tokens import hash_token
from ordinal.web.member_api.gateways import Gateways
from tests.kit.in_process_venue import Venue
from tests.kit.waiting import until

SESSION, SECRET = "acme@monitor", "secret"
PASSWORD = f"$sha256${hash_token(SECRET)}"


async def add_token_session(running: Venue, monitor: str = "monitor", comp_id: str = SESSION, **keys: Any) -> Gateways:
    """Add or change a session, and return the gateways as `monitor` reaches them."""
    session = Session(comp_id=comp_id, participant="ACME", home_partition="sym-1", mass_cancel="participant", **keys)
    await running.publish(SessionSet(session, PASSWORD))
    await until(lambda: comp_id in running.fix_port().registry.sessions)
    return Gateways("ORDINAL", monitor, [("gateway-1", locate_hop_socket(running.directory, "gateway-1"))])
