"""Drives a Recording through a real FIX session, without I/O."""

from exchange.runtime.times import Instant
from gateway.fix.codec.fields import timestamp_text
from gateway.fix.session.session import Session
from ordinal.dropcopy.recorder.batch import Batch, SourceState
from ordinal.dropcopy.recorder.logon import LogonBuilder
from ordinal.dropcopy.recorder.recorder import build_settings
from ordinal.dropcopy.recorder.recording import Recording
from tests.kit.fix_client import framed
from tests.ordinal.dropcopy.rig import NOW, make_config

LOGON = "98=0|108=30|"
POSS_DUP = "43=Y|122=20260105-12:00:00|"


class Harness:
    """`state` and `stored` are the database. Each `connect` restarts the recorder from them, as after a kill."""

    def __init__(self, name: str = "generic", version: str = "FIX.4.4", **profile: object) -> None:
        self._config = make_config(profile={"name": name, **profile}, source={"fix_version": version})
        self.state, self.stored, self.now = SourceState(), Batch(), NOW
        self.requests: list[str] = []

    def connect(self, restart: bool = True) -> None:
        witnessed = {it.first_seq_num for it in self.stored.witnesses if it.epoch == self.state.epoch}
        started_at = self.stored.epochs[-1].started_at if self.stored.epochs else 0
        logon = LogonBuilder(self._config)
        if restart:
            self._recording = Recording(self._config, logon, self.state, started_at, witnessed)
        else:
            self._recording.on_disconnected("")
        self._session = Session(build_settings(self._config, logon), self._recording.prepare_logon(self.now))
        self._session.start(Instant(self.now, self.now), 30, reset=self._config.profile.resets_at_logon)
        self.receive(b"")

    def log_on(self, number: int | None = None, body: str = "") -> Harness:
        self.connect()
        self.send("A", LOGON + body, number)
        return self

    def frame(self, msg_type: str, body: str = "", number: int | None = None) -> bytes:
        header = f"49=ORDINAL|56=ACME-DC|34={number or self.state.next_in}|52={timestamp_text(self.now).decode()}"
        return framed(f"35={msg_type}|{header}|{body}", self._config.source.fix_version.replace(".5.0SP2", "T.1.1"))

    def send(self, msg_type: str, body: str = "", number: int | None = None) -> None:
        self.receive(self.frame(msg_type, body, number))

    def gap_fill(self, new_seq_no: int) -> None:
        self.send("4", f"43=Y|123=Y|36={new_seq_no}|")

    def receive(self, data: bytes) -> None:
        now = Instant(self.now, self.now)
        events = self._session.receive(data, now) + self._session.accept_logon(now)
        self._recording.on_events(events, self._session.numbers, self.now)
        self._recording.send_requests(self._send_request, self.now)
        self.state, batch = self._recording.take_batch(self.now)
        for name, rows in vars(batch).items():
            getattr(self.stored, name).extend(rows)

    def _send_request(self, msg_type: bytes, body: bytes) -> int:
        self.requests.append(body.decode().replace("\x01", "|"))
        return self._session.send_stored(msg_type, body, Instant(self.now, self.now))

    def log_out(self) -> None:
        self._recording.on_logout_requested()
        self._session.logout(None, Instant(self.now, self.now))

    def answer(self, msg_type: str, body: str = "", request: int = -1) -> None:
        """Send a message with the ID of a request."""
        self.send(msg_type, f"{self.requests[request].partition('|')[0]}|{body}")

    @property
    def holes(self) -> list[tuple]:
        return [(it.position, it.kind, it.first_seq_num, it.last_seq_num) for it in self.stored.holes]
