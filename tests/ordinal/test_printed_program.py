"""The examples in fix.md, engines.md and certification.md work as printed."""

import re
import subprocess
import sys
from pathlib import Path

from ordinal.gateway.fix.dictionary.tags import Version
from tests.kit.configs import CONFIGS, SINGLE
from tests.kit.operations import run_admin
from tests.kit.program import ordinal
from tests.kit.quickfix_binding import needs_quickfix
from tests.kit.running_venue import running_venue
from tests.kit.stock_quickfix import StockClient
from tests.kit.waiting import DEADLINE_S

ROOT = CONFIGS.parent


@needs_quickfix
def test_documented_quickfix_program_logs_on_and_prints_its_report(tmp_path: Path) -> None:
    guide = (ROOT / "docs" / "reference" / "fix.md").read_text()
    (settings,) = re.findall(r"```\n(\[DEFAULT\]\n.*?)```", guide, re.DOTALL)
    (program,) = re.findall(r"```python\n(.*?)```", guide, re.DOTALL)
    with running_venue(tmp_path / "data", SINGLE) as venue:
        (tmp_path / "ordinal.cfg").write_text(settings.replace("=9001\n", f"={venue.order_entry_port}\n"))
        done = subprocess.run(
            [sys.executable, "-c", program],
            cwd=tmp_path,
            capture_output=True,
            text=True,
            timeout=DEADLINE_S,
            check=False,
        )
    assert (done.returncode, done.stderr) == (0, "")
    logged_on, accepted = done.stdout.splitlines()
    assert logged_on == "logged on"
    assert re.sub(r"(?<= )(9|52|11|17|37|60|10)=\S+ ", "", accepted) == (
        "8=FIX.4.4 35=8 34=2 49=ORDINAL 56=ACME-2 6=0 14=0 38=10 39=0 40=2 44=10.40 54=1 55=ALFA 59=0 150=0 151=10 "
    )


def test_documented_settings_trade_in_every_version_and_survive_a_reset(tmp_path: Path) -> None:
    printed = re.findall(
        r"^ordinal (dictionary .*) \.$", (ROOT / "docs" / "testing" / "engines.md").read_text(), re.MULTILINE
    )
    assert [ordinal(*command.split(), str(tmp_path)).returncode for command in printed] == [0, 0, 0]
    with running_venue(tmp_path / "data", SINGLE) as venue:
        for version, session in zip(Version, ("ACME-1", "ACME-2", "BOLT-1"), strict=True):
            connection = tmp_path, venue.order_entry_port, session
            with StockClient(*connection, reset="N", stored=True, version=version, dictionaries=tmp_path) as client:
                client.send("D", {11: session, 21: "1", 55: "ALFA", 54: "1", 38: "10", 40: "2", 44: "9.90"})
                reports = [client.report()]
                reset = run_admin(venue, "session", "reset", session)
                assert (reset.returncode, reset.stderr) == (0, "")
                client.wait_for("logout")
                client.wait_for("logon")
                client.send("F", {11: f"{session}-C", 41: session, 55: "ALFA", 54: "1", 38: "10"})
                reports += [client.report(), client.report()]
                assert client.rejected == []
            assert [(report[11], report[150], report.get(97)) for report in reports] == [
                (session, "0", None), (session, "0", "Y"), (f"{session}-C", "4", None),
            ]  # fmt: skip


def test_documented_order_transcript_passes_repeatedly(tmp_path: Path) -> None:
    (transcript,) = re.findall(
        r"### With orders\n.*?```\n(.*?)```", (ROOT / "docs" / "testing" / "certification.md").read_text(), re.DOTALL
    )
    (tmp_path / "order.fix").write_text(transcript)
    with running_venue(tmp_path / "data", SINGLE) as venue:
        address, script = f"127.0.0.1:{venue.order_entry_port}", str(tmp_path / "order.fix")
        who = ("--session", "ACME-1", "--password", "demo")
        played = [ordinal("certify", address, "--script", script, *who) for _ in range(2)]
    assert [(done.returncode, done.stdout, done.stderr) for done in played] == [(0, "order.fix: PASS\n", "")] * 2
