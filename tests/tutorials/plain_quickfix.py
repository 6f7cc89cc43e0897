"""A QuickFIX program that leaves its Logons alone. It buys one GAMA, and prints the fill from both its sessions."""

import queue
import sys

import quickfix

ORDER = {11: "QUICKFIX-1", 55: "GAMA", 54: "1", 38: "1", 40: "1"}
fills: queue.Queue[str] = queue.Queue()


class Buyer(quickfix.Application):
    def ignore(self, *arguments: object) -> None:
        pass

    onCreate = onLogout = toAdmin = fromAdmin = toApp = ignore  # noqa: N815 - QuickFIX's names

    def onLogon(self, session: quickfix.SessionID) -> None:  # noqa: N802
        if session.getSenderCompID().getValue() == "BOLT-1":
            order = quickfix.Message()
            order.getHeader().setField(35, "D")
            for tag, value in ORDER.items():
                order.setField(tag, value)
            order.setField(quickfix.TransactTime())
            quickfix.Session.sendToTarget(order, session)

    def fromApp(self, message: quickfix.Message, session: quickfix.SessionID) -> None:  # noqa: N802
        if message.isSetField(150) and (message.getField(11), message.getField(150)) == (ORDER[11], "F"):
            fills.put(" ".join([session.getSenderCompID().getValue(), *map(message.getField, (32, 55, 17))]))


if __name__ == "__main__":
    buyer, settings = Buyer(), quickfix.SessionSettings(sys.argv[1])
    store = quickfix.FileStoreFactory(settings)
    initiator = quickfix.ThreadedSocketInitiator(buyer, store, settings)
    initiator.start()
    try:
        for _ in range(2):
            print(fills.get(timeout=60))
    finally:
        initiator.stop()
        del initiator  # before the store and the application, which it uses
