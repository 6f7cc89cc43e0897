"""Decoder activation: one version produces output at a time, and the next takes over at a recorded position."""

import json
import re
import signal
import subprocess
import time
from pathlib import Path
from typing import Any

import pytest

from exchange.decoding.checkpoints.checkpointer import SOURCE_DIGEST
from exchange.matching.matcher import VERSION, Matcher
from tests.kit.configs import DEMO, SINGLE, write_demo
from tests.kit.fix_client import FixClient, values
from tests.kit.operations import run_admin
from tests.kit.program import ORDINAL, checkout, environment, ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.long

MATCHER = "exchange/matching/matcher.py"
RULE = "        if isinstance(record, NewOrder):\n"
REJECT_QUANTITY_13 = f"""\
        if isinstance(record, NewOrder) and record.attributes.quantity == 13:
            from exchange.matching.order_validation import Reject, RejectReason
            self._orders._reject_order(source, record, Reject(RejectReason.QUANTITY_TOO_LARGE))
            return outputs
{RULE}"""
NEXT_VERSION = (f"\nVERSION = {VERSION}\n", f"\nVERSION = {VERSION + 1}\n")


def decisions(data: Path, decoder: str = "matcher") -> list[tuple[str, dict[str, Any]]]:
    """Return the command partition's decisions about a decoder of sym-1."""
    tail = ordinal("tail", str(DEMO), "command", "--stream", "operator", "--json", "--data", str(data))
    payloads = [(line["kind"], line["payload"]) for line in map(json.loads, tail.stdout.splitlines())]
    return [entry for entry in payloads if (entry[1]["decoder"], entry[1]["partition"]) == (decoder, "sym-1")]


async def submit_order(client: FixClient, cl_ord_id: str, order_text: str) -> list[str]:
    """Send an order and return the ExecType of its first report, as a list."""
    await client.order(cl_ord_id, order_text)
    return values(await client.frames(1), 150)


async def test_new_version_takes_over_where_the_previous_one_stopped(tmp_path: Path) -> None:
    other = checkout(tmp_path / "other", (MATCHER, RULE, REJECT_QUANTITY_13), (MATCHER, *NEXT_VERSION))
    data = tmp_path / "data"
    with running_venue(data, SINGLE) as venue:
        client = await venue.logged_on("ACME-1")
        assert await submit_order(client, "A1", "buy 13 ALFA 9.90") == ["0"]
        client.close()
    with running_venue(data, SINGLE, sources=other) as venue:
        client = await venue.logged_on_again(client)
        assert await submit_order(client, "A2", "buy 13 ALFA 9.90") == ["8"]
        assert await submit_order(client, "A3", "sell 12 ALFA 9.90") == ["0"]
        assert values(await client.frames(2), 11) == ["A1", "A3"], "the previous version's book is restored"
        client.close()
    first, second = decisions(data)
    assert first == ("decoder_activated", {
        "decoder": "matcher", "partition": "sym-1", "position": 0, "version": Matcher.version, "who": "config",
        "why": "installed", "source_digest": SOURCE_DIGEST,
    })  # fmt: skip
    assert second[1]["version"] == str(VERSION + 1)
    assert second[1]["source_digest"] != SOURCE_DIGEST
    assert len(decisions(data, "partitioner")) == 1, "a source change alone needs no activation"
    position = second[1]["position"]
    for sources, span, index, writer, equal in (
        (other, f"0 to {position - 1}", 0, VERSION, 3),
        (None, rf"{position} to \d+", 1, VERSION + 1, 1),
    ):
        audit = ordinal("audit", str(SINGLE), "--data", str(data), sources=sources)
        assert audit.returncode == 4
        # There is no line for sym-2: both versions produce the same bytes there, which proves all of it.
        assert re.fullmatch(
            rf"NOT PROVED: sym-1 positions {span}: sym-1 position \d+: tape\[{index}\] differs from sym-1 "
            rf"\(written by version {writer}\); run ordinal audit from a release with matcher version {writer}\n",
            audit.stderr,
        )
        assert f"sym-1 tape: {equal} records match the replay of sym-1\n" in audit.stdout


