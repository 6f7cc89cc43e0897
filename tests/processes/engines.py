"""FIX engines that others have made, each as its documents say that it is used, behind one face."""

import asyncio
import logging
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from importlib.resources import files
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

from gateway.fix.dictionary.version import Version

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
"""What QuickFIX and fixcore-engine both read, with all that they can check. Their stores are in memory."""


class Engine(ABC):
    """An initiator that connects again by itself. `hear` is told each application message, in any thread."""

    def __init__(self, version: Version) -> None:
        self.version = version
        self.logons = 0
        self.is_logged_on = False
        self.hear: Callable[[Report], None]

    def __str__(self) -> str:
        return f"{type(self).__name__} {self.version}"

    def settings(self, comp_id: str, port: int, log: Path) -> str:
        """The text of a settings file."""
        dictionaries = DICTIONARIES[self.version].format(specs=files("fixcore") / "specs")
        begin_string = self.version.begin_string
        return SETTINGS.format(
            log=log, port=port, begin_string=begin_string, comp_id=comp_id, dictionaries=dictionaries
        )

    def logged(self, on: bool) -> None:
        """Logged on, or out."""
        self.is_logged_on = on
        self.logons += on

    @abstractmethod
    async def start(self, comp_id: str, password: str, port: int, directory: Path) -> None:
        """Begin to connect."""

    @abstractmethod
    async def stop(self) -> None:
        """Connect no more."""

    @abstractmethod
    async def send(self, msg_type: str, fields: Mapping[int, str]) -> bool:
        """Hand over an application message; False: the engine does not take it now."""


class QuickFix(Engine, quickfix.Application):  # type: ignore[misc]
    """QuickFIX, C++ with its Python module. What it is given between two connections waits in the store."""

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
        del self._initiator  # it alone ends the registration of its sessions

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
        self.logged(on=True)

    def onLogout(self, session: quickfix.SessionID) -> None:  # noqa: N802
        self.logged(on=False)

    def toAdmin(self, message: quickfix.Message, session: quickfix.SessionID) -> None:  # noqa: N802
        if message.getHeader().getField(35) == "A":
            message.setField(554, self._password)

    def toApp(self, message: quickfix.Message, session: quickfix.SessionID) -> None:  # noqa: N802
        pass

    def fromAdmin(self, message: quickfix.Message, session: quickfix.SessionID) -> None:  # noqa: N802
        pass

    def fromApp(self, message: quickfix.Message, session: quickfix.SessionID) -> None:  # noqa: N802
        fields = (field.partition("=") for field in message.toString().split("\x01")[:-1])
        self.hear({int(tag): value for tag, _, value in fields})


class FixCore(Engine, Application):
    """fixcore-engine, asyncio. It takes nothing between two connections."""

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
            pass  # it stands in the store by now
        return True

    def on_logon(self, session_id: SessionID) -> None:
        self.logged(on=True)

    def on_logout(self, session_id: SessionID) -> None:
        self.logged(on=False)

    def to_admin(self, message: Message, session_id: SessionID) -> None:
        if message.msg_type == "A":
            message.set_field(554, self._password)

    def from_app(self, message: Message, session_id: SessionID) -> None:
        self.hear({int(tag): value for tag, value in (*message.header.items(), *message.body.items())})


class AsyncFix(Engine):
    """asyncfix, asyncio. Its program says Logon, and connects again. It takes nothing between two connections."""

    class _Client(AsyncFIXClient):  # type: ignore[misc]
        def __init__(self, engine: "AsyncFix", password: str, *settings: object) -> None:
            super().__init__(*settings)
            self._engine, self._password = engine, password

        async def on_connect(self) -> None:
            await self.send_msg(FIXMessage("A", {98: 0, 108: self.heartbeat_period, 554: self._password}))

        async def on_logon(self, is_healthy: bool) -> None:
            self._engine.logged(on=True)

        async def on_disconnect(self) -> None:
            self._engine.logged(on=False)
            self._msg_buffer = b""  # or the next Logon would be read as the end of what was cut

        async def on_message(self, msg: FIXMessage) -> None:
            self._engine.hear({int(tag): value for tag, value in msg.items()})

        async def should_replay(self, historical_replay_msg: FIXMessage) -> bool:
            for tag in (43, 122):  # it adds them anew, and fails on a message that has them already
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
            task.cancel()  # or it would connect again by itself

    async def send(self, msg_type: str, fields: Mapping[int, str]) -> bool:
        """See Engine."""
        if self._client.connection_state is not ConnectionState.ACTIVE:
            return False  # while it sends old messages again, it would give a new one a number of theirs
        try:
            await self._client.send_msg(FIXMessage(msg_type, dict(fields)))
        except (FIXConnectionError, ConnectionError):
            return False
        return True


logging.getLogger("fixcore").setLevel(logging.CRITICAL)  # it logs each connection that is cut
