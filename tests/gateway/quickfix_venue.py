"""A QuickFIX acceptor that answers each order with two fees. Arguments: port, dictionary, working directory."""

import sys
from pathlib import Path

import quickfix


class Filler(quickfix.Application):
    def ignore(self, *_: object) -> None:
        pass

    onCreate = onLogon = onLogout = toAdmin = fromAdmin = toApp = ignore  # noqa: N815

    def fromApp(self, order: quickfix.Message, session: quickfix.SessionID) -> None:  # noqa: N802
        report = quickfix.Message()
        report.getHeader().setField(35, "8")
        fields = {37: "O", 17: order.getField(11), 150: "F", 39: "2", 55: "ALFA", 54: "1", 151: "0", 14: "10", 6: "1"}
        for tag, value in fields.items():
            report.setField(tag, value)
        for amount in ("1.5", "0.25"):
            fee = quickfix.Group(136, 137)
            fee.setField(137, amount)
            report.addGroup(fee)
        quickfix.Session.sendToTarget(report, session)


def main(port: str, dictionary: str, directory: str) -> None:
    lines = [
        "[DEFAULT]", "ConnectionType=acceptor", f"SocketAcceptPort={port}", "SocketAcceptHost=127.0.0.1",
        "SocketAcceptAddress=127.0.0.1", "StartTime=00:00:00", "EndTime=00:00:00", f"DataDictionary={dictionary}",
        "[SESSION]", "BeginString=FIX.4.4", "SenderCompID=XCHG", "TargetCompID=CL1",
    ]  # fmt: skip
    path = Path(directory) / "acceptor.cfg"
    path.write_text("\n".join(lines) + "\n")
    parts = Filler(), quickfix.MemoryStoreFactory(), quickfix.SessionSettings(str(path))
    acceptor = quickfix.SocketAcceptor(*parts)
    acceptor.start()
    print("ready", flush=True)
    sys.stdin.read()


if __name__ == "__main__":
    main(*sys.argv[1:])
