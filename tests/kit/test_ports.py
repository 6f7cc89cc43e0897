"""No test can reach a demo that the user is running."""

import socket
from pathlib import Path

import pytest

from tests.kit.configs import SINGLE
from tests.kit.ports import HOST
from tests.kit.program import ordinal


@pytest.mark.parametrize("call", ["bind", "connect", "connect_ex"])
def test_default_port_is_forbidden(call: str) -> None:
    with socket.socket() as probe, pytest.raises(AssertionError, match="port 9080 belongs to the user's demo"):
        getattr(probe, call)((HOST, 9080))


@pytest.mark.long
def test_default_port_is_forbidden_in_a_command(tmp_path: Path) -> None:
    (tmp_path / "has-run").touch()
    done = ordinal("admin", str(SINGLE), "kill", "venue", "--data", str(tmp_path))
    assert "port 9001 belongs to the user's demo" in done.stderr
