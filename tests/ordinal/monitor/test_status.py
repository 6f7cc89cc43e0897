"""The text of `ordinal status`."""

import math
from io import StringIO
from typing import Any

from msgspec.structs import asdict
from rich.console import Console

from exchange.telemetry.problems import Code
from exchange.telemetry.status import (
    AnnouncedResult,
    Cause,
    Check,
    ChildStatus,
    HaltedInstrument,
    Health,
    KillSwitchStatus,
    ProcessState,
    RejectedLogon,
)
from ordinal.monitor.status import (
    ClusterStatus,
    DecoderRow,
    NodeSummary,
    PhaseRow,
    RetentionRow,
    SessionSummary,
    VenueStatus,
)
from ordinal.monitor.status_summary import print_status

SECOND = 10**9
NOW = 1_700_000_060 * SECOND
NO_BACKUP = "last backup: none is known (docs/venue/backup.md)"
NO_ID = "venue ID: none (docs/venue/running.md, The venue's ID)"
HINT = "--all shows every check, partition, decoder and session"


def build_status(**fields: Any) -> VenueStatus:
    return VenueStatus(
        **asdict(
            VenueStatus(
                processes=[],
                partitions=[],
                decoders=[],
                installed_versions={},
                clocks=[],
                sessions=[],
                halted=[],
                history=[],
                rejected_logons=[],
                health=Health("ok", ()),
            )
        )
        | fields
    )


def show(status: VenueStatus, shows_all: bool = False) -> list[str]:
    out = StringIO()
    print_status(status, Console(file=out, width=100), NOW, shows_all)
    return [line.rstrip() for line in out.getvalue().splitlines()]


def list_processes(count: int) -> list[ChildStatus]:
    return [
        ChildStatus(f"p{number}", pid=100 + number, state=ProcessState.RUNNING, deaths=0, last_death=None)
        for number in range(count)
    ]


def test_status_has_the_causes_with_their_remedies_the_processes_and_the_backup() -> None:
    consequence = Check("gateway-1", connected=True, caught_up=True, current=False, age_s=0, reason="sym-1 is stalled")
    causes = (Cause("sequencer", "DISK_FULL", 1, "the log failed"), Cause("p1", "PROCESS_DOWN", 4, "p1 is failed"))
    status = build_status(
        health=Health("failed", (consequence,), causes=causes),
        processes=[
            *list_processes(1),
            ChildStatus(
                "p1",
                pid=None,
                state=ProcessState.FAILED,
                deaths=5,
                last_death="exit code 1",
                roles=(),
                last_error="no port",
            ),
        ],
        releases={"p0": "2.0"},
        last_backup=NOW - 7 * 3_600 * SECOND,
    )
    assert show(status) == [
        "health: failed",
        "  sequencer reports DISK_FULL: the log failed",
        "    to do: free log_free_bytes (512 MiB by default), but delete no segment (docs/venue/storage.md)",
        "  p1 reports PROCESS_DOWN: p1 is failed",
        "    last error: no port",
        "    to do: if it stays down, fix the error in its log (docs/venue/running.md)",
        "process  pid  state    release  deaths  last death",
        "p0       100  running  2.0      0       -",
        "p1       -    failed   -        5       exit code 1",
        "last backup: 2023-11-14T15:14:20Z, 7 h ago",
        NO_ID,
        HINT,
    ]
    assert "  gateway-1: sym-1 is stalled" in show(status, shows_all=True)


def test_instrument_that_rejects_one_participant_for_its_band_is_named_although_health_is_ok() -> None:
    assert show(build_status(blocked_by_band=["ALFA"]))[:2] == [
        "health: ok",
        "not trading, because the price band rejects the orders (docs/venue/markets.md): ALFA",
    ]


def test_a_large_cluster_is_counted_and_its_exceptions_are_named() -> None:
    processes = list_processes(60)
    processes[40].state = ProcessState.STARTING
    single = build_status(
        processes=processes,
        releases={"p0": "2.0", "p1": "1.5"},
        halted=[HaltedInstrument(f"SYMBOL-{number}", "sym-1") for number in range(100)],
        phases=[PhaseRow("sym-1", f"S{number}", "closed") for number in range(900)],
        kill_switches=[
            KillSwitchStatus("participant", name="ACME", partition=it, who="ann", why="\x1b[2J")
            for it in ("sym-1", "sym-2")
        ],
        announced_results=[AnnouncedResult("RAIN", "1", NOW, "ann")] * 100,
        sessions=[
            SessionSummary(
                "gateway-1", name=f"S{number}", participant="ACME", connected=True, next_in=2, next_out=2, in_flight=0
            )
            for number in range(1_000)
        ],
        rejected_logons=[RejectedLogon(NOW - 3_600 * SECOND, "OLD-1", "NO"), RejectedLogon(NOW, "ACME-1", "NO")],
    )
    nodes = [
        NodeSummary(f"n{number}", host="host", running=number != 9, health="ok", processes=())
        for number in range(1, 10)
    ]
    assert show(ClusterStatus(**asdict(single), nodes=nodes, replication={})) == [
        "health: ok",
        "nodes: n9 unreachable, n1 ok, n2 ok, n3 ok, n4 ok, n5 ok, n6 ok, and 2 more",
        r"kill switches: participant ACME (by ann: \x1b[2J)",
        "halted instruments: SYMBOL-0, SYMBOL-1, SYMBOL-2, SYMBOL-3, and 96 more",
        "instruments by phase: 900 closed",
        "announced results: RAIN at 1 (due at 2023-11-14T22:14:20Z, by ann), and 99 more",
        "rejected logons: ACME-1 (NO)",
        "processes: 59 running, 1 starting; release 1.5 and 2.0",
        "process  pid  state     release  deaths  last death",
        "p40      140  starting  -        0       -",
        NO_BACKUP,
        NO_ID,
        HINT,
    ]


