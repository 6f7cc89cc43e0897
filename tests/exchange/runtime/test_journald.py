"""Lines for journald begin with their priority, and those for any other reader do not."""

import json
import os
import socket
import subprocess
import sys
from pathlib import Path

from tests.kit.program import ORDINAL

SERVER = """
import logging, sys
from exchange.telemetry.log import logger, set_up_server_logging
from ordinal.cli.dropcopy_output import LogFormatter
set_up_server_logging("test")
logger().info("first")
logger().warning("second")
logger().error("third", reason="two\\nlines")
print("a", "notice\\nof two lines", file=sys.stderr)
logging.getLogger("library").warning("from a library")
handler = logging.StreamHandler()
handler.setFormatter(LogFormatter())
logging.basicConfig(handlers=[handler], level="INFO")
logging.info("ingester")
logging.error("ingester")
raise ValueError("last")
"""


def run_in_unit(*command: str | Path, is_redirected: bool = False) -> tuple[list[str], str]:
    """Run a command as systemd does. Return the lines for journald, and those of a redirected stderr."""
    journald, stream = socket.socketpair()
    with journald, journald.makefile() as received:
        with stream:
            status = os.fstat(stream.fileno())
            environment = os.environ | {"JOURNAL_STREAM": f"{status.st_dev}:{status.st_ino}"}
            stderr = subprocess.PIPE if is_redirected else stream.fileno()
            done = subprocess.run(
                command, stdout=stream.fileno(), stderr=stderr, env=environment, text=True, check=False
            )
        return received.read().splitlines(), done.stderr


def test_every_kind_of_output_has_its_priority() -> None:
    lines, _ = run_in_unit(sys.executable, "-c", SERVER)
    events = [(line[:3], json.loads(line[3:])["event"]) for line in lines[:3]]
    assert events == [("<6>", "first"), ("<4>", "second"), ("<3>", "third")]
    assert lines[3:6] == ["<4>a notice", "<4>of two lines", "<4>from a library"]
    assert [(line[:3], line.split()[1]) for line in lines[6:8]] == [("<6>", "INFO"), ("<3>", "ERROR")]
    assert ({line[:3] for line in lines[8:]}, lines[-1]) == ({"<3>"}, "<3>ValueError: last")


def test_redirected_output_has_no_prefix_even_in_a_unit() -> None:
    lines, redirected = run_in_unit(
        sys.executable, "-c", f"{SERVER.partition('raise')[0]}print('a')", is_redirected=True
    )
    assert (lines, [line for line in redirected.splitlines() if line.startswith("<")]) == (["<6>a"], [])


def test_reason_for_a_failed_start_is_an_error(tmp_path: Path) -> None:
    (line,), _ = run_in_unit(ORDINAL, "run", tmp_path / "venue.toml")
    assert line.startswith(f"<3>{tmp_path}/venue.toml: ")
