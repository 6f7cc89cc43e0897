"""Recent process exits, restarts and changes of health. Sans-I/O.

The supervisor can restart a process between two polls, in which case health alone shows nothing.
"""

from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import Literal

from msgspec import Struct

from ordinal.exchange.hosting.process_config import ProcessConfig, Role
from ordinal.exchange.hosting.status_client import NODE, name_supervisor
from ordinal.exchange.telemetry.status import FAILED, OK, Health, NodeStatus, ProcessState
from ordinal.polling.status_poller import NOT_POLLED, PollResult

KEPT_EVENTS = 50
Severity = Literal["info", "warning", "error"]


class Event(Struct, frozen=True):
    """A change that the monitor observed at `time`. `process` is null for a change of the venue's health."""

    time: datetime
    severity: Severity
    process: str | None
    message: str


class ProcessRow(Struct, frozen=True):
    """A process. Without a supervisor, `restarts` counts only those that this monitor has seen."""

    name: str
    running: bool
    restarts: int
    last_exit: str | None


class EventLog:
    """Compares each round of polls with the previous one. `events` are newest first."""

    def __init__(self) -> None:
        self.events: deque[Event] = deque(maxlen=KEPT_EVENTS)
        self.processes: dict[str, ProcessRow] = {}
        self._started: dict[str, int] = {}
        self._down: set[str] = set()
        self._children: dict[str, list[str]] = {}
        """The processes that each supervisor last listed."""
        self._health = ""

    def observe(self, config: ProcessConfig, polled: Mapping[str, PollResult], health: Health, now: datetime) -> None:
        """Record the events of one round. `config` is the monitor's."""
        assert config.monitor is not None
        roles = config.monitor.decoder_roles
        placement = {name_supervisor(name): node.processes for name, node in config.nodes.items()}
        for row in self._list_processes(polled, placement or {NODE: config.monitor.processes}):
            name, before = row.name, self.processes.get(row.name, row)
            self.processes[name] = row
            has_exited = row.restarts > before.restarts
            if name not in self._down and (has_exited or (before.running and not row.running)):
                self._down.add(name)
                what = "exited" if has_exited else "does not respond"
                cause = f" with {row.last_exit}" if has_exited and row.last_exit else ""
                self._add(now, "warning", name, f"{name} {what}{cause}{_name_survivors(name, health, roles)}")
            if name in self._down and row.running:
                self._down.remove(name)
                self._add(now, "info", name, f"{name} is running again")
        if health.status != self._health and (self._health or health.status != FAILED):  # a venue starts as failed
            severity: Severity = "info" if health.status == OK else "error" if health.status == FAILED else "warning"
            self._add(now, severity, None, f"health is {health.status}")
            self._health = health.status

    def _list_processes(
        self, polled: Mapping[str, PollResult], placement: Mapping[str, Sequence[str]]
    ) -> Iterator[ProcessRow]:
        """`placement` has the configured processes of each supervisor."""
        for supervisor, configured in placement.items():
            status = polled[supervisor].status
            if isinstance(status, NodeStatus):
                self._children[supervisor] = [child.name for child in status.processes]
                for child in status.processes:
                    yield ProcessRow(child.name, child.state is ProcessState.RUNNING, child.deaths, child.last_death)
            else:
                for name in self._children.get(supervisor, configured):
                    yield self._describe_unsupervised(name, polled.get(name, NOT_POLLED))

    def _describe_unsupervised(self, name: str, result: PollResult) -> ProcessRow:
        """Detect a restart by a new start time."""
        restarts = self.processes[name].restarts if name in self.processes else 0
        if result.status is not None:
            restarts += self._started.get(name, result.status.started) != result.status.started
            self._started[name] = result.status.started
        return ProcessRow(name, result.status is not None, restarts, None)

    def _add(self, now: datetime, severity: Severity, process: str | None, message: str) -> None:
        self.events.appendleft(Event(now, severity, process, message))


def _name_survivors(process: str, health: Health, roles: Mapping[str, tuple[str, ...]]) -> str:
    """Name the processes that run a live replica of one of the roles of `process`."""
    alive = {check.name for check in health.checks if check.alive}
    pairs = {(role.kind, role.partition) for role in map(Role.parse, roles.get(process, ())) if role.tag}
    survivors = [
        other
        for other, texts in roles.items()
        if other != process
        and any(str(role) in alive and (role.kind, role.partition) in pairs for role in map(Role.parse, texts))
    ]
    return f"; processing continues in {', '.join(survivors)}" if survivors else ""
