"""A sandbox in a child process, for the duration of a test or of a test run."""

from __future__ import annotations  # `inspect.signature` would fail on a type that only type checkers import

import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from decimal import Decimal
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self
from urllib.parse import quote
from weakref import WeakSet

from ordinal.api.errors import ApiError
from ordinal.client.sandbox import call_sandbox
from ordinal.errors import CheckFailedError, ConfigError
from ordinal.testing.command import DEADLINE_S, Command, find_command
from ordinal.testing.faults import Fault, decode_fault, encode_fault
from ordinal.testing.messages import Key, ReceivedMessage

if TYPE_CHECKING:
    from ordinal.client.member import Client

Table = Mapping[str, object]
"""The keys of a config table, or of a rule."""
RuleSource = str | Path | Sequence[Table]
"""Rules as TOML text, as a TOML file, or as a list of their tables."""
Price = str | float | Decimal

INSTRUMENTS: Sequence[Table] = ({"symbol": "BTC/USD", "tick": "0.01", "lot": "0.0001", "largest_order": "100"},)
SESSIONS: Sequence[Table] = (
    {"comp_id": "ACME-1", "participant": "ACME"},
    {"comp_id": "ACME-DC", "participant": "ACME", "purpose": "drop_copy"},
    {"comp_id": "ACME-MD", "participant": "ACME", "purpose": "market_data"},
    {"comp_id": "BOLT-1", "participant": "BOLT"},
)
BOOK = ("buy 1 BTC/USD 59990", "buy 2 BTC/USD 59980", "sell 1 BTC/USD 60010", "sell 2 BTC/USD 60020")

_SUPERVISOR_PID = "ORDINAL_SUPERVISOR_PID"
"""Names the process with which the sandbox dies, as in `exchange.hosting.termination`."""
_CONFIG = "sandbox.toml"
_REPORT_S = 10
"""The interval between reports of a slow start. By the first, the sandbox has logged what it waits for."""
_POLL_S = 0.01
_REJECTS = ("3", "j")
_LISTED_MESSAGES = 20


