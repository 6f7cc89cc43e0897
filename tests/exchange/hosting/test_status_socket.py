"""Reading a status socket."""

import socket
from pathlib import Path

import pytest

from exchange.runtime.operating_system import unix_address
from exchange.telemetry.status_socket import read_status
from tests.kit.macos import needs_linux


@needs_linux
async def test_a_process_with_a_full_listen_backlog_is_silent_and_not_absent(tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as listener, unix_address(tmp_path / "s.sock") as address:
        listener.bind(address)
        listener.listen(1)
        for _ in range(5):
            with pytest.raises(TimeoutError):
                await read_status(tmp_path / "s.sock", 0.001)
