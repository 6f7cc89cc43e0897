"""Output and exit codes of the `ordinal` commands, on running and stopped venues."""

import json
import re
import shlex
import signal
import socket
import subprocess
from importlib.metadata import version
from pathlib import Path

import pytest
import quickfix
import trustme

from ordinal.cli.app import run_command
from tests.kit.configs import CONFIGS, DEMO, SCENARIOS, SINGLE, write_demo
from tests.kit.macos import needs_linux
from tests.kit.program import ORDINAL, ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S, wait_for, wait_until

ORDER_ENTRY = ("ACME-1", "ACME-2", "BOLT-1", "CRUX-1", "CRUX-2")
DROP_COPIES = ("ACME-DC", "BOLT-DC", "CRUX-DC")
CONFIG = str(DEMO)
PARTITIONS = "sym-1, sym-2, user-1, user-2, command, state, session"
NO_LOG = f"{Path.cwd()}/none/log: no venue log found; use --data to select another data directory"


def client(venue: RunningVenue, session: str, lines: str) -> tuple[int, list[str]]:
    address = f"127.0.0.1:{venue.order_entry_port}"
    done = ordinal("client", address, "--session", session, "--password", "demo", stdin=lines)
    return done.returncode, [re.sub(r"sym-(\d)-\d+", r"sym-\1-N", line) for line in done.stdout.splitlines()]


@pytest.mark.long
def test_a_healthy_start_only_warns_that_the_config_has_no_id(venue: RunningVenue) -> None:
    venue.wait_for_events("venue open")
    events = venue.poll_events()
    start = events[: [event["event"] for event in events].index("venue open")]
    assert [event["event"] for event in start if event["level"] != "info"] == ["the venue has no ID"]


@pytest.mark.long
def test_orders_from_two_terminals_match(venue: RunningVenue) -> None:
    assert client(venue, "ACME-1", "sell ALFA 100 @ 10.50 gtc\n") == (
        0,
        ["logged on as ACME-1; help shows the commands", "#1 accepted: sell 100 ALFA @ 10.50 gtc, OrderID sym-1-N"],
    )
    # The extra order and its cancel keep the client connected until the fill has arrived.
    assert client(venue, "BOLT-1", "buy ALFA 40 @ 10.50\nbuy ALFA 1 @ 1\ncancel 2\n") == (
        0,
        [
            "logged on as BOLT-1; help shows the commands",
            "#1 accepted: buy 40 ALFA @ 10.50 day, OrderID sym-1-N",
            "#1 traded: buy 40 ALFA @ 10.50, 0 left, average 10.50, ExecID sym-1-N-2",
            "#2 accepted: buy 1 ALFA @ 1.00 day, OrderID sym-1-N",
            "#2 canceled, 0 filled, OrderID sym-1-N",
        ],
    )
    # The maker logs on again and is sent what it missed.
    assert client(venue, "ACME-1", "buy NOPE 1 @ 1\n") == (
        0,
        [
            "logged on as ACME-1; help shows the commands",
            "traded: sell 40 ALFA @ 10.50, 60 left, average 10.50, ExecID sym-1-N-1, OrderID sym-1-N",
            "#1 rejected: UNKNOWN_SYMBOL: Symbol(55) is not listed on this venue (NOPE), OrderID sym-1-N",
        ],
    )


@pytest.mark.long
def test_terminal_replaces_queries_and_cancels_an_order_by_number(venue: RunningVenue) -> None:
    typed = (
        "sell BETA 100 @ 10.50 gtc\nreplace 1 90\nreplace 1 @ 10.60\nstatus 1\ncancel 1\nreplace 1 80\n"
        "buy BETA 9 @ 1 fok\n"
    )
    assert client(venue, "CRUX-2", typed) == (
        0,
        [
            "logged on as CRUX-2; help shows the commands",
            "#1 accepted: sell 100 BETA @ 10.50 gtc, OrderID sym-1-N",
            "#1 replaced: sell 90 BETA @ 10.50 gtc, 90 left, kept time priority, OrderID sym-1-N",
            "#1 replaced: sell 90 BETA @ 10.60 gtc, 90 left, lost time priority, OrderID sym-1-N",
            "#1 live: sell 90 BETA @ 10.60 gtc, 90 left, average 0.00, OrderID sym-1-N",
            "#1 canceled, 0 filled, OrderID sym-1-N",
            "#1 replace rejected: ORDER_ENDED: the order is no longer open",
            "#2 accepted: buy 9 BETA @ 1.00 fok, OrderID sym-1-N",
            "#2 canceled: FILL_OR_KILL: the whole quantity could not trade at once, 0 filled, OrderID sym-1-N",
        ],
    )