class TemporaryVenue:
    """A context manager that runs a sandbox on free loopback ports. See `reset` for the arguments.

    The files are kept in `directory` if it is given, and are otherwise deleted. `dialect` and `tls` are the options of
    `ordinal sandbox`. Entering raises what `reset` raises, and CheckFailedError if the sandbox does not start.

    Without a full Ordinal in this environment, the sandbox is run by the `ordinal` command on PATH.
    """

    host = "127.0.0.1"
    comp_id = "ORDINAL"
    password = "secret"
    """Any other TargetCompID and password work as well."""
    order_entry_port: int
    drop_copy_port: int
    market_data_port: int
    url: str
    """The address of the console and the HTTP APIs."""
    directory: Path
    """With `tls`, it has the certificate that a client must trust, in `authority.pem`."""

    def __init__(
        self,
        *,
        instruments: Sequence[Table] = INSTRUMENTS,
        sessions: Sequence[Table] = SESSIONS,
        book: Sequence[str] | None = None,
        rules: RuleSource = (),
        directory: Path | None = None,
        dialect: str = "strict",
        tls: bool = False,
    ) -> None:
        self._options = ["--dialect", dialect]
        if tls:
            self._options.append("--tls")
        self._start: dict[str, Any] = {"instruments": instruments, "sessions": sessions, "book": book, "rules": rules}
        self._directory = directory
        self._awaited: set[int] = set()
        self._clients: WeakSet[Client] = WeakSet()
        """A client that is no longer referred to closes itself."""

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            temporary = self._directory or stack.enter_context(tempfile.TemporaryDirectory(prefix="ordinal-"))
            self.directory = Path(temporary).absolute()
            self.directory.mkdir(parents=True, exist_ok=True)
            if (self.directory / _CONFIG).exists():
                raise FileExistsError(f"{self.directory / _CONFIG} exists; choose a new directory")
            self._command = find_command(self.directory)
            self.url = stack.enter_context(_run_sandbox(self._command, self.directory, self._options))
            description = self._call("GET", "")
            for purpose, port in description["ports"].items():
                setattr(self, f"{purpose}_port", port)
            self._field_names = frozenset(description["field_names"])
            self.reset(**self._start)
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        with self._stack:
            for client in self.list_clients():
                client.close()

    def reset(
        self,
        *,
        instruments: Sequence[Table] = INSTRUMENTS,
        sessions: Sequence[Table] = SESSIONS,
        book: Sequence[str] | None = None,
        rules: RuleSource = (),
        keep_sessions: bool = False,
    ) -> None:
        """Start again with an empty log. All clients are disconnected, unless `keep_sessions` is set.

        `instruments` and `sessions` have the keys of the config's tables; any others are created on first use. `book`
        lists the resting orders, in the syntax of `enter_orders`; its default applies only to the default instruments.
        For `rules`, see `set_rules`. Raises ConfigError for an invalid table or rule, and ValueError as `enter_orders`.
        """
        if book is None:
            book = BOOK if instruments is INSTRUMENTS else ()
        self._awaited.clear()
        body = {"instrument": instruments, "session": sessions, "orders": book, "rules": _format_rules(rules)}
        self._call("POST", "/reset", body | {"keep_sessions": keep_sessions}, invalid=ConfigError)

    def restart(self) -> None:
        """Stop the venue, and start it again on the same ports with its orders, fills, quotes and rules.

        Every connection is lost. A `Client` reconnects by itself, and a FIX client gets a Logout.
        """
        self._call("POST", "/restart")

    # --- the member API

    def open_client(self, participant: str, **options: Any) -> Client:
        """Return a client that trades as a participant, which is created if it is new. Its name is also its token.

        `options` are those of Client. It outlasts a reset, and is closed with the venue or at the end of the test that
        has opened it. Raises ValueError for a name that is not allowed.
        """
        from ordinal.client.member import Client  # tests of FIX clients need not load aiohttp

        client = Client(self.url, participant, **options)
        try:
            if client.get_identity().participant != participant:
                raise ValueError(f"participant {participant!r}: allowed: 1 to 32 of A-Z a-z 0-9 _ . -")
        except ApiError as error:
            raise ValueError(f"participant {participant!r}: {error.message}") from None
        self._clients.add(client)
        return client

    def list_clients(self) -> list[Client]:
        """Return the clients from `open_client` that are still in use."""
        return [*self._clients]

    def deposit(self, participant: str, asset: str, amount: Price) -> None:
        """Add an amount to a participant's balance, or take a negative one off. Raises ValueError."""
        body = {"asset": asset, "amount": _format_number(amount)}
        self._call("POST", f"/participants/{quote(participant, safe='')}/deposits", body)

    # --- what the venue does

    def set_rules(self, rules: RuleSource) -> None:
        """Replace the rules. An order that matches none of them enters the real book. Raises ConfigError."""
        self._call("PUT", "/rules", _format_rules(rules).encode(), invalid=ConfigError)

    def run_step(self, order: str, do: str, **keys: object) -> dict[str, Any]:
        """Run a step for the order with a ClOrdID, as in `run_step("A1", "fill", quantity=10)`, and return the order.

        Raises ValueError if the step is invalid or does not apply.
        """
        after: dict[str, Any] = self._call("POST", f"/orders/{quote(order, safe='')}/{quote(do, safe='')}", keys)
        return after

    def send(self, session: str, message: str) -> None:
        """Send any message to a client, as in `send("ACME-1", "35=B|148=Hello")`, or the lines of a FIX log.

        Raises ValueError if the message is invalid or the session does not exist.
        """
        self._call("POST", f"/sessions/{quote(session, safe='')}/send", {"message": message})

    def list_open_orders(self) -> list[dict[str, Any]]:
        """Return the clients' open orders, oldest first."""
        return list(self._call("GET", "/orders")["orders"])

    def enter_orders(self, *orders: str) -> None:
        """Enter GTC limit orders of the participant HOUSE, such as `sell 0.5 BTC/USD 60000`, in the real book.

        Raises ValueError if an order is malformed, or if the venue rejects one.
        """
        self._call("POST", "/book", {"orders": orders})

    def set_quote(self, symbol: str, bid: Price | None = None, ask: Price | None = None) -> None:
        """Set or move a quote, which feeds market data and prices market orders. It replaces the symbol's preset book.

        Raises ValueError if a price is invalid, or if the instrument does not trade.
        """
        sides = (("bid", bid), ("ask", ask))
        prices = {key: _format_number(it) for key, it in sides if it is not None}
        self._call("PUT", f"/quotes/{quote(symbol, safe='')}", prices)

    def withdraw_quote(self, symbol: str) -> None:
        """Remove a symbol's quote, or its preset book."""
        self._call("DELETE", f"/quotes/{quote(symbol, safe='')}")

    def inject(self, comp_id: str, *faults: Fault) -> None:
        """Schedule faults for a session. They count its messages from now on. Raises ValueError for an invalid one."""
        for body in [*map(encode_fault, faults)]:
            self._call("POST", f"/sessions/{quote(comp_id, safe='')}/faults", body)

    def list_pending_faults(self, comp_id: str) -> list[Fault]:
        """Return the faults from `inject` that have not occurred yet."""
        pending = self._call("GET", f"/sessions/{quote(comp_id, safe='')}/faults")["faults"]
        return [*filter(None, map(decode_fault, pending))]

    def set_sequence_numbers(self, comp_id: str, *, next_in: int | None = None, next_out: int | None = None) -> None:
        """Set the MsgSeqNum(34) that a session expects next, or the one that it sends next. Raises ValueError."""
        self._call("PUT", f"/sessions/{quote(comp_id, safe='')}/numbers", {"next_in": next_in, "next_out": next_out})

    def run_command(self, *arguments: str) -> str:
        """Run an `ordinal` command without its CONFIG argument, and return its output.

        Raises CheckFailedError if its exit code is not 0.
        """
        done = subprocess.run(
            [*self._command.words, *arguments],
            cwd=self.directory,
            env=self._command.build_environment() | {"ORDINAL_CONFIG": _CONFIG},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=DEADLINE_S,
            check=False,
        )
        if done.returncode:
            command = " ".join(arguments)
            raise CheckFailedError(f"ordinal {command}: exit code {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout

    # --- what the clients have sent

    def list_received(
        self, msg_type: str | None = None, fields: Mapping[Key, object] = {}, session: str | None = None
    ) -> list[ReceivedMessage]:
        """Return the messages from the clients so far that have a type, such as `D`, and these values.

        Raises ValueError for an unknown field name, which no message could match.
        """
        for key in fields:
            if isinstance(key, str) and key not in self._field_names:
                raise ValueError(f"fields: the sandbox knows no field named {key!r}; give its tag as an int")
        received = (ReceivedMessage(it) for it in self._read_log(session) if it["kind"] == "in" and it["fields"])
        return [message for message in received if message.matches(msg_type, fields)]

    def wait_for_message(
        self, msg_type: str, fields: Mapping[Key, object] = {}, session: str | None = None, timeout_s: float = 10
    ) -> ReceivedMessage:
        """Return the first message that `list_received` selects and that no earlier call has returned.

        Raises AssertionError, with the latest messages, if there is none in time. An order can then be given a step.
        """
        __tracebackhide__ = True  # pytest then shows the test's own line
        deadline = time.monotonic() + timeout_s
        while not (
            new := [it for it in self.list_received(msg_type, fields, session) if it.number not in self._awaited]
        ):
            if time.monotonic() > deadline:
                latest = [entry["line"] for entry in self._read_log(session)][-_LISTED_MESSAGES:]
                wanted = f"no message {msg_type} with {dict(fields)} within {timeout_s:g} s"
                raise AssertionError("\n".join([f"{wanted}; the latest entries of the log are:", *latest]))
            time.sleep(_POLL_S)
        self._awaited.add(new[0].number)
        return new[0]

    def assert_no_protocol_errors(self) -> None:
        """Raise AssertionError if either side has sent a Reject(3) or BusinessMessageReject(j), or a client garbage."""
        __tracebackhide__ = True
        errors = [
            entry["line"]
            for entry in self._read_log(None)
            if (ReceivedMessage(entry)["MsgType"] in _REJECTS if entry["fields"] else entry["kind"] == "in")
        ]
        if errors:
            raise AssertionError("\n".join(["the message log has protocol errors:", *errors[:_LISTED_MESSAGES]]))

    def _read_log(self, session: str | None) -> Iterator[dict[str, Any]]:
        after = 0
        while page := self._call("GET", "/messages", session=session, after=after, limit=1_000)["messages"]:
            yield from page
            after = page[-1]["number"]

    def _call(
        self, method: str, path: str, body: object = None, invalid: type[Exception] = ValueError, **query: object
    ) -> Any:
        try:
            return call_sandbox(self.url, method, path, body, **query)
        except ApiError as error:
            if error.code == "unreachable":
                raise CheckFailedError(f"{error.message}; see {self.directory / 'venue.log'}") from error
            raise (invalid if error.code == "invalid_request" else ValueError)(error.message) from None


def _format_number(number: Price) -> str:
    return number if isinstance(number, str) else f"{Decimal(str(number)):f}"


def _format_rules(rules: RuleSource) -> str:
    """Return the text of the rules, followed by one with which any other order enters the real book."""
    if isinstance(rules, Path | str):
        return f'{rules.read_text() if isinstance(rules, Path) else rules}\n[[rule]]\nsteps = ["match"]\n'
    return json.dumps({"rule": [*rules, {"steps": ["match"]}]}, default=str)


@contextmanager
def _run_sandbox(command: Command, directory: Path, options: Sequence[str]) -> Iterator[str]:
    """Run `ordinal sandbox`, and yield its URL once it is open. On Linux, it dies if the test process is killed."""
    log = directory / "venue.log"
    words = [*command.words, "sandbox", "--port-base", "0", "--data", str(directory), *options]
    environment = command.build_environment() | {_SUPERVISOR_PID: str(os.getpid())}
    with log.open("ab") as output:
        process = subprocess.Popen(
            words, cwd=directory, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output
        )
    try:
        started, reported_s = time.monotonic(), 0.0
        while True:
            text, waited_s = log.read_text(errors="replace"), time.monotonic() - started
            # The sandbox chooses its own port. Only the URL counts, and not the words around it.
            if found := re.search(r"(http://\S+)/health/ready\n", text):
                break
            if process.poll() is not None or waited_s > DEADLINE_S:
                raise CheckFailedError(f"the sandbox did not start; its log ends with:\n{text[-2000:]}")
            if waited_s > reported_s + _REPORT_S:
                reported_s, last_line = waited_s, text.rstrip().rpartition("\n")[2] or "(nothing)"
                waiting = f"the sandbox, pid {process.pid}, is still starting after {waited_s:.0f} s"
                print(f"ordinal: {waiting}; {log} ends with: {last_line}", file=sys.stderr, flush=True)
            time.sleep(_POLL_S)
        yield found[1]
    finally:
        process.terminate()
        try:
            process.wait(DEADLINE_S)
        finally:
            process.kill()
