"""The pending commands, as `ordinal status` and a start show them."""

import time
from contextlib import suppress
from datetime import timedelta
from pathlib import Path
from typing import Literal

from msgspec import Struct

from exchange.hosting.pending_commands import PendingCommand, PendingCommands
from exchange.record_text import printable
from exchange.records.trading.operator_commands import InstrumentHalted
from exchange.runtime.reasons import system_reason_of
from exchange.runtime.times import UtcNs
from ordinal.errors import CheckFailedError


class PendingRow(Struct):
    """A kill switch or a halt that is not in the log yet. A halt has no `partitions`, and the scope `instrument`."""

    command: Literal["kill", "halt"]
    scope: str
    name: str
    partitions: list[str]
    who: str
    why: str
    given_at: UtcNs
    age_s: int

    def __str__(self) -> str:
        return printable(f"{self.command} {self.scope} {self.name}".rstrip() + f", given {self.age} ago by {self.who}")

    @property
    def age(self) -> str:
        """The age as text, such as `0:02:05`."""
        return str(timedelta(seconds=self.age_s))


def list_pending_commands(data_dir: Path) -> list[PendingRow]:
    """Return the pending commands, oldest first. Raises CheckFailedError."""
    store = PendingCommands(data_dir)
    try:
        return _build_rows(store.read())
    except OSError as error:
        lines = [f"{error.filename or store.path}: {system_reason_of(error)}"]
        with suppress(OSError):  # The spare file exists for exactly this case, so it may still have commands.
            lines += (f"pending: {row}" for row in _build_rows(store.read_spare()))
        raise CheckFailedError(lines) from error


def _build_rows(found: list[PendingCommand]) -> list[PendingRow]:
    now = time.time_ns()
    rows: dict[str, PendingRow] = {}
    for pending in found:
        command = pending.command
        action: Literal["halt", "kill"]
        if isinstance(command, InstrumentHalted):
            action, scope, name = "halt", "instrument", command.symbol
        else:
            action, scope, name = "kill", command.scope.name.lower(), command.name
        row = PendingRow(
            command=action,
            scope=scope,
            name=name,
            partitions=[],
            who=command.who,
            why=command.why,
            given_at=pending.given_at,
            age_s=pending.measure_age_s(now),
        )
        row = rows.setdefault(pending.subject, row)
        if pending.partition is not None and pending.partition not in row.partitions:
            row.partitions.append(pending.partition)
    return list(rows.values())
