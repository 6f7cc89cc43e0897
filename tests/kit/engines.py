"""Third-party FIX engines behind a common interface, each used as its documentation describes."""

import asyncio
import logging
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from pathlib import Path

import quickfix
from asyncfix import FIXMessage
from asyncfix.connection import ConnectionState
from asyncfix.connection_client import AsyncFIXClient
from asyncfix.errors import FIXConnectionError
from asyncfix.journaler import Journaler
from asyncfix.protocol import FIXProtocol44
from fixcore import Application, SessionID
from fixcore.message.message import Message
from fixcore.session.session_settings import SessionSettings
from fixcore.transport.initiator import SocketInitiator

from gateway.fix.dictionary.tags import Version
from tests.kit.dictionaries import SPECS

Report = dict[int, str]

DICTIONARIES = {
    Version.FIX_4_2: "DataDictionary={specs}/FIX42.xml",
    Version.FIX_4_4: "DataDictionary={specs}/FIX44.xml",
    Version.FIX_5_0_SP2: (
        "DefaultApplVerID=FIX.5.0SP2\nTransportDataDictionary={specs}/FIXT11.xml\nAppDataDictionary={specs}/FIX50SP2.xml"
    ),
}
SETTINGS = """[DEFAULT]
ConnectionType=initiator
NonStopSession=Y
ReconnectInterval=1
HeartBtInt=30
LogonTimeout=120
UseDataDictionary=Y
ValidateFieldsOutOfRange=Y
ValidateUserDefinedFields=Y
CheckLatency=Y
FileLogPath={log}
SocketConnectHost=127.0.0.1
SocketConnectPort={port}
[SESSION]
BeginString={begin_string}
SenderCompID={comp_id}
TargetCompID=ORDINAL
{dictionaries}
"""
"""Settings for QuickFIX and fixcore-engine, with all validation enabled. Both use memory stores."""


class Engine(ABC):
    """An initiator that reconnects automatically. `on_report` receives each application message, on any thread."""

    def __init__(self, version: Version) -> None:
        self.version = version
        self.logons = 0
        self.is_logged_on = False
        self.on_report: Callable[[Report], None]

    def __str__(self) -> str:
        return f"{type(self).__name__} {self.version}"

    def settings(self, comp_id: str, port: int, log: Path) -> str:
        """Return the text of a settings file."""
        dictionaries = DICTIONARIES[self.version].format(specs=SPECS)
        begin_string = self.version.begin_string
        return SETTINGS.format(
            log=log, port=port, begin_string=begin_string, comp_id=comp_id, dictionaries=dictionaries
        )

    def set_logged(self, on: bool) -> None:
        """Record a logon or logout."""
        self.is_logged_on = on
        self.logons += on

    @abstractmethod
    async def start(self, comp_id: str, password: str, port: int, directory: Path) -> None:
        """Start the initiator."""

    @abstractmethod
    async def stop(self) -> None:
        """Stop the initiator."""

    @abstractmethod
    async def send(self, msg_type: str, fields: Mapping[int, str]) -> bool:
        """Send an application message. Return False if the engine cannot accept it now."""


class QuickFix(Engine, quickfix.Application):  # type: ignore[misc]
    """QuickFIX (C++ with Python bindings). Messages sent while disconnected wait in its store."""

    def __init__(self, version: Version) -> None:
        Engine.__init__(self, version)
        quickfix.Application.__init__(self)

    async def start(self, comp_id: str, password: str, port: int, directory: Path) -> None:
        """See Engine."""
        self._password = password
        file = directory / f"{comp_id}.cfg"
        file.write_text(self.settings(comp_id, port, directory))
        self._kept = quickfix.SessionSettings(str(file)), quickfix.MemoryStoreFactory()
        self._initiator = quickfix.ThreadedSocketInitiator(self, self._kept[1], self._kept[0])
        self._initiator.start()

    async def stop(self) -> None:
        """See Engine."""
        await asyncio.to_thread(self._initiator.stop, True)
        del self._initiator  # only its destructor unregisters the sessions

    async def send(self, msg_type: str, fields: Mapping[int, str]) -> bool:
        """See Engine."""
        message = quickfix.Message()
        message.getHeader().setField(35, msg_type)
        for tag, value in fields.items():
            message.setField(tag, value)
        return bool(quickfix.Session.sendToTarget(message, self._session))

    def onCreate(self, session: quickfix.SessionID) -> None:  # noqa: N802 - QuickFIX's names
        self._session = session

    def onLogon(self, session: quickfix.SessionID) -> None:  # noqa: N802
        self.set_logged(on=True)

    def onLogout(self, session: quickfix.SessionID) -> None:  # noqa: N802
        self.set_logged(on=False)

    def toAdmin(self, message: quickfix.Message, session: quickfix.SessionID) -> None:  # noqa: N802
        if message.getHeader().getField(35) == "A":
            message.setField(554, self._password)

    def toApp(self, message: quickfix.Message, session: quickfix.SessionID) -> None:  # noqa: N802
        pass

    def fromAdmin(self, message: quickfix.Message, session: quickfix.SessionID) -> None:  # noqa: N802
        pass

    def fromApp(self, message: quickfix.Message, session: quickfix.SessionID) -> None:  # noqa: N802
        fields = (field.partition("=") for field in message.toString().split("\x01")[:-1])
        self.on_report({int(tag): value for tag, _, value in fields})


