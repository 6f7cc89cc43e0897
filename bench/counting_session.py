"""A session that only counts reports, for drop copies."""

import asyncio
import socket

from tests.kit.load.client import LoadSession


def count_reports(data: bytes) -> int:
    """Count the ExecutionReport(8) and OrderCancelReject(9) messages in `data`."""
    return data.count(b"\x0135=8\x01") + data.count(b"\x0135=9\x01")


class CountingSession(LoadSession):
    """Reads as fast as possible and keeps only the number of reports `received`."""

    def __init__(self, comp_id: str) -> None:
        super().__init__(comp_id)
        self.received = 0

    def data_received(self, data: bytes) -> None:
        """See LoadSession."""
        data = self._complete_messages(data)
        reports = count_reports(data)
        self.received += reports
        if reports != data.count(b"8=FIX.4.4\x01"):  # over twice as fast as counting trailers
            self._handle_administrative(data)

    def set_low_water_mark(self, size: int) -> None:
        """Read only once `size` bytes have arrived, which saves wake-ups."""
        self._transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, size)


async def connect[Session: LoadSession](session: Session, host: str, port: int) -> Session:
    """Connect a session and return it, without waiting for the Logon reply."""
    await asyncio.get_running_loop().create_connection(lambda: session, host, port)
    return session
