"""A stock QuickFIX as a client, with the settings of docs/testing/engines.md, validating all it receives."""

import queue
import re
from collections.abc import Mapping
from pathlib import Path
from time import monotonic

import quickfix

from gateway.fix.dictionary.tags import Version
from tests.kit.dictionaries import SPECS, stock_dictionaries
from tests.kit.wire import framed

_DEADLINE_S = 20.0
PAGE = (Path(__file__).parents[2] / "docs" / "testing" / "engines.md").read_text().partition("\n## QuickFIX for")[2]
FOR_4_4, *OTHERS, TLS = re.findall(r"```ini\n(.*?)```", PAGE.partition("\n## ")[0], re.DOTALL)
"""The documented QuickFIX settings: a complete FIX 4.4 file, sessions for FIX 4.2 and 5.0 SP2, and TLS."""


def settings(version: Version, tls: Path | None, dictionaries: Path, overrides: Mapping[str, object]) -> str:
    """Return the documented settings with `overrides` applied. `tls` and `dictionaries` are directories."""
    default, marker, session = FOR_4_4.partition("[SESSION]\n")
    if version is not Version.FIX_4_4:
        session = dict(zip((Version.FIX_4_2, Version.FIX_5_0_SP2), OTHERS, strict=True))[version].removeprefix(marker)
    default += "" if tls is None else re.sub("=", f"={tls}/", TLS)
    text = default + marker + re.sub(r"(?m)(?<=Dictionary=)", f"{dictionaries}/", session)
    for key, value in overrides.items():
        text, count = re.subn(f"(?m)^{key}=.*", f"{key}={value}", text)
        assert count == 1, key
    return text


class _Application(quickfix.Application):  # type: ignore[misc]
    def __init__(self, client: StockClient) -> None:
        super().__init__()
        self._client = client

    def onCreate(self, session: object) -> None:  # noqa: N802 - QuickFIX's names
        self._client.session = session

    def onLogon(self, session: object) -> None:  # noqa: N802
        self._client.is_logged_on = True
        self._client.events.put("logon")

    def onLogout(self, session: object) -> None:  # noqa: N802
        self._client.is_logged_on = False
        self._client.events.put("logout")

    def toAdmin(self, message: quickfix.Message, session: object) -> None:  # noqa: N802
        if message.getHeader().getField(35) == "A":
            if self._client.password:
                message.setField(quickfix.StringField(554, self._client.password))
            self._client.logons.append(("sent", *_seq_num_and_reset_flag(message)))
        elif message.getHeader().getField(35) in "3j":
            self._client.rejected.append(message.toString())

    def toApp(self, message: quickfix.Message, session: object) -> None:  # noqa: N802
        if message.getHeader().getField(35) == "j":
            self._client.rejected.append(message.toString())

    def fromAdmin(self, message: quickfix.Message, session: object) -> None:  # noqa: N802
        if message.getHeader().getField(35) == "A":
            self._client.logons.append(("received", *_seq_num_and_reset_flag(message)))

    def fromApp(self, message: quickfix.Message, session: object) -> None:  # noqa: N802
        self._client.reports.put(message.toString())


def _seq_num_and_reset_flag(message: quickfix.Message) -> tuple[int, bool]:
    """Return a Logon's MsgSeqNum(34) and whether it has ResetSeqNumFlag(141)=Y."""
    return int(message.getHeader().getField(34)), message.isSetField(141) and message.getField(141) == "Y"


class StockClient:
    """One QuickFIX initiator. `rejected` holds the rejects that it sent for venue messages that failed validation.

    `tls` is the directory of its TLS files. With `stored` it uses a file store and reconnects after a Logout.
    `dictionaries` is a directory that replaces the standard dictionaries. `logons` lists the Logons of both sides as
    (direction, MsgSeqNum, ResetSeqNumFlag). `extra` has further settings for the session; FileLogPath enables its log.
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
        extra: Mapping[str, object] = {},
    ) -> None:
        self.logons: list[tuple[str, int, bool]] = []
        self.events: queue.Queue[str] = queue.Queue()
        self.reports: queue.Queue[str] = queue.Queue()
        self.rejected: list[str] = []
        self.session: object = None
        self.is_logged_on = False
        self.password = password
        path = scratch / f"{comp_id}.cfg"
        overrides = {"SocketConnectPort": port, "SenderCompID": comp_id, "FileStorePath": scratch / "store"}
        text = settings(version, tls, dictionaries or SPECS, overrides)
        path.write_text(text + "".join(f"{key}={value}\n" for key, value in {"ResetOnLogon": reset, **extra}.items()))
        self._application = _Application(self)
        self._settings = quickfix.SessionSettings(str(path))
        self._stores = quickfix.FileStoreFactory(self._settings) if stored else quickfix.MemoryStoreFactory()
        # The plain SocketInitiator does not always connect again after it was rejected.
        initiator = quickfix.ThreadedSocketInitiator if tls is None else quickfix.ThreadedSSLSocketInitiator
        self._logs = [quickfix.FileLogFactory(str(extra["FileLogPath"]))] if "FileLogPath" in extra else []
        self._initiator = initiator(self._application, self._stores, self._settings, *self._logs)

    def __enter__(self) -> StockClient:
        self._initiator.start()
        self.wait_for("logon")  # QuickFIX retries until its MsgSeqNum is accepted
        return self

    def __exit__(self, *error: object) -> None:
        self._initiator.stop()
        # QuickFIX registers sessions by their id for the whole process, until the initiator is gone.
        del self._initiator

    def wait_for(self, event: str, within_s: float = _DEADLINE_S) -> None:
        """Wait for the next `logon` or `logout` event."""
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

    def send_text(self, text: str, version: Version) -> None:
        """Send an application message that may have repeating groups, given from `35=` on with `|` for SOH."""
        frame = framed(text, version.begin_string).decode("latin-1")
        assert quickfix.Session.sendToTarget(quickfix.Message(frame, *stock_dictionaries(version), False), self.session)

    def report(self) -> dict[int, str]:
        """Return the fields of the next application message, without header and trailer."""
        text = self.reports.get(timeout=_DEADLINE_S)
        pairs = (field.split("=", 1) for field in text.split("\x01") if field)
        return {int(tag): value for tag, value in pairs if int(tag) not in (8, 9, 10, 34, 49, 52, 56)}