class FixCore(Engine, Application):
    """fixcore-engine (asyncio). It accepts no messages while disconnected."""

    async def start(self, comp_id: str, password: str, port: int, directory: Path) -> None:
        """See Engine."""
        self._password = password
        settings = SessionSettings.from_string(self.settings(comp_id, port, directory))
        self._initiator = SocketInitiator(settings, self)
        (self._session,) = self._initiator.sessions.values()
        await self._initiator.start()

    async def stop(self) -> None:
        """See Engine."""
        await self._initiator.stop()

    async def send(self, msg_type: str, fields: Mapping[int, str]) -> bool:
        """See Engine."""
        message = Message()
        message.header.set(35, msg_type)
        for tag, value in fields.items():
            message.set_field(tag, value)
        try:
            await self._session.send_app(message)
        except RuntimeError:
            return False
        except OSError:
            pass  # the message is already stored for resend
        return True

    def on_logon(self, session_id: SessionID) -> None:
        self.set_logged(on=True)

    def on_logout(self, session_id: SessionID) -> None:
        self.set_logged(on=False)

    def to_admin(self, message: Message, session_id: SessionID) -> None:
        if message.msg_type == "A":
            message.set_field(554, self._password)

    def from_app(self, message: Message, session_id: SessionID) -> None:
        self.on_report({int(tag): value for tag, value in (*message.header.items(), *message.body.items())})


_TRAILER = re.compile(rb"\x0110=\d{3}\x01")


class AsyncFix(Engine):
    """asyncfix (asyncio). The application must log on and reconnect. It accepts no messages while disconnected."""

    class _Client(AsyncFIXClient):  # type: ignore[misc]
        def __init__(self, engine: AsyncFix, password: str, *settings: object) -> None:
            super().__init__(*settings)
            self._engine, self._password = engine, password
            self._decode, self._codec.decode = self._codec.decode, self._decode_whole

        def _decode_whole(self, data: bytes, silent: bool = True) -> object:
            """Pass on only whole messages. asyncfix loses one if a read ends within the BeginString of the next."""
            return self._decode(data[: end.end()] if (end := _TRAILER.search(data)) else b"", silent)

        async def on_connect(self) -> None:
            await self.send_msg(FIXMessage("A", {98: 0, 108: self.heartbeat_period, 554: self._password}))

        async def on_logon(self, is_healthy: bool) -> None:
            self._engine.set_logged(on=True)

        async def on_disconnect(self) -> None:
            self._engine.set_logged(on=False)
            self._msg_buffer = b""  # otherwise the next Logon is appended to a partial message

        async def on_message(self, msg: FIXMessage) -> None:
            self._engine.on_report({int(tag): value for tag, value in msg.items()})

        async def should_replay(self, historical_replay_msg: FIXMessage) -> bool:
            for tag in (43, 122):  # asyncfix adds these tags and fails if they are already present
                if tag in historical_replay_msg:
                    del historical_replay_msg[tag]
            return True

    async def start(self, comp_id: str, password: str, port: int, directory: Path) -> None:
        """See Engine."""
        session = FIXProtocol44(), comp_id, "ORDINAL", Journaler(), "127.0.0.1", port, 30
        self._client = self._Client(self, password, *session)
        self._connecting = asyncio.create_task(self._stay_connected())

    async def _stay_connected(self) -> None:
        while True:
            if self._client.connection_state <= ConnectionState.DISCONNECTED_BROKEN_CONN:
                await self._client.connect()
            await asyncio.sleep(0.1)

    async def stop(self) -> None:
        """See Engine."""
        self._connecting.cancel()
        await self._client.disconnect(ConnectionState.DISCONNECTED_BROKEN_CONN)
        for task in (self._client._aio_task_socket_read, self._client._aio_task_heartbeat):
            task.cancel()  # prevents an automatic reconnect

    async def send(self, msg_type: str, fields: Mapping[int, str]) -> bool:
        """See Engine."""
        if self._client.connection_state is not ConnectionState.ACTIVE:
            return False  # during a resend, asyncfix would give a new message an old MsgSeqNum
        try:
            await self._client.send_msg(FIXMessage(msg_type, dict(fields)))
        except FIXConnectionError, ConnectionError:
            return False
        return True


logging.getLogger("fixcore").setLevel(logging.CRITICAL)  # it logs each connection that is cut
