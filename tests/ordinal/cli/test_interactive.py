"""Commands on a pseudo-terminal: the client's line editing and exit, and password prompts."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.configs import DEMO
from tests.kit.operations import run_admin
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue
from tests.ordinal.cli.terminal import BACKSPACE, CTRL_C, ENTER, LEFT, UP, TerminalProcess

pytestmark = pytest.mark.long

PROMPT = "ACME-1>"


@pytest.fixture
def client(venue: RunningVenue) -> Iterator[TerminalProcess]:
    client = TerminalProcess(
        "client", f"127.0.0.1:{venue.order_entry_port}", "--session", "ACME-1", "--password", "demo"
    )
    try:
        client.wait_for("logged on as ACME-1", PROMPT)
        yield client
    finally:
        client.close()


def test_line_editing_and_history_work_while_reports_arrive(client: TerminalProcess, venue: RunningVenue) -> None:
    client.press("sell ALFA 10 @ 10.59", LEFT, BACKSPACE, "4", ENTER)
    assert "#1 accepted: sell 10 ALFA @ 10.49 day, OrderID sym-1-N" in client.wait_for("#1 accepted", PROMPT)
    client.press("x")
    client.wait_for("x")  # the history is loaded once the prompt has echoed a key
    client.press(BACKSPACE, UP, ENTER)
    assert "#2 accepted: sell 10 ALFA @ 10.49 day, OrderID sym-1-N" in client.wait_for("#2 accepted", PROMPT)
    client.press("buy BETA 1")
    client.wait_for("buy BETA 1")
    address = f"127.0.0.1:{venue.order_entry_port}"
    ordinal("client", address, "--session", "BOLT-1", "--password", "demo", stdin="buy ALFA 4 @ 10.49\n")
    traded = "#1 traded: sell 4 ALFA @ 10.49, 6 left, average 10.49, ExecID sym-1-N-1"
    assert traded in client.wait_for("#1 traded", PROMPT, "buy BETA 1")
    client.press("7 @ 9", ENTER)
    assert "#3 accepted: buy 17 BETA @ 9.00 day, OrderID sym-1-N" in client.wait_for("#3 accepted", PROMPT)
    client.press("cancel 2", ENTER)
    client.wait_for("#2 canceled", PROMPT)
    client.press(CTRL_C)
    assert client.wait_for("3  buy", "\n")[-4:] == [
        "#  side  quantity  symbol  price  TIF  left  average  OrderID",
        "1  sell        10  ALFA    10.49  day     6    10.49  sym-1-N",
        "3  buy         17  BETA     9.00  day    17     0.00  sym-1-N",
        "",
    ]
    assert client.end() == 0


def test_terminal_is_restored_after_a_logout_by_the_venue(client: TerminalProcess, venue: RunningVenue) -> None:
    client.press("buy BETA 5 @ 8", ENTER, "buy BETA 6", ENTER, "half a li")
    client.wait_for("#1 accepted", "half a li")
    run_admin(venue, "session", "reset", "ACME-1")
    shown = client.wait_for("the venue ended the session", "ordinal run CONFIG", "\n")
    assert [line.split() for line in shown if line.startswith("1 ")] == [
        ["1", "buy", "5", "BETA", "8.00", "day", "5", "0.00", "sym-1-N"]
    ]
    assert shown[-3].startswith("the venue ended the session: SESSION_RESET")
    assert shown[-2] == "to log on again, rerun this command; if it cannot connect, start the venue: ordinal run CONFIG"
    assert client.end() == 1


def test_audit_follow_prints_a_notice_once_caught_up(venue: RunningVenue) -> None:
    terminal = TerminalProcess("audit", str(DEMO), "sym-1", "--follow", "--data", str(venue.data))
    try:
        terminal.wait_for("\rfollowing, no difference so far; press Ctrl-C to stop\n", "100%")
    finally:
        terminal.close()


def test_startup_error_reaches_the_terminal_when_stderr_is_redirected(tmp_path: Path) -> None:
    expected = "none.toml: no such file or directory; allowed: a readable file"
    with (tmp_path / "venue.log").open("w") as log:
        terminal = TerminalProcess("run", "none.toml", log=log)
    try:
        assert terminal.wait_for("none.toml", "\n") == [expected, ""]
        assert terminal.end() == 2
    finally:
        terminal.close()
    assert (tmp_path / "venue.log").read_text() == f"{expected}\n"


def test_password_prompt_repeats_until_both_entries_match() -> None:
    terminal = TerminalProcess("hash-password")
    try:
        for prompt, answer in (
            ("Password: ", "demo"),
            ("Repeat password: ", "dmeo"),
            ("Password: ", "demo"),
            ("Repeat password: ", "demo"),
        ):
            terminal.wait_for(prompt)  # the trailing space is printed only after echo is turned off
            terminal.press(answer, ENTER)
        terminal.wait_for("$argon2id$", "\n")
        assert terminal.end() == 0
    finally:
        terminal.close()
