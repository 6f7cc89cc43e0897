"""The commands of docs/venue/tutorial.md work as written, from a wheel in an empty directory."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.kit.ports import PORT_OFFSETS, free_port_base
from tests.kit.quickfix_binding import needs_quickfix
from tests.processes.wheel import build_wheel
from tests.tidy.sources import ROOT

pytestmark = pytest.mark.long

GUIDE = (ROOT / "docs" / "venue" / "tutorial.md").read_text()
TIMEOUT_S = 600
RUN = "ordinal run\n"


def blocks(heading: str, language: str = "sh") -> list[str]:
    """Return the code blocks of one section of the guide."""
    section = GUIDE.split(f"\n## {heading}\n")[1].partition("\n## ")[0]
    return re.findall(f"```{language}\n(.*?)```", section, re.DOTALL)


class Terminal:
    """A shell in the operator's directory, with nothing of this repository on its paths."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
        self.environment["PATH"] = f"{Path(sys.executable).resolve().parent}:{os.defpath}"

    def run(self, commands: str) -> str:
        """Run commands, which must succeed, and return their output."""
        done = subprocess.run(
            ["sh", "-ec", commands], cwd=self.directory, env=self.environment, capture_output=True, text=True,
            timeout=TIMEOUT_S, check=False,
        )  # fmt: skip
        assert done.returncode == 0, f"{commands}\n{done.stdout}{done.stderr}"
        return done.stdout

    @contextmanager
    def venue(self) -> Iterator[None]:
        """Keep `ordinal run` open inside the block, then press Ctrl-C."""
        log = self.directory / "venue.log"
        with (
            log.open("a") as errors,
            subprocess.Popen(
                RUN.split(), cwd=self.directory, env=self.environment, stdout=subprocess.PIPE, stderr=errors, text=True
            ) as process,
        ):
            try:
                assert "Ctrl-C stops it\n" in process.stdout, log.read_text()
                yield
            finally:
                process.send_signal(signal.SIGINT)
        assert process.returncode == 0, log.read_text()


@pytest.fixture
def terminal(tmp_path: Path) -> Terminal:
    """Follow the guide up to the first start. Only the ports and the stall timeout differ from it."""
    terminal = Terminal(tmp_path / "operator")
    build_wheel(tmp_path / "sources", terminal.directory)
    terminal.run(*blocks("Install"))
    terminal.environment["PATH"] = f"{terminal.directory}/.venv/bin:{os.defpath}"
    terminal.run(*blocks("Create the venue"))
    base, config = free_port_base(PORT_OFFSETS), terminal.directory / "venue.toml"
    text = config.read_text().replace("port_base = 9000", f"port_base = {base}")
    config.write_text(text + "\n[limits]\nstall_timeout_ms = 120_000\n")
    (settings,), (program,) = blocks("Trade with QuickFIX", "ini"), blocks("Trade with QuickFIX", "python")
    (terminal.directory / "quickfix.cfg").write_text(settings.replace("=9001", f"={base + 1}"))
    (terminal.directory / "order.py").write_text(program)
    return terminal


@needs_quickfix
def test_guide_works_from_a_wheel(terminal: Terminal) -> None:
    start, status = blocks("Start the venue")
    backup, restore, reopen = blocks("Back up and restore")
    assert start == RUN and restore.endswith(RUN)
    with terminal.venue():
        assert terminal.run(status).startswith("health: ")
        traded = terminal.run("".join(blocks("Trade with QuickFIX")))
        changed = terminal.run(*blocks("Change the tick size"))
        found = terminal.run(*blocks("Find a rejected order"))
        backed_up = terminal.run(backup)
        lost = terminal.run("python order.py ACME-1 L1 sell 0.1 60000.50; python order.py BOLT-1 L2 buy 0.1 60000.50")
    terminal.run(restore.removesuffix(RUN))
    with terminal.venue():
        reopened = terminal.run(reopen)

    assert re.findall(r"11=(\w+) 37=\S+ 150=0", traded) == ["S1", "B1"]
    assert "60000.00 0.3000 1" in " ".join(traded.split())
    assert "BTC 100.20000000" in " ".join(traded.split())
    plan = 'instrument[BTC/USD].tick: "0.01" -> "0.50"\ninstrument[BTC/USD]: cancels 1 resting order\n'
    applied = plan.replace("1 resting order", "its resting orders")
    assert f"{plan}dry run: nothing was changed\n{applied}published: " in changed
    report, received, sent = found.splitlines()
    assert report.endswith(
        "150=8 58=PRICE_OFF_TICK: Price(44) is not a multiple of the tick (60000.25; tick size 0.50)"
    )
    assert " in  NewOrderSingle(D) " in received and " ClOrdID(11)=S2 " in received
    assert " out ExecutionReport(8) " in sent and " ExecType(150)=8(REJECTED) " in sent
    assert backed_up.count("no difference") == 2
    lost_ids = [int(number) for number in re.findall(r"11=L\d 37=sym-1-(\d+) 150=0", lost)]
    (new_id,) = re.findall(r"11=S3 37=sym-1-(\d+) 150=0", reopened)
    assert len(lost_ids) == 2 and int(new_id) > 10**15 > max(lost_ids)
    assert "no difference" in reopened.splitlines()[-1]
