"""A stock QuickFIX as a client, with the settings of docs/members/engines.md, validating all it receives."""

import queue
import re
from collections.abc import Mapping
from importlib.resources import as_file, files
from pathlib import Path
from time import monotonic

import quickfix

from gateway.fix.dictionary.version import Version

DEADLINE_S = 20.0
PAGE = (Path(__file__).parents[2] / "docs" / "members" / "engines.md").read_text().partition("\n## QuickFIX for")[2]
FOR_4_4, *OTHERS, TLS = re.findall(r"```\n(.*?)```", PAGE.partition("\n## ")[0], re.DOTALL)
"""What the page prints for QuickFIX: all that a session of FIX 4.4 needs, those of FIX 4.2 and 5.0 SP2, and TLS."""


def settings(version: Version, tls: Path | None, dictionaries: Path, own: Mapping[str, object]) -> str:
    """The printed settings, with `own` values for some. `tls` and `dictionaries` are where their files lie."""
    default, marker, session = FOR_4_4.partition("[SESSION]\n")
    if version is not Version.FIX_4_4:
        session = dict(zip((Version.FIX_4_2, Version.FIX_5_0_SP2), OTHERS, strict=True))[version].removeprefix(marker)
    default += "" if tls is None else re.sub("=", f"={tls}/", TLS)
    text = default + marker + re.sub(r"(?m)(?<=Dictionary=)", f"{dictionaries}/", session)
    for key, value in own.items():
        text, count = re.subn(f"(?m)^{key}=.*", f"{key}={value}", text)
        assert count == 1, key
    return text


def stock_dictionaries() -> Path:
    """Those that an installed package carries; none is kept here."""
    with as_file(files("fixcore") / "specs") as directory:
        return directory


class _Application(quickfix.Application):  # type: ignore[misc]
    def __init__(self, client: "StockClient") -> None:
        super().__init__()
        self._client = client

    def onCreate(self, session: object) -> None:  # noqa: N802 - QuickFIX's names
        self._client.session = session

    def onLogon(self, session: object) -> None:  # noqa: N802
        self._client.events.put("logon")

    def onLogout(self, session: object) -> None:  # noqa: N802
        self._client.events.put("logout")

    def toAdmin(self, message: quickfix.Message, session: object) -> None:  # noqa: N802
        if message.getHeader().getField(35) == "A":
            message.setField(quickfix.StringField(554, self._client.password))
            self._client.logons.append(("sent", *_numbering(message)))
        elif message.getHeader().getField(35) in "3j":
            self._client.rejected.append(message.toString())

    def toApp(self, message: quickfix.Message, session: object) -> None:  # noqa: N802
        if message.getHeader().getField(35) == "j":
            self._client.rejected.append(message.toString())

    def fromAdmin(self, message: quickfix.Message, session: object) -> None:  # noqa: N802
        if message.getHeader().getField(35) == "A":
            self._client.logons.append(("received", *_numbering(message)))

    def fromApp(self, message: quickfix.Message, session: object) -> None:  # noqa: N802
        self._client.reports.put(message.toString())


def _numbering(message: quickfix.Message) -> tuple[int, bool]:
    """MsgSeqNum(34) of a Logon, and whether it has 141=Y."""
    return int(message.getHeader().getField(34)), message.isSetField(141) and message.getField(141) == "Y"


class StockClient:
    """One QuickFIX initiator. `rejected` holds every Reject it sent: what we sent that its dictionary rejects.

    `tls` is where the files lie by which it connects with TLS. With `stored` it keeps its numbers in files, and
    connects again after a Logout. `dictionaries` is where its own lie, in place of the stock ones. `logons` are those
    of both sides: who, MsgSeqNum(34), and whether with 141=Y.
    """

    def __init__(
        self,
        scratch: Path,
        port: int,
        comp_id: str,
        password: str = "demo",
        reset: str = "Y",
        tls: Path | None = None,
        stored: bool = False,
        version: Version = Version.FIX_4_4,
        dictionaries: Path | None = None,
    ) -> None:
        self.logons: list[tuple[str, int, bool]] = []
        self.events: queue.Queue[str] = queue.Queue()
        self.reports: queue.Queue[str] = queue.Queue()
        self.rejected: list[str] = []
        self.session: object = None
        self.password = password
        path = scratch / f"{comp_id}.cfg"
        own = {"SocketConnectPort": port, "SenderCompID": comp_id, "FileStorePath": scratch / "store"}
        text = settings(version, tls, dictionaries or stock_dictionaries(), own)
        path.write_text(text + f"ResetOnLogon={reset}\n")
        self._application = _Application(self)
        self._settings = quickfix.SessionSettings(str(path))
        self._stores = quickfix.FileStoreFactory(self._settings) if stored else quickfix.MemoryStoreFactory()
        # The plain SocketInitiator does not always connect again after it was rejected.
        initiator = quickfix.ThreadedSocketInitiator if tls is None else quickfix.SSLSocketInitiator
        self._initiator = initiator(self._application, self._stores, self._settings)

    def __enter__(self) -> "StockClient":
        self._initiator.start()
        self.wait_for("logon")  # it tries again until its number is the expected one
        return self

    def __exit__(self, *error: object) -> None:
        self._initiator.stop()
        # QuickFIX registers sessions by their id for the whole process, until the initiator is gone.
        del self._initiator

    def wait_for(self, event: str, within_s: float = DEADLINE_S) -> None:
        """The next `logon` or `logout`."""
        end = monotonic() + within_s
        while self.events.get(timeout=max(0.0, end - monotonic())) != event:
            pass

    def send(self, msg_type: str, fields: dict[int, str], timed: bool = True) -> None:
        """Send an application message; TransactTime(60) is added to one that is `timed`."""
        message = quickfix.Message()
        message.getHeader().setField(quickfix.StringField(35, msg_type))
        for tag, value in fields.items():
            message.setField(quickfix.StringField(tag, value))
        if timed:
            message.setField(quickfix.TransactTime())
        assert quickfix.Session.sendToTarget(message, self.session)

    def report(self) -> dict[int, str]:
        """The next application message received, as fields without header and trailer."""
        text = self.reports.get(timeout=DEADLINE_S)
        pairs = (field.split("=", 1) for field in text.split("\x01") if field)
        return {int(tag): value for tag, value in pairs if int(tag) not in (8, 9, 10, 34, 49, 52, 56)}
