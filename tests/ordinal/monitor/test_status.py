"""The table output of `ordinal status`."""

from io import StringIO

from rich.console import Console

from exchange.telemetry.status import Cause, Check, HaltedInstrument, Health, RejectedLogon
from ordinal.monitor.status import DecoderRow, RetentionRow, SessionSummary, VenueStatus, print_status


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
    out = StringIO()
    print_status(status, Console(file=out, width=100))
    assert [line.rstrip() for line in out.getvalue().splitlines()] == [
        "health: ok",
        "venue ID: none (docs/venue/running.md, The venue's ID)",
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
        SessionSummary(gateway, name, "ACME", False, 2, 2, 0, unread_ms=unread_ms)
        for gateway in ("gateway-1", "gateway-2")
        for name, unread_ms in (("ACME-1", None), ("ACME-DC", 95_400), ("BOLT-DC", 19_000))
    ]
    out = StringIO()
    print_status(VenueStatus([], [], [], {}, [], sessions, [], [], [], Health("ok", ())), Console(file=out, width=100))
    assert out.getvalue().splitlines()[:3] == [
        "health: ok",
        "drop copy ACME-DC: a report has been unread for 95 s",
        "venue ID: none (docs/venue/running.md, The venue's ID)",
    ]


def test_status_shows_the_codes_that_the_alerts_name() -> None:
    check = Check("sym-1", connected=True, caught_up=True, current=False, age_s=0, reason="the log failed")
    health = Health("failed", (check,), causes=(Cause("sequencer", "DISK_FULL"), Cause("matcher-b", "PROCESS_DOWN")))
    out = StringIO()
    print_status(VenueStatus([], [], [], {}, [], [], [], [], [], health), Console(file=out, width=100))
    assert out.getvalue().splitlines()[:3] == [
        "health: failed",
        "  sym-1: the log failed",
        "causes (docs/reference/health.md): sequencer reports DISK_FULL, matcher-b reports PROCESS_DOWN",
    ]


def test_status_lists_a_session_once_at_the_gateway_that_it_is_connected_to() -> None:
    sessions = [
        SessionSummary(gateway, name, "ACME", (gateway, name) == ("gateway-2", "ACME-1"), 2, 3, 0)
        for gateway in ("gateway-1", "gateway-2", "gateway-3")
        for name in ("ACME-1", "ACME-2")
    ]
    out = StringIO()
    print_status(VenueStatus([], [], [], {}, [], sessions, [], [], [], Health("ok", ())), Console(file=out, width=100))
    assert [line.split() for line in out.getvalue().splitlines()[4:]] == [
        ["ACME-1", "gateway-2", "True", "2", "3", "0"],
        ["ACME-2", "gateway-1", "False", "2", "3", "0"],
    ]


def test_status_names_a_session_whose_client_has_rejected_reports() -> None:
    sessions = [
        SessionSummary("gateway-1", name, "ACME", True, 2, 2, 0, rejected_reports=count)
        for name, count in (("ACME-1", 0), ("ACME-DC", 2))
    ]
    out = StringIO()
    print_status(VenueStatus([], [], [], {}, [], sessions, [], [], [], Health("ok", ())), Console(file=out, width=100))
    assert out.getvalue().splitlines()[1:-5] == ["session ACME-DC: its client has rejected 2 of its reports"]