def test_every_fault_at_once_fits_on_one_screen() -> None:
    causes = tuple(Cause("sequencer", code, 1, "a long reason " * 100) for code in Code)
    lines = show(build_status(health=Health("failed", (), causes=causes), processes=list_processes(15)))
    assert sum(math.ceil(len(line) / 80) for line in lines) <= 23
    assert (lines[3].split(",")[0], lines[3][-11:]) == ("  also: sequencer reports SERVICE_FAILED", "and 45 more")


def test_status_does_not_wrap_titles_and_escapes_client_text() -> None:
    status = VenueStatus(
        health=Health("ok", ()),
        processes=[],
        partitions=[],
        clocks=[],
        sessions=[],
        decoders=[DecoderRow("matcher", "a", "sym-1", position=7, input_end=9, rewinds=0, version="1")],
        installed_versions={"matcher": "2"},
        history=[RetentionRow(sequencer="sequencer", history="archive", free_point=5, segments=3)],
        halted=[HaltedInstrument(symbol="X", partition="p")],
        rejected_logons=[
            RejectedLogon(time=1_700_000_000_000_000_000 + 1_000_000_000 * second, session=session, reason="NO ([/x])")
            for second, session in enumerate(("[red]\x1b[2J", None, "[red]\x1b[2J", "[red]\x1b[2J"))
        ],
    )
    assert show(status, shows_all=True) == [
        "health: ok",
        NO_BACKUP,
        NO_ID,
        "decoders",
        "name     partition  tag  position  lag  version",
        "matcher  sym-1      a    7         2    1",
        "installed versions",
        "decoder  version",
        "matcher  2",
        "retention",
        "sequencer  history  segments",
        "sequencer  archive  3",
        "halted instruments",
        "symbol  partition",
        "X       p",
        "rejected logons",
        "last                         times  session       reason",
        "2023-11-14T22:13:21.000000Z  1      -             NO ([/x])",
        r"2023-11-14T22:13:23.000000Z  3      [red]\x1b[2J  NO ([/x])",
    ]


def test_status_names_a_drop_copy_with_an_overdue_report_once() -> None:
    sessions = [
        SessionSummary(
            gateway, name, participant="ACME", connected=False, next_in=2, next_out=2, in_flight=0, unread_ms=unread_ms
        )
        for gateway in ("gateway-1", "gateway-2")
        for name, unread_ms in (("ACME-1", None), ("ACME-DC", 95_400), ("BOLT-DC", 19_000))
    ]
    assert show(build_status(sessions=sessions))[:3] == [
        "health: ok",
        "drop copy ACME-DC: a report has been unread for 95 s",
        NO_BACKUP,
    ]


def test_status_lists_a_session_once_at_the_gateway_that_it_is_connected_to() -> None:
    sessions = [
        SessionSummary(
            gateway,
            name,
            participant="ACME",
            connected=(gateway, name) == ("gateway-2", "ACME-1"),
            next_in=2,
            next_out=3,
            in_flight=0,
        )
        for gateway in ("gateway-1", "gateway-2", "gateway-3")
        for name in ("ACME-1", "ACME-2")
    ]
    assert [line.split() for line in show(build_status(sessions=sessions), shows_all=True)[5:]] == [
        ["ACME-1", "gateway-2", "True", "2", "3", "0"],
        ["ACME-2", "gateway-1", "False", "2", "3", "0"],
    ]


def test_status_names_a_session_whose_client_has_rejected_reports() -> None:
    sessions = [
        SessionSummary(
            "gateway-1",
            name,
            participant="ACME",
            connected=True,
            next_in=2,
            next_out=2,
            in_flight=0,
            rejected_reports=count,
        )
        for name, count in (("ACME-1", 0), ("ACME-DC", 2))
    ]
    assert show(build_status(sessions=sessions))[1:-3] == ["session ACME-DC: its client has rejected 2 of its reports"]