@pytest.mark.long
def test_book_and_trace_are_the_same_after_the_venue_stops(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data") as venue:
        address, data = f"127.0.0.1:{venue.order_entry_port}", str(venue.data)
        typed = "buy GAMA 7 @ 10.40\nsell GAMA 5 @ 10.55\nsell GAMA 20 @ 10.60\norders\n"
        done = ordinal("client", address, "--session", "ACME-1", "--password", "demo", stdin=typed)
        order_id = re.findall(r"OrderID (sym-2-\d+)", done.stdout)[-1]
        after = int(order_id.removeprefix("sym-2-")) + 1
        latest = ["tail", CONFIG, "sym-2", "--stream", "orders/ACME/ACME-1", "--last", "2"]
        asked = (["book", CONFIG, "GAMA", "--as-of", str(after)], ["trace", CONFIG, order_id], latest)
        running = [ordinal(*command, "--data", data, "--json").stdout for command in asked]
        table = ordinal(*asked[0], "--data", data).stdout
        following = [ORDINAL, "tail", CONFIG, "sym-2", "--data", data, "--follow", "--stream", "clock"]
        follower = subprocess.Popen(following, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        assert follower.stdout is not None
        assert follower.stdout.readline().endswith(" tick\n")
        assert venue.stop() == 0
    assert json.loads(running[0]) == {
        "symbol": "GAMA",
        "position": after,
        "halted": False,
        "bids": [{"price": "10.40", "quantity": "7", "orders": 1}],
        "asks": [{"price": "10.55", "quantity": "5", "orders": 1}, {"price": "10.60", "quantity": "20", "orders": 1}],
    }
    assert [json.loads(line)["stream_position"] for line in running[2].splitlines()] == [1, 2]
    traced = [json.loads(line) for line in running[1].splitlines()]
    assert [(entry["partition"], entry["stream"], entry["kind"], entry["exec_id"]) for entry in traced] == [
        ("sym-2", "orders/ACME/ACME-1", "new_order", None),
        ("sym-2", "tape", "order_accepted", f"{order_id}-0"),
        ("user-1", "sym-2/ACME", "order_accepted", f"{order_id}-0"),
    ]
    assert [(sent["session"], sent["msg_seq_num"] > 1) for sent in traced[2]["sent"]] == [("ACME-1", True)]
    cl_ord_id = traced[0]["payload"]["cl_ord_id"]
    assert venue.run("trace", cl_ord_id, "--json").stdout == running[1]
    assert venue.run("trace", f"{order_id}-0").stdout.startswith(f"OrderID {order_id}, session ")
    assert [line.split() for line in table.splitlines()] == [
        ["GAMA", "at", "position", str(after)],
        ["orders", "quantity", "bid", "ask", "quantity", "orders"],
        ["1", "7", "10.40", "10.55", "5", "1"],
        ["10.60", "20", "1"],
    ]
    assert [ordinal(*command, "--data", data, "--json").stdout for command in asked] == running
    _, error_text = follower.communicate(timeout=DEADLINE_S)
    assert (follower.returncode, error_text) == (3, f"{data}: the venue has stopped\n")


@pytest.mark.long
def test_a_wrong_password_ends_the_terminal(venue: RunningVenue) -> None:
    address = f"127.0.0.1:{venue.order_entry_port}"
    done = ordinal("client", address, "--session", "CRUX-1", "--password", "wrong", stdin="")
    assert (done.returncode, done.stdout) == (1, "")
    assert done.stderr.startswith("the venue ended the session: ")
    status = venue.report("status")
    assert "CRUX-1" in [rejected["session"] for rejected in status["rejected_logons"]]


@pytest.mark.long
def test_disconnect_without_logout_is_explained(venue: RunningVenue) -> None:
    address = f"127.0.0.1:{venue.order_entry_port}"
    done = ordinal("client", address, "--session", "NOBODY", "--password", "demo", stdin="")
    assert (done.returncode, done.stdout, done.stderr) == (
        1,
        "",
        "the venue closed the connection without a reply. Possible causes: unknown --session or --target, wrong "
        "password, session already logged on, wrong port, or missing --tls or --certificate\n"
        "for the exact reason, see the venue's log or run: ordinal status CONFIG\n",
    )


def test_refused_connection_exits_with_3() -> None:
    done = ordinal("client", "127.0.0.1:1", "--session", "ACME-1", "--password", "demo", stdin="")
    assert (done.returncode, done.stdout, done.stderr) == (3, "", "127.0.0.1:1: Connection refused\n")


@pytest.mark.long
def test_tls_to_a_plain_tcp_port_is_explained(venue: RunningVenue, tmp_path: Path) -> None:
    trustme.CA().cert_pem.write_to_path(tmp_path / "authority.pem")
    address = f"127.0.0.1:{venue.order_entry_port}"
    who = ("--session", "ACME-1", "--password", "demo", "--tls", str(tmp_path / "authority.pem"))
    why = f"{address}: connection closed during the TLS handshake; check that the venue's config has a [tls] table\n"
    script = str(SCENARIOS / "session" / "logon.fix")
    for done in (ordinal("client", address, *who, stdin=""), ordinal("certify", address, *who, "--script", script)):
        assert (done.returncode, done.stdout, done.stderr) == (3, "", why)


@pytest.mark.long
def test_status_has_processes_partitions_decoders_sessions_and_health(venue: RunningVenue) -> None:
    status = venue.report("status")
    assert sorted(status) == [
        "announced_results", "blocked_by_band", "clocks", "decoders", "failed_starts", "halted", "health", "history",
        "installed_versions", "kill_switches", "last_backup", "ledgers", "partitions", "pending_commands", "phases",
        "processes", "rejected_logons", "releases", "safe_mode", "sessions", "venue_id",
    ]  # fmt: skip
    assert status["history"] == [{"sequencer": "sequencer", "history": "keep", "free_point": 0, "segments": 0}]
    assert {decoder["name"]: decoder["version"] for decoder in status["decoders"]} == status["installed_versions"]
    assert [(process["name"], process["state"]) for process in status["processes"]] == [
        (name, "running")
        for name in (
            "sequencer", "matcher-a", "matcher-b", "partitioner-a", "partitioner-b", "clock-a", "clock-b", "gateway-1",
            "monitor",
        )
    ]  # fmt: skip
    assert [(p["name"], p["epoch"], sorted(p["levels"])) for p in status["partitions"]] == [
        (name, 1, ["committed:1", "sequenced"])
        for name in ("sym-1", "sym-2", "user-1", "user-2", "command", "state", "session")
    ]
    assert sorted((d["name"], d["partition"], d["tag"]) for d in status["decoders"]) == sorted(
        (kind, partition, tag)
        for kind in ("matcher", "partitioner")
        for partition in ("sym-1", "sym-2")
        for tag in ("a", "b")
    )
    # Clocks are listed separately: their ends count ticks, and would look like lag next to partition ends.
    assert sorted((clock["partition"], clock["tag"]) for clock in status["clocks"]) == [
        ("sym-1", "a"), ("sym-1", "b"), ("sym-2", "a"), ("sym-2", "b"),
    ]  # fmt: skip
    assert {process["deaths"] for process in status["processes"]} == {0}
    assert sorted((session["name"], session["gateway"]) for session in status["sessions"]) == [
        (name, "gateway-1") for name in sorted((*ORDER_ENTRY, *DROP_COPIES))
    ]
    assert len(status["health"]["checks"]) == 7 + 12 + 1


@pytest.mark.long
def test_health_metrics_and_console_answer(venue: RunningVenue) -> None:
    status, live = venue.http("/health/live")
    assert (status, json.loads(live)) == (200, {"status": "ok"})
    venue.wait_until_healthy()
    # The metrics show the monitor's last poll, so they can be one poll behind its health route.
    healthy = 'ordinal_health{status="ok"} 1.0'
    status, metrics = wait_until(lambda: venue.http("/metrics"), lambda reply: healthy in reply[1])
    assert status == 200
    assert 'ordinal_decoder_position{decoder="matcher",partition="sym-1",tag="a"}' in metrics
    assert 'ordinal_position{level="committed:1",partition="user-2"}' in metrics
    status, console = venue.http("/")
    assert status == 200
    assert console.lower().startswith("<!doctype html>")


@pytest.mark.long
def test_tail_shows_the_requested_records(venue: RunningVenue) -> None:
    lines = venue.run("tail", "sym-1", "--to", "7", "--json").stdout.splitlines()
    records = [json.loads(line) for line in lines]
    assert [record["position"] for record in records] == list(range(7))
    refdata = venue.run("tail", "sym-1", "--stream", "refdata", "--json").stdout.splitlines()
    kinds = [json.loads(line)["kind"] for line in refdata]
    assert kinds == [
        *["limit_set"] * 8,
        "calendar_set",
        *["participant_set"] * 3,
        *["instrument_set"] * 2,
        *["session_set"] * 5,
    ]
    live = venue.run("tail", "sym-1", "--level", "sequenced", "--to", "7", "--json")
    assert live.stdout.splitlines() == lines


@pytest.mark.long
def test_tail_last_shows_the_latest_records(venue: RunningVenue) -> None:
    def positions(*options: str) -> list[int]:
        done = venue.run("tail", "sym-1", "--json", *options)
        return [json.loads(line)["position"] for line in done.stdout.splitlines()]

    refdata = positions("--stream", "refdata")
    assert len(refdata) == 19
    assert positions("--stream", "refdata", "--last", "3") == refdata[-3:]
    assert positions("--stream", "refdata", "--last", "20") == refdata
    assert positions("--stream", "refdata", "--last", "16", "--from", str(refdata[5])) == refdata[5:]
    assert positions("--last", "3", "--to", "9") == [6, 7, 8]
    assert positions("--last", "3", "--to", "9", "--follow") == [6, 7, 8]


@pytest.mark.long
def test_tail_last_asks_the_running_venue_instead_of_scanning_a_segment(
    venue: RunningVenue, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("ordinal.history.tail.read_log", lambda _: pytest.fail("tail has opened the log"))
    assert run_command(["tail", str(venue.config), "sym-1", "--json", "--last", "3", "--data", str(venue.data)]) == 0
    assert len(capsys.readouterr().out.splitlines()) == 3


@pytest.mark.long
def test_tail_of_an_unknown_stream_lists_the_streams(venue: RunningVenue) -> None:
    wrong = venue.run("tail", "sym-1", "--stream", "nope")
    assert (wrong.returncode, wrong.stdout) == (2, "")
    assert wrong.stderr.startswith("--stream: nope is not a stream of sym-1; allowed: clock, ")


@pytest.mark.long
@pytest.mark.parametrize("command", [["book", "ALFA"], ["trace", "sym-1-1"], ["tail", "user-3"]])
def test_partition_missing_from_the_running_venue_is_an_error(
    venue: RunningVenue, command: list[str], tmp_path: Path
) -> None:
    config = write_demo(tmp_path, append='[partition.user-3]\nhome = "sequencer"\n')
    done = ordinal(command[0], str(config), *command[1:], "--data", str(venue.data))
    assert (done.returncode, done.stdout, done.stderr) == (
        2, "", f"{config}: partition: changed; the running venue has {PARTITIONS}\n",
    )  # fmt: skip


@pytest.mark.long
def test_tail_follows_new_records(venue: RunningVenue) -> None:
    end = 20
    followed = venue.run("tail", "sym-2", "--follow", "--to", str(end), "--json")
    assert [json.loads(line)["position"] for line in followed.stdout.splitlines()] == list(range(end))


@pytest.mark.long
def test_audit_passes_on_a_running_venue(venue: RunningVenue) -> None:
    done = venue.run("audit")
    assert (done.returncode, done.stderr) == (0, "")
    assert {"sym-1 tape", "sym-2 tape"} <= {line.split(":")[0] for line in done.stdout.splitlines()}
    assert re.fullmatch(r"no difference in \d+ records", done.stdout.splitlines()[-1])
    audited = venue.report("audit", "sym-1")
    # Matcher checkpoint streams are listed too, if a checkpoint has been taken.
    (tape,) = (entry for entry in audited["streams"] if entry["stream"] == "tape")
    assert (audited["difference"], sorted(tape)) == (
        None,
        ["equal", "first", "other_versions", "partition", "source", "stream", "unwritten"],
    )


@pytest.mark.long
def test_status_of_a_healthy_venue_exits_with_0(venue: RunningVenue) -> None:
    venue.wait_until_healthy()
    assert run_command(["status", CONFIG, "--data", str(venue.data)]) == 0


@pytest.mark.long
def test_an_interrupted_command_exits_with_1() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(DEADLINE_S)
        address, script = f"127.0.0.1:{server.getsockname()[1]}", str(SCENARIOS / "session" / "logon.fix")
        certify = subprocess.Popen([ORDINAL, "certify", address, "--script", script, "--session", "US"])
        with server.accept()[0]:
            certify.send_signal(signal.SIGINT)
            assert certify.wait(DEADLINE_S) == 1


@pytest.mark.long
def test_status_does_not_call_a_frozen_venue_stopped(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data", SINGLE) as venue, venue.paused("venue"):
        venue.process.send_signal(signal.SIGSTOP)
        try:
            status = json.loads(venue.run("status", "--json").stdout)
        finally:
            venue.process.send_signal(signal.SIGCONT)
    assert [process["state"] for process in status["processes"]] == ["unknown"]
    assert status["health"]["reason"] == "no process responds"


@pytest.mark.long
def test_a_stopped_venue_is_read_from_its_log(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data", SINGLE) as venue:
        venue.stop()
    data = str(venue.data)
    as_text, as_json = (venue.run("status", *form) for form in ((), ("--json",)))
    assert (as_text.returncode, as_json.returncode) == (1, 1)
    status = json.loads(as_json.stdout)
    assert {process["state"] for process in status["processes"]} == {"stopped"}
    assert status["health"] == {"status": "failed", "checks": [], "causes": [], "reason": "the venue is not running"}
    end = next(p["levels"]["committed:1"] for p in status["partitions"] if p["name"] == "sym-1")
    assert len(venue.run("tail", "sym-1").stdout.splitlines()) == end
    assert venue.run("audit").returncode == 0
    followed = venue.run("tail", "sym-1", "--follow")
    assert (followed.returncode, followed.stderr) == (
        3, f"{data}: the venue is not running, so there is nothing to follow\n",
    )  # fmt: skip


@pytest.mark.parametrize(
    ("arguments", "code", "line"),
    [
        (["run", "none.toml"], 2, "none.toml: no such file or directory; allowed: a readable file"),
        (["nope"], 2, "ordinal: No such command 'nope'."),
        (["tail", CONFIG], 2, "ordinal: Missing argument 'PARTITION'."),
        (["tail", CONFIG, "sym-9"], 2, f"{CONFIG}: no partition sym-9; allowed: {PARTITIONS}"),
        (["tail", CONFIG, "sym-1", "--level", "x"], 2, "--level: x is not allowed; allowed: sequenced, committed:1"),
        (["tail", CONFIG, "sym-1", "--data", "none"], 3, NO_LOG),
        (["audit", CONFIG, "--data", "none"], 3, NO_LOG),
        (["status", CONFIG, "--data", "none"], 3, NO_LOG),
        (["book", CONFIG, "ALFA", "--data", "none"], 3, NO_LOG),
        (["trace", CONFIG, "sym-1-1", "--data", "none"], 3, NO_LOG),
        (["admin", CONFIG, "accept-loss", "--why", "it burnt", "--data", "none"], 3,
         f"{Path.cwd()}/none: no venue has run here; use --data to select another data directory"),
        (["trace", CONFIG, "x", "--data", "none"], 3, NO_LOG),
        (["messages", CONFIG, "ACME-1", "--data", "none"], 3,
         "none: no message log; use --data to select another data directory"),
        (["client", "\x1b", "--session", "A"], 2, "\\x1b is not allowed; allowed: HOST:PORT, such as 127.0.0.1:9001"),
        (["client", "x", "--session", "A"], 2, "x is not allowed; allowed: HOST:PORT, such as 127.0.0.1:9001"),
        (["client", "x:1", "--session", "A", "--password", "", "--certificate", "a.pem"], 2,
         "--certificate a.pem: requires --tls"),
        (["certify", "x:1", "--script", ".", "--session", "A", "--listen", "--tls", "a.pem"], 2,
         "--tls a.pem: cannot be used with --listen"),
    ],
)  # fmt: skip
def test_errors_are_reported_in_one_line(
    arguments: list[str], code: int, line: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert (run_command(arguments), *capsys.readouterr()) == (code, "", f"{line}\n")


def test_no_command_prints_only_help() -> None:
    done = ordinal()
    assert (done.returncode, done.stdout.strip(), done.stderr) == (2, ordinal("--help").stdout.strip(), "")


@pytest.mark.parametrize(
    ("arguments", "command"),
    [
        (["hash-password"], "hash-password"),
        (["admin", CONFIG, "session", "add", "ACME-3", "--participant", "ACME"], "session add"),
    ],
)
def test_an_empty_password_is_rejected(arguments: list[str], command: str) -> None:
    done = ordinal(*arguments, stdin="\n")
    assert (done.returncode, done.stdout, done.stderr) == (
        2, "", f"{command}: no password; allowed: one line of at least one character, in UTF-8\n",
    )  # fmt: skip


def test_unknown_process_is_rejected(tmp_path: Path) -> None:
    done = ordinal("process", CONFIG, "matcher-c", "--data", str(tmp_path))
    assert (done.returncode, done.stderr) == (
        2,
        f"{CONFIG}: no process matcher-c; allowed: sequencer, matcher-a, matcher-b, partitioner-a, partitioner-b, "
        "clock-a, clock-b, gateway-1, monitor, operator\n",
    )


def test_version_matches_the_package() -> None:
    done = ordinal("--version")
    assert (done.returncode, done.stdout) == (0, f"ordinal {version('ordinal-exchange')}\n")


@pytest.mark.long
@pytest.mark.parametrize(
    ("typed", "names"),
    [
        (["tail", CONFIG, "user"], ["user-1", "user-2"]),
        (["tail", CONFIG, "sym-1", "--stream", "t"], ["tape"]),
        (["tail", CONFIG, "user-2", "--stream", ""], ["sym-1/BOLT", "sym-2/BOLT"]),
        (["book", CONFIG, ""], ["ALFA", "BETA", "GAMA", "DLTA"]),
        (["process", CONFIG, "matcher"], ["matcher-a", "matcher-b"]),
        (["admin", CONFIG, "instrument", "halt", "A"], ["ALFA"]),
        (["admin", CONFIG, "instrument", "resume", "--why", "over", ""], ["ALFA", "BETA", "GAMA", "DLTA"]),
        (["admin", CONFIG, "session", "reset", "CRUX"], ["CRUX-1", "CRUX-2", "CRUX-DC"]),
        (["book", "none.toml", ""], []),
        (["admin", "instrument", "halt", "A"], ["ALFA"]),
    ],
)
def test_the_shell_completes_the_names_of_a_config(typed: list[str], names: list[str]) -> None:
    asked = {
        "_ORDINAL_COMPLETE": "complete_bash", "COMP_WORDS": " ".join(["ordinal", *typed]), "COMP_CWORD": str(len(typed))
    }  # fmt: skip
    asked["ORDINAL_CONFIG"] = CONFIG
    done = ordinal(variables=asked)
    assert (done.stdout.split(), done.stderr) == (names, "")


def test_quickfix_loads_the_dictionary(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command(["dictionary", "--dialect", "extended"]) == 0
    printed = tmp_path / "ORDINAL44.xml"
    printed.write_text(capsys.readouterr().out)
    dictionary = quickfix.DataDictionary(str(printed))
    assert dictionary.getVersion() == "FIX.4.4"
    assert dictionary.isMsgField("8", 1181)


@pytest.mark.parametrize(("dialect", "is_defined"), [("strict", True), ("quickfixj", False)])
def test_dictionary_has_last_update_time_by_dialect(tmp_path: Path, dialect: str, is_defined: bool) -> None:
    options = ["--version", "FIX.5.0SP2", "--gateway", "market_data", "--dialect", dialect]
    assert run_command(["dictionary", *options, "--directory", str(tmp_path)]) == 0
    assert quickfix.DataDictionary(str(tmp_path / "FIX50SP2.xml")).isMsgField("W", 779) == is_defined


def test_a_password_is_hashed() -> None:
    done = ordinal("hash-password", stdin="secret\n")
    assert done.returncode == 0
    assert re.fullmatch(r"\$argon2id\$v=19\$m=19456,t=2,p=1\$\S+\n", done.stdout)


@pytest.mark.long
def test_conformance_scripts_pass_and_are_recorded(venue: RunningVenue, tmp_path: Path) -> None:
    record = tmp_path / "crux.json"
    for port, session, script in ((1, "CRUX-2", "order-entry"), (2, "CRUX-DC", "drop-copy")):
        directory = CONFIGS / "conformance" / script
        played = ordinal(
            "certify", f"127.0.0.1:{venue.port_base + port}", "--session", session, "--password", "demo",
            "--symbol", "GAMA", "--script", str(directory), "--record", str(record),
        )  # fmt: skip
        expected = [f"{file.name}: PASS" for file in sorted(directory.glob("*.fix"))]
        assert (played.returncode, played.stdout.splitlines(), played.stderr) == (0, expected, "")
        assert json.loads(record.read_text())["passed"]


@pytest.mark.long
def test_hung_process_degrades_health(venue: RunningVenue) -> None:
    venue.wait_until_healthy()
    with venue.paused("matcher-a"):
        # Its positions stall first, and then the status poll times out.
        wait_for_reason(venue, "matcher:sym-1:a", "matcher-a did not answer within 2 s")
        status, answer = venue.http("/health/ready")
    assert (status, json.loads(answer)["status"]) == (200, "degraded")
    venue.wait_until_healthy()


def wait_for_reason(venue: RunningVenue, name: str, reason: str) -> None:
    wait_for(lambda: venue.reasons().get(name), reason)


@pytest.mark.long
@pytest.mark.parametrize("closed", ["<&-", ">&-", "2>&-"])
def test_command_works_with_a_closed_standard_stream(venue: RunningVenue, closed: str) -> None:
    command = shlex.join([ORDINAL, "book", CONFIG, "ALFA", "--data", str(venue.data)])
    done = subprocess.run(f"{command} {closed}", check=False, shell=True, capture_output=True, text=True)
    assert (done.returncode, done.stderr, bool(done.stdout)) == (0, "", closed != ">&-")


@pytest.mark.long
@needs_linux
def test_write_failure_is_reported_in_one_line(venue: RunningVenue) -> None:
    with Path("/dev/full").open("w") as full:
        command = [ORDINAL, "tail", CONFIG, "sym-1", "--data", str(venue.data), "--to", "20"]
        done = subprocess.run(command, check=False, stdout=full, stderr=subprocess.PIPE, text=True)
    assert (done.returncode, done.stderr) == (1, "ordinal: write failed: No space left on device\n")
