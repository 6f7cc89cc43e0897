"""Fetches the status of a venue's processes by name, on either engine."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from exchange.hosting.process_config import ProcessConfig
from exchange.telemetry.status import StatusDocument
from exchange.telemetry.status_socket import fetch_status

NODE = "node"
"""The name of a supervisor's status socket."""


def name_supervisor(node: str | None) -> str:
    """Return the name under which a node's supervisor is fetched. `node` is None on the local engine."""
    return NODE if node is None else f"{NODE} {node}"


class StatusClient:
    """Reads the status sockets in `run_dir`."""

    def __init__(self, run_dir: Path) -> None:
        self._run_dir = run_dir

    @property
    def reason(self) -> str:
        """The reason that other nodes cannot be asked, or ""."""
        return ""

    async def fetch(self, name: str, timeout_s: float = 2.0) -> StatusDocument:
        """Fetch a process's status. Raises OSError if it does not respond, and ValueError if it is malformed."""
        return await fetch_status(self._run_dir / f"{name}.sock", timeout_s)


@asynccontextmanager
async def open_status_client(config: ProcessConfig) -> AsyncIterator[StatusClient]:
    """Yield a client that reaches every process of the venue."""
    yield StatusClient(Path(config.run_dir))
