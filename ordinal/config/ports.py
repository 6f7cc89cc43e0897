"""The ports on which processes listen. Config keys, validation and the process plan derive from this table."""

from typing import NamedTuple


class PortKind(NamedTuple):
    """A kind of port, and the role that listens on it. If `required`, every process with that role needs the port."""

    name: str
    role: str
    required: bool = False

    @property
    def key(self) -> str:
        """The key of the port's number in `[process.NAME]`."""
        return f"{self.name}_port"


PORTS = (
    PortKind("order_entry", "gateway"),
    PortKind("drop_copy", "gateway"),
    PortKind("market_data", "gateway"),
    PortKind("ledger", "ledger", required=True),
    PortKind("http", "monitor", required=True),
    PortKind("public", "monitor"),
    PortKind("streams", "sequencer"),
)

NODE_PORTS = ("nats_port", "route_port")
"""The keys of `[node.NAME]` for the ports of the node's NATS server: for clients, and for the other servers."""

FIX_PORTS = tuple(port for port in PORTS if port.role == "gateway")
PURPOSES = tuple(port.name for port in FIX_PORTS)
"""The values of a session's `purpose`, which names the FIX port that it uses."""
