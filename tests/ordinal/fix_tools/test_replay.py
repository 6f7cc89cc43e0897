"""`ordinal replay` against a running venue."""

import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from ordinal.cli.app import run_command
from tests.kit.configs import CONFIGS, write_demo
from tests.kit.program import ORDINAL, ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S, wait_for
from tests.ordinal.fix_tools.books import Levels, read_book

pytestmark = pytest.mark.long

THROTTLE = ('comp_id = "CRUX-1"\n', 'comp_id = "CRUX-1"\nthrottle = true\n')
HEADER = "time,action,order_id,symbol,side,quantity,price\n"
LOBSTER = """\
34200.01,3,5,100,99000,1
34200.02,1,11,100,100000,1
34200.03,1,12,200,100000,1
34200.04,1,13,300,101000,-1
34200.05,4,11,10,100000,1
34200.06,2,11,30,100000,1
34200.07,2,11,20,100000,1
34200.08,4,11,15,100000,1
34200.09,3,12,200,100000,1
34200.10,5,0,50,100050,1
34200.11,4,6,100,100900,-1
34200.12,7,0,0,-1,-1
34200.13,6,-1,900,100500,-1
34200.14,1,14,70,100900,-1
34200.15,4,14,70,100900,-1
34200.16,1,15,10,9950,1
34200.17,3,15,10,9950,1
"""


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("replay")
    limits = "[limits]\nthrottle_orders = 5\nthrottle_burst = 5\nthrottle_window_ms = 60000\n"
    limits += "max_open_orders = 100_000\nrecords_per_s = 1_000_000\nmessages_per_s = 1_000_000\n"
    with running_venue(directory / "data", write_demo(directory, THROTTLE, append=limits)) as running:
        yield running


