"""`ordinal run --echo`: a venue for testing FIX engines, which must be requested explicitly."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from ordinal.cli.app import run_command
from ordinal.config.loader import load_venue
from ordinal.errors import ConfigError
from tests.kit.configs import CONFIGS, DEMO
from tests.kit.running_demo import RunningVenue, ordinal, running_demo
from tests.scenarios.test_scenarios import SCENARIOS

CERTIFICATION = CONFIGS / "certification.toml"


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    with running_demo(tmp_path_factory.mktemp("echo") / "data", CERTIFICATION, None, "--echo") as venue:
        yield venue


@pytest.mark.parametrize(("session", "transcripts"), [("FIRM-1", "echo"), ("TW44", "reset-on-logon")])
def test_orders_are_echoed_without_a_password(venue: RunningVenue, session: str, transcripts: str) -> None:
    directory = SCENARIOS / transcripts
    played = ordinal(
        "certify", f"127.0.0.1:{venue.port_base + 1}", "--session", session, "--target", "ISLD",
        "--script", str(directory),
    )  # fmt: skip
    expected = [f"{file.name}: PASS" for file in sorted(directory.iterdir())]
    assert (played.returncode, played.stdout.splitlines(), played.stderr) == (0, expected, "")


def test_fix_42_order_is_echoed_unchanged(venue: RunningVenue) -> None:
    played = ordinal(
        "certify", f"127.0.0.1:{venue.port_base + 1}", "--session", "FIRM-2", "--target", "ISLD",
        "--version", "FIX.4.2", "--script", str(SCENARIOS / "echo" / "reconnect.fix"),
    )  # fmt: skip
    assert (played.returncode, played.stdout, played.stderr) == (0, "reconnect.fix: PASS\n", "")


def test_echo_venue_has_two_processes_and_warns_about_passwords(venue: RunningVenue) -> None:
    assert list(venue.processes()) == ["sequencer", "gateway-1"]
    warnings = [event["event"] for event in venue.events() if event["level"] == "warning"]
    assert warnings[0] == "echo mode: orders are not matched and passwords are not checked"


@pytest.mark.parametrize(
    ("arguments", "line"),
    [
        ((str(DEMO), "--echo"),
         f"--echo: {DEMO}: disables passwords, but this venue trades; use a config without instruments and "
         "decoders, as in config/certification.toml"),
        ((str(CERTIFICATION),), f"{CERTIFICATION}: has no instruments and no decoders; add them, or pass --echo"),
    ],
)  # fmt: skip
def test_echo_flag_must_match_the_config(
    arguments: tuple[str, ...], line: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    code = run_command(["run", *arguments, "--data", str(tmp_path)])
    assert (code, capsys.readouterr().err, list(tmp_path.iterdir())) == (2, f"{line}\n", [])


@pytest.mark.parametrize(
    ("old", "new", "line"),
    [
        ("reset_on_logon = true", "throttle = true",
         "session[TW].throttle: unused; applies only to a venue with instruments"),
        ('purpose = "order_entry"', 'purpose = "drop_copy"',
         'session[FIRM-1].purpose: "drop_copy" is not allowed; allowed: order_entry'),
        ('runs = ["sequencer"]', 'runs = ["sequencer"]\nstreams_port = 9100',
         'secrets.sequencer: missing; allowed: process = "shared secret of its streams_port"'),
        ("[[participant]]",
         '[[instrument]]\nsymbol = "A"\npartition = "sym-1"\ntick = "1"\nlot = "1"\nlargest_order = 1\n[[participant]]',
         "partition.sym-1: no process runs matcher:sym-1:a or b; add at least one replica"),
    ],
)  # fmt: skip
def test_trading_options_are_rejected_in_an_echo_venue(old: str, new: str, line: str, tmp_path: Path) -> None:
    text = CERTIFICATION.read_text()
    assert old in text
    file = tmp_path / "venue.toml"
    file.write_text(text.replace(old, new, 1))
    with pytest.raises(ConfigError) as caught:
        load_venue(file)
    assert f"{file}: {line}" in caught.value.lines
