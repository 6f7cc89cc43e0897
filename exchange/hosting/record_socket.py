"""The record socket, which reports the record that a process is applying, and can interrupt it (decision 258).

A record that takes long to apply blocks the event loop, and with it the status socket. The record socket is therefore
served by a thread, which sleeps until it is asked. The request is the RecordInProgress to interrupt, or null to
interrupt nothing. The reply is the current RecordInProgress, or null.
"""

import signal
import socket
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

import msgspec

from exchange.decoding.driver import DecoderDriver
from exchange.runtime.operating_system import unix_address
from exchange.runtime.times import MonotonicSeconds
from exchange.telemetry.status import RecordInProgress

_INTERRUPT = signal.SIGUSR2
_REQUEST_BYTES = 1024
_REQUEST_TIMEOUT_S = 1.0
_RETRY_S = 0.1
_LONG_S = 0.25
"""The seconds for which a record must have been seen in progress before it may be interrupted.

This keeps a request from stopping a replica that is working normally.
"""
_DECODER: msgspec.json.Decoder[RecordInProgress | None] = msgspec.json.Decoder(RecordInProgress | None)


class RecordServer:
    """Serves the record socket until the process exits. `list_replicas` returns the process's current replicas."""

    def __init__(self, list_replicas: Callable[[], Iterable[DecoderDriver]]) -> None:
        self._list_replicas = list_replicas
        self._unwanted: RecordInProgress | None = None
        self._seen: RecordInProgress | None = None
        self._seen_at: MonotonicSeconds = 0.0

    def start(self, path: Path) -> None:
        """Listen at `path`. Call this in the main thread. Raises OSError."""
        path.unlink(missing_ok=True)
        listener = socket.socket(socket.AF_UNIX)
        with unix_address(path) as address:
            listener.bind(address)
        path.chmod(0o600)
        listener.listen()
        # Use `signal.signal`, and not the event loop's `add_signal_handler`. The record blocks the loop, so a handler
        # on the loop would not run until the record had finished.
        signal.signal(_INTERRUPT, lambda *_: self._interrupt())
        threading.Thread(target=self._serve, args=(listener,), name="records", daemon=True).start()

    def _serve(self, listener: socket.socket) -> None:
        while True:
            try:
                connection, _ = listener.accept()
            except OSError:  # there is no free descriptor
                threading.Event().wait(_RETRY_S)
                continue
            with connection, suppress(OSError, ValueError):
                connection.settimeout(_REQUEST_TIMEOUT_S)
                self._answer(connection)

    def _answer(self, connection: socket.socket) -> None:
        unwanted = _DECODER.decode(connection.recv(_REQUEST_BYTES))
        current = next(filter(None, (replica.find_record() for replica in self._list_replicas())), None)
        if current != self._seen:
            self._seen, self._seen_at = current, time.monotonic()
        # Reply before interrupting. If the client has already timed out, the send raises, and so its stale request
        # interrupts nothing.
        connection.sendall(msgspec.json.encode(current))
        if unwanted is not None and unwanted == current and time.monotonic() - self._seen_at >= _LONG_S:
            self._unwanted = unwanted
            signal.pthread_kill(threading.main_thread().ident or 0, _INTERRUPT)

    def _interrupt(self) -> None:
        """Interrupt the requested record, unless it has finished in the meantime. This is the signal handler."""
        unwanted, self._unwanted = self._unwanted, None
        for replica in self._list_replicas():
            if unwanted is not None and replica.find_record() == unwanted:
                replica.interrupt(unwanted)
