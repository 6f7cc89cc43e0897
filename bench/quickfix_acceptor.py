"""A QuickFIX acceptor (C++ engine, Python callback) that answers each order with one report, for comparison.

Usage: `python -m bench.quickfix_acceptor PORT DIRECTORY COMP_ID...`. It sends each report to the participant's
drop copy too, and keeps both in its file store, which it never syncs. It has no dictionary, log or matching. It prints
`ready` once it listens, and exits when standard input closes.
"""

import sys
from pathlib import Path

import quickfix as fix
import quickfix44 as fix44

from tests.kit.load.fix_text import VENUE


class Acknowledger(fix.Application):
    """Answers NewOrderSingle(D) with 150=0 and OrderCancelRequest(F) with 150=4."""

    def __init__(self) -> None:
        super().__init__()
        self._reports = 0
        self._drop_copies: dict[str, fix.SessionID] = {}

    def onCreate(self, session: fix.SessionID) -> None:  # noqa: N802
        """Look up the drop copy of the session's participant."""
        participant = session.getTargetCompID().getValue().partition("-")[0]
        self._drop_copies[session.toString()] = fix.SessionID("FIX.4.4", VENUE, f"{participant}-C")

    def onLogon(self, session: fix.SessionID) -> None:  # noqa: N802
        """Nothing to do."""

    def onLogout(self, session: fix.SessionID) -> None:  # noqa: N802
        """Nothing to do."""

    def toAdmin(self, message: fix.Message, session: fix.SessionID) -> None:  # noqa: N802
        """Nothing to do."""

    def fromAdmin(self, message: fix.Message, session: fix.SessionID) -> None:  # noqa: N802
        """Nothing to do."""

    def toApp(self, message: fix.Message, session: fix.SessionID) -> None:  # noqa: N802
        """Nothing to do."""

    def fromApp(self, message: fix.Message, session: fix.SessionID) -> None:  # noqa: N802
        """Send one report for each request."""
        kind = message.getHeader().getField(35)
        self._reports += 1
        number = str(self._reports)
        quantity = message.getField(38)
        report = fix44.ExecutionReport()
        set_field = report.setField
        set_field(37, number)
        set_field(17, number)
        set_field(11, message.getField(11))
        set_field(55, message.getField(55))
        set_field(54, message.getField(54))
        set_field(38, quantity)
        if kind == "D":
            set_field(44, message.getField(44))
            state, leaves = "0", quantity
        else:
            set_field(41, message.getField(41))
            state, leaves = "4", "0"
        set_field(150, state)
        set_field(39, state)
        set_field(151, leaves)
        set_field(14, "0")
        set_field(6, "0")
        set_field(60, message.getField(60))
        fix.Session.sendToTarget(report, session)
        fix.Session.sendToTarget(report, self._drop_copies[session.toString()])


def _settings(port: int, store: Path, comp_ids: list[str]) -> str:
    default = [
        "[DEFAULT]",
        "ConnectionType=acceptor",
        "BeginString=FIX.4.4",
        f"SenderCompID={VENUE}",
        f"SocketAcceptPort={port}",
        "SocketAcceptHost=127.0.0.1",
        "SocketReuseAddress=Y",
        "SocketNodelay=Y",
        "UseDataDictionary=N",
        "StartTime=00:00:00",
        "EndTime=00:00:00",
        f"FileStorePath={store}",
        "CheckLatency=N",
    ]
    for comp_id in comp_ids:
        default += ["[SESSION]", f"TargetCompID={comp_id}"]
    return "\n".join(default) + "\n"


def main() -> None:
    """Serve until standard input ends."""
    port, directory, comp_ids = int(sys.argv[1]), Path(sys.argv[2]), sys.argv[3:]
    path = directory / "acceptor.cfg"
    path.write_text(_settings(port, directory, comp_ids))
    settings = fix.SessionSettings(str(path))
    application, store = Acknowledger(), fix.FileStoreFactory(settings)
    acceptor = fix.SocketAcceptor(application, store, settings)
    acceptor.start()
    print("ready", flush=True)
    sys.stdin.read()
    acceptor.stop(force=True)


if __name__ == "__main__":
    main()