class Replayer:
    """Runs the command in this process, on books without the orders of earlier tests."""

    def __init__(self, venue: RunningVenue, directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.file = directory / "ALFA_2024-03-01_34200000_57600000_message_5.csv"
        self.options = ["--connect", f"127.0.0.1:{venue.order_entry_port}", "--cancel-open"]
        self._capsys = capsys

    def run(self, text: str, *options: str) -> tuple[int, list[str], str]:
        """Return the exit code, the summary's lines with single spaces, and stderr."""
        self.file.write_text(text)
        code = run_command(["replay", str(self.file), "--speed", "max", *self.options, *options])
        out, err = self._capsys.readouterr()
        return code, [" ".join(line.split()) for line in out.splitlines()], err.replace(str(self.file), "FILE")


@pytest.fixture
def replayer(venue: RunningVenue, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Replayer:
    return Replayer(venue, tmp_path, capsys)


def test_a_lobster_file_leaves_the_book_that_it_implies(venue: RunningVenue, replayer: Replayer) -> None:
    assert replayer.run(LOBSTER) == (0, [
        "rows 17", "orders 7", "replaces 2", "cancels 1", "trades 3", "rejects 1",
        "1 first at line 16: PRICE_OFF_TICK: Price(44) is not a multiple of the tick (0.9950; tick size 0.01)",
        "skipped 6", "1 cross trade", "1 halt indicator", "1 hidden execution", "1 order not open",
        "2 order not submitted in the file",
    ], "")  # fmt: skip
    book = venue.report("book", "ALFA")
    # Order 11 would have 40 left if a partial cancel had cost it its priority.
    assert book["bids"] == [{"price": "10.00", "quantity": "25", "orders": 1}]
    assert book["asks"] == [{"price": "10.10", "quantity": "300", "orders": 1}]


def generate_lobster(rows: int) -> tuple[str, tuple[Levels, Levels]]:
    """Return a consistent message file, and its final book."""
    random, lines = Random(1), []
    orders: dict[int, list[int]] = {}  # direction, price and size, in time priority
    for number in range(1, rows + 1):
        kind = random.choice((1, 1, 1, 1, 2, 2, 3, 3, 4, 4)) if orders else 1
        order_id = number if kind == 1 else random.choice(list(orders)[-20:])
        if kind == 1:
            direction = random.choice((1, -1))
            orders[order_id] = [direction, 500_000 - 100 * direction * random.randint(1, 8), random.randint(1, 500)]
        elif kind == 4:
            direction = orders[order_id][0]
            order_id = max(
                (it for it in orders if orders[it][0] == direction), key=lambda it: direction * orders[it][1]
            )
        direction, price, size = orders[order_id]
        size = size if kind in (1, 3) else min(size, random.randint(1, 300))
        lines.append(f"{34200 + number / 1000:.9f},{kind},{order_id},{size},{price},{direction}\n")
        orders[order_id][2] -= size if kind != 1 else 0
        if not orders[order_id][2]:
            del orders[order_id]
    book: dict[int, Levels] = {1: [], -1: []}
    for direction, price in sorted({(it[0], it[1]) for it in orders.values()}, key=lambda it: -it[0] * it[1]):
        sizes = [it[2] for it in orders.values() if it[1] == price]
        book[direction].append((f"{price / 10_000:.2f}", sum(sizes), len(sizes)))
    return "".join(lines), (book[1], book[-1])


@pytest.mark.parametrize("rows", [5000, pytest.param(100_000, marks=pytest.mark.soak)])
def test_a_long_lobster_file_leaves_the_book_that_it_implies(
    venue: RunningVenue, replayer: Replayer, rows: int
) -> None:
    text, book = generate_lobster(rows)
    executions = sum(line.split(",")[1] == "4" for line in text.splitlines())
    code, summary, _ = replayer.run(text, "--symbol", "GAMA")
    assert (code, summary[0], summary[4:]) == (0, f"rows {rows}", [f"trades {executions}", "rejects 0", "skipped 0"])
    assert read_book(venue, "GAMA") == book


def test_an_order_executed_out_of_turn_does_not_stay_in_the_book(venue: RunningVenue, replayer: Replayer) -> None:
    replayer.run("1,1,1,100,100000,1\n2,1,2,30,100000,1\n3,4,2,30,100000,1\n")
    assert read_book(venue, "ALFA") == ([("10.00", 70, 1)], [])


def test_a_rejected_replace_does_not_lose_its_order(venue: RunningVenue, replayer: Replayer) -> None:
    _, summary, _ = replayer.run(HEADER + "0,new,a,ALFA,buy,5,9\n0,replace,a,,,,9.001\n0,replace,a,,,4,\n")
    assert (summary[2], summary[5]) == ("replaces 1", "rejects 1")
    assert read_book(venue, "ALFA") == ([("9.00", 4, 1)], [])


def test_the_example_can_be_replayed_twice_and_from_a_pipe(venue: RunningVenue, replayer: Replayer) -> None:
    text = (CONFIGS / "replay-example.csv").read_text()
    summary = ["rows 15", "orders 12", "replaces 2", "cancels 1", "trades 5", "rejects 0", "skipped 0"]
    assert replayer.run(text) == (0, summary, "")
    piped = ordinal("replay", "-", "--speed", "50", *replayer.options, stdin=text)
    assert (piped.returncode, piped.stdout.split(), piped.stderr) == (0, " ".join(summary).split(), "")
    assert read_book(venue, "ALFA") == (
        [("10.00", 150, 1), ("9.98", 50, 1), ("9.95", 800, 1)],
        [("10.02", 300, 1), ("10.04", 600, 1), ("10.05", 900, 1)],
    )


def test_the_file_is_validated_before_connecting(replayer: Replayer) -> None:
    error = 'FILE:18: type: "9" is not allowed; allowed: 1 to 7\n'
    assert replayer.run(LOBSTER + "1,9,1,1,1,1\n", "--connect", "127.0.0.1:1") == (2, [], error)


@pytest.mark.parametrize(
    ("options", "code", "begins", "ends"),
    [
        (["--symbol", "AAPL"], 2, "FILE:2: UNKNOWN_SYMBOL", "a symbol of the venue, such as ALFA in the demo"),
        (["--session", "CRUX-1", "--symbol", "DLTA"], 1, "FILE:7: THROTTLED", "raise the venue's rate limit"),
        (["--session", "BOLT-1", "--password", "x"], 1, "the venue ended the session: ", ""),
        (["--connect", "127.0.0.1:1"], 3, "127.0.0.1:1: ", "refused"),
        (["--speed", "0"], 2, "--speed 0 is not allowed", "such as 10, or max"),
        (["--speed", "nan"], 2, "--speed nan is not allowed", "such as 10, or max"),
    ],
)
def test_a_replay_that_cannot_work_stops(
    replayer: Replayer, options: list[str], code: int, begins: str, ends: str
) -> None:
    returned, _, error = replayer.run(HEADER + "0,new,,ALFA,buy,1,1\n" * 3000, *options)
    assert (returned, error.startswith(begins), error.endswith(f"{ends}\n")) == (code, True, True), error


def test_a_replay_to_the_drop_copy_port_stops(venue: RunningVenue, replayer: Replayer) -> None:
    options = ("--session", "ACME-DC", "--connect", f"127.0.0.1:{venue.drop_copy_port}")
    code, _, error = replayer.run(HEADER + "0,new,,ALFA,buy,1,1\n", *options)
    assert (code, error.startswith("FILE: the venue rejected a message: NOT_ON_A_DROP_COPY")) == (1, True), error


@pytest.mark.parametrize(
    ("victim", "price", "code", "error"),
    [("replay", "1.01", 1, "interrupted after line 2\n"), ("gateway-1", "1.02", 3, "lost: the venue closed it\n")],
)
def test_an_interrupted_replay_prints_its_summary(
    venue: RunningVenue, replayer: Replayer, victim: str, price: str, code: int, error: str
) -> None:
    replayer.file.write_text(HEADER + f"0,new,a,BETA,buy,1,{price}\n3600,cancel,a,,,,\n")
    command = [ORDINAL, "replay", str(replayer.file), *replayer.options]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            wait_for(lambda: read_book(venue, "BETA")[0], [(price, 1, 1)])
            os.kill(*((process.pid, signal.SIGINT) if victim == "replay" else (venue.pids()[victim], signal.SIGKILL)))
            out, err = process.communicate(timeout=DEADLINE_S)
        finally:
            process.kill()
    assert (process.returncode, out.split()[:4], err.endswith(error)) == (code, ["rows", "1", "of", "2"], True), err