@pytest.mark.soak
async def test_version_installed_at_run_time_publishes_nothing_until_activated(
    tmp_path: Path,
) -> None:
    installed = checkout(tmp_path / "installed")
    config = write_demo(tmp_path, append="[limits]\nstall_timeout_ms = 120_000\n")  # both matchers restart at once
    with running_venue(tmp_path / "data", config, installed) as venue:
        client = await venue.logged_on("ACME-1")
        assert await submit_order(client, "A1", "buy 13 ALFA 9.90") == ["0"]
        matcher = installed / MATCHER
        matcher.write_text(matcher.read_text().replace(RULE, REJECT_QUANTITY_13).replace(*NEXT_VERSION))
        venue.kill("matcher-b")
        pause_reason = wait_until_paused(venue, "matcher:sym-1:b")
        version = pause_reason.split()[2]
        assert pause_reason == (
            f"installed version {version} is not active, {Matcher.version} is: "
            f"ordinal admin {venue.config} activate matcher sym-1 --version {version} --why TEXT --data {venue.data}"
        )
        assert await submit_order(client, "A2", "buy 13 ALFA 9.80") == ["0"], "the other replica continues"
        activate = ("activate", "matcher", "sym-1", "--why", "release")
        wrong = run_admin(venue, *activate, "--version", Matcher.version, sources=installed)
        assert (wrong.returncode, wrong.stderr) == (
            2, f"--version: {Matcher.version} is not installed here; allowed: {version}\n",
        )  # fmt: skip
        done = run_admin(venue, *activate, "--version", version, sources=installed)
        assert done.returncode == 0, done.stderr
        assert [line.split(" from position ")[0] for line in done.stdout.splitlines()] == [
            f"matcher of sym-1: version {version}", f"matcher of sym-2: version {version}",
        ]  # fmt: skip
        assert await submit_order(client, "A3", "buy 13 ALFA 9.70") == ["8"]
        await client.order("A4", "sell 26 ALFA 9.80")
        assert values(await client.frames(5), 11) == ["A4", "A1", "A4", "A2", "A4"], "the book survives"
        assert [name for name, process in venue.children().items() if process.deaths] == ["matcher-b"]
        client.close()
    assert [kind for kind, _ in decisions(venue.data)] == [
        "decoder_activated",
        "decoder_suspended",
        "decoder_activated",
    ]


def wait_until_paused(venue: RunningVenue, role: str) -> str:
    """Wait until a replica pauses because its version is inactive, and return the reason."""

    def read_reason() -> str:
        return next(check["reason"] for check in venue.report("status")["health"]["checks"] if check["name"] == role)

    return wait_until(read_reason, lambda reason: reason.startswith("installed"))


def follow_audit(data: Path, sources: Path) -> subprocess.Popen[str]:
    """Start `audit --follow` from `sources`, which compares that version with the running venue."""
    command = [ORDINAL, "audit", str(DEMO), "sym-1", "--follow", "--data", str(data)]
    return subprocess.Popen(
        command, env=environment(sources), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )


def interrupted_audit(data: Path, sources: Path) -> list[str]:
    """Return the output of an audit that Ctrl-C has stopped after it compared some records.

    The audit does not signal that it has begun, so try again with a longer delay if Ctrl-C came too early.
    """
    for delay_s in (2, 4, 8, 16):
        shadow = follow_audit(data, sources)
        time.sleep(delay_s)
        shadow.send_signal(signal.SIGINT)
        printed, _ = shadow.communicate(timeout=DEADLINE_S)
        if shadow.returncode == 0 and "below position" in printed:
            return printed.splitlines()
    raise AssertionError(printed)


async def test_version_that_does_not_reproduce_published_output_cannot_take_over(tmp_path: Path) -> None:
    other, data = (
        checkout(tmp_path / "other", (MATCHER, RULE, REJECT_QUANTITY_13), (MATCHER, *NEXT_VERSION)),
        tmp_path / "data",
    )
    with running_venue(data) as venue:
        client = await venue.logged_on("ACME-1")
        assert await submit_order(client, "A1", "buy 12 ALFA 9.90") == ["0"]
        assert re.fullmatch(r"sym-1: no difference below position \d+", interrupted_audit(data, other)[-1])
        shadow = follow_audit(data, other)
        assert await submit_order(client, "A2", "buy 13 ALFA 9.90") == ["0"]
        printed, difference = shadow.communicate(timeout=DEADLINE_S)
        assert (shadow.returncode, printed) == (1, "")
        assert [line.split()[:2] for line in difference.splitlines()] == [
            ["sym-1", "position"], ["written:", "order_accepted"], ["derived:", "order_rejected"],
        ]  # fmt: skip
        client.close()
        venue.process.kill()
        venue.process.wait(DEADLINE_S)
    rejected = ordinal("run", str(DEMO), "--data", str(data), "--port-base", str(venue.port_base), sources=other)
    assert (rejected.returncode, rejected.stdout) == (1, "")
    error_lines = [line for line in rejected.stderr.splitlines() if not line.startswith("{")]
    assert error_lines[0].startswith("matcher of sym-1: installed version ")
    assert "cannot take over: since the last checkpoint, the previous version has published" in error_lines[0]
    assert error_lines[1:] == difference.splitlines()
    with running_venue(data):
        pass
    with running_venue(data, sources=other) as venue:
        client = await venue.logged_on("ACME-1")
        assert values(await client.frames(2), 11) == ["A1", "A2"], "pending reports arrive first"
        assert await submit_order(client, "A3", "buy 13 ALFA 9.90") == ["8"]
        client.close()
