"""A game that runs with `ordinal game`, and its HTTP routes."""

import json
import re
import signal
import ssl
import urllib.error
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple, Self

import psutil

from ordinal import ApiError, Client
from tests.kit.running_venue import RunningVenue
from tests.kit.waiting import DEADLINE_S, wait_until
from tests.tidy.sources import ROOT

CASES = ROOT / "ordinal" / "game" / "cases"


class Player(NamedTuple):
    """Someone who has joined, with a client that the game closes."""

    participant: str
    token: str
    client: Client


class RunningGame:
    """Starts a game on loopback, and waits for its banner. As a context manager, it stops the game on exit."""

    def __init__(self, data: Path, case: Path, *options: str, program: Sequence[str] = ()) -> None:
        self._data = data
        self._program = program
        self._clients: list[Client] = []
        self._start(case, options, None)

    def _start(self, case: Path, options: tuple[str, ...], port_base: int | None) -> None:
        options = "--host", RunningVenue.host, *options
        self.venue = RunningVenue(
            self._data, case, None, *options, program=self._program, subcommand="game", port_base=port_base
        )
        try:
            self.venue.wait_for_banner()
        except BaseException:
            self.venue.stop()
            raise
        self.url = f"http://{self.venue.host}:{self.venue.http_port}"
        self.teacher_link, self.teacher_token = re.findall(r"(\S+#token=(\S+))", self.venue.printed)[0]
        self.join_code = re.findall(r"^join code: (\S+)$", self.venue.printed, re.MULTILINE)[0]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for client in self._clients:
            client.close()
        self.venue.stop()

    def kill(self) -> None:
        """Send SIGKILL to the supervisor and to the venue."""
        children = psutil.Process(self.venue.process.pid).children(recursive=True)
        self.venue.process.send_signal(signal.SIGSTOP)  # or it would restart them
        for child in children:
            child.kill()
        self.venue.stop(signal.SIGKILL)
        wait_until(lambda: all(map(_has_ended, children)))

    def restart(self, *options: str) -> None:
        """Start again on the same ports, after a kill or a stop."""
        self._start(self.venue.config, options, self.venue.port_base)

    def request(self, path: str, body: object = None, token: str | None = None) -> bytes:
        """GET a path under /api/v1/, or POST `body` to it, by default as the teacher. Raises ApiError."""
        token = self.teacher_token if token is None else token
        headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        try:
            with urllib.request.urlopen(
                urllib.request.Request(f"{self.url}/api/v1/{path}", data, headers), timeout=DEADLINE_S
            ) as response:
                return response.read()
        except urllib.error.HTTPError as error:
            with error:
                raise ApiError(**json.load(error)) from None

    def call(self, path: str, body: object = None, token: str | None = None) -> Any:
        """Return the JSON of a `request`."""
        return json.loads(self.request(path, body, token))

    def command(self, name: str, round_number: int) -> dict[str, Any]:
        """Run one of the teacher's commands, and return the game's state after it."""
        return self.call(f"game/{name}", {"round": round_number})["game"]

    def join(self, name: str, url: str | None = None, tls: ssl.SSLContext | None = None) -> Player:
        """Join with the banner's code. The client uses `url` if that is given."""
        joined = self.call("join", {"code": self.join_code, "name": name}, token="")
        self._clients.append(client := Client(url or self.url, joined["token"], tls=tls))
        return Player(joined["participant"], joined["token"], client)


def _has_ended(process: psutil.Process) -> bool:
    try:
        return process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True
