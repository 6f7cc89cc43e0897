"""A stock QuickFIX acceptor that plays another venue's drop copy, in a subprocess."""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import quickfix

from tests.kit.dictionaries import SPECS


@contextmanager
def running_feed(directory: Path, port: int, version: str) -> Iterator[Callable[..., None]]:
    """Yield a function that sends ExecutionReports, or stores them for a resend while the member is disconnected.

    A report maps each tag to a value or a list of group entries. None uses up a MsgSeqNum without storing a message, as
    if the venue had lost it. Leaving the context kills the venue; its message store survives.
    """
    command = [sys.executable, "-m", __name__, directory, str(port), version]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def send(*reports: dict | None) -> None:
            print(json.dumps(reports), file=process.stdin, flush=True)
            assert process.stdout.readline() == "sent\n"

        try:
            yield send
        finally:
            process.kill()


class Silent(quickfix.Application):
    def ignore(self, *_: object) -> None:
        pass

    onCreate = onLogon = onLogout = toAdmin = fromAdmin = toApp = fromApp = ignore  # noqa: N815


def populate(target: quickfix.FieldMap, fields: dict) -> quickfix.FieldMap:
    for tag, value in fields.items():
        if isinstance(value, list):
            for entry in value:
                target.addGroup(populate(quickfix.Group(int(tag), int(next(iter(entry)))), entry))
        else:
            (target.getHeader() if tag in ("35", "97") else target).setField(int(tag), str(value))
    return target


def main(directory: str, port: str, version: str) -> None:
    begin_string = "FIXT.1.1" if version == "FIX.5.0SP2" else version
    dictionary = SPECS / f"{version.replace('.', '')}.xml"
    lines = [
        "[DEFAULT]", "ConnectionType=acceptor", f"SocketAcceptPort={port}", "SocketAcceptHost=127.0.0.1",
        "SocketAcceptAddress=127.0.0.1", "SocketReuseAddress=Y", "NonStopSession=Y", f"FileStorePath={directory}/store",
        f"DataDictionary={dictionary}", f"AppDataDictionary={dictionary}", f"DefaultApplVerID={version}",
        f"TransportDataDictionary={SPECS}/FIXT11.xml",
        "[SESSION]", f"BeginString={begin_string}", "SenderCompID=XCHG", "TargetCompID=MEMBER",
    ]  # fmt: skip
    path = Path(directory) / "acceptor.cfg"
    path.write_text("\n".join(lines) + "\n")
    settings = quickfix.SessionSettings(str(path))
    parts = Silent(), quickfix.FileStoreFactory(settings), settings
    acceptor = quickfix.SocketAcceptor(*parts)
    session = quickfix.Session.lookupSession(quickfix.SessionID(begin_string, "XCHG", "MEMBER"))
    for number, line in enumerate(sys.stdin):
        for report in json.loads(line):
            if report is None:
                session.setNextSenderMsgSeqNum(session.getExpectedSenderNum() + 1)
            else:
                session.send(populate(quickfix.Message(), {"35": "8"} | report))
        if number == 0:  # the first reports therefore always arrive in a resend
            acceptor.start()
        print("sent", flush=True)
    os._exit(0)  # QuickFIX's thread would outlive the interpreter


if __name__ == "__main__":
    main(*sys.argv[1:])
