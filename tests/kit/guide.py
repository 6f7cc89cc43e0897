"""Follows a page of the documentation as its reader would: in a terminal, one code block after the other.

The commands run as printed, except that the default ports (9001, 9080 and so on) are moved to free ones.
"""

import os
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from tests.kit.ports import PORT_OFFSETS, free_port_base
from tests.kit.program import ORDINAL, find_command_server
from tests.tidy.sources import ROOT

if TYPE_CHECKING:  # only the long tests install Playwright
    from playwright.async_api import Page

TIMEOUT_S = 600
_BLOCK = re.compile(r"^```(\w*)\n(.*?)^```", re.DOTALL | re.MULTILINE)
_DEFAULT_PORT = re.compile(r"(?<![\d.,])90(00|01|02|03|70|80)(?!\d|\.\d)")


class Guide:
    """A page whose code blocks a test takes, section by section."""

    def __init__(self, path: str) -> None:
        """Read the page at `path`, which is relative to the repository's root."""
        self._text = (ROOT / path).read_text()
        self._taken: set[str] = set()

    def take(self, heading: str, language: str = "sh") -> list[str]:
        """Return the code blocks in one language under a second-level heading."""
        section = self._text.split(f"\n## {heading}\n")[1].partition("\n## ")[0]
        blocks = [code for name, code in _BLOCK.findall(section) if name == language]
        self._taken.update(blocks)
        return blocks

    def list_untested(self) -> list[str]:
        """Return the commands and programs that were never taken."""
        blocks = [code for name, code in _BLOCK.findall(self._text) if name in ("sh", "python")]
        return [code for code in blocks if code not in self._taken]


class Terminal:
    """A shell in the reader's directory, with this Python's environment activated.

    Its `ordinal` is a fork of the command server, unless the test has the fixture `real_starts`.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.port_base = free_port_base(PORT_OFFSETS)
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
        self.environment["PIP_COMPILE"] = "0"  # half the time of an installation, mostly for modules that stay unused
        self.environment["PATH"] = f"{Path(sys.executable).parent}:{os.defpath}"
        if server := find_command_server(None):
            self.environment["PATH"] = f"{server.write_stand_in(ORDINAL)}:{self.environment['PATH']}"

    def move_ports(self, text: str) -> str:
        """Replace the default ports in `text` with those of this terminal."""
        return _DEFAULT_PORT.sub(lambda port: str(self.port_base + int(port[1])), text)

    def save(self, name: str, text: str) -> None:
        """Write a file that the guide tells its reader to create."""
        (self.directory / name).write_text(self.move_ports(text))

    def run(self, commands: str) -> str:
        """Run commands, which must succeed, and return their standard output."""
        done = subprocess.run(
            ["sh", "-ec", self.move_ports(commands)],
            cwd=self.directory,
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        assert done.returncode == 0, f"{commands}\n{done.stdout}{done.stderr}"
        return done.stdout

    @contextmanager
    def keep_running(self, command: str, ready: str = "Ctrl-C stops it") -> Iterator[str]:
        """Run a command as in a second terminal, and press Ctrl-C at the end of the block.

        The block begins when a line of the standard output contains `ready`, and gets the output up to that line.
        """
        log = self.directory / "stderr.log"
        arguments = shlex.split(self.move_ports(command))
        with (
            log.open("a") as errors,
            subprocess.Popen(
                arguments, cwd=self.directory, env=self.environment, stdout=subprocess.PIPE, stderr=errors, text=True
            ) as process,
        ):
            try:
                output = ""
                while ready not in output:
                    line = process.stdout.readline()
                    assert line, f"{command} ended:\n{output}{log.read_text()}"
                    output += line
                yield output
            finally:
                process.send_signal(signal.SIGINT)
                process.communicate()
        assert process.returncode == 0, log.read_text()

    @contextmanager
    def serve(self, command: str) -> Iterator[str]:
        """Keep a venue, a sandbox or a game running on this terminal's ports, and give the block its greeting."""
        with self.keep_running(f"{command.strip()} --port-base 9000") as greeting:
            yield greeting


async def take_picture(page: Page, name: str) -> None:
    """Replace docs/images/`name` with a screenshot of the page, but only in `make pictures`."""
    if os.environ.get("TAKE_PICTURES"):
        await page.screenshot(path=ROOT / "docs" / "images" / name)
