"""The auditor process: `python -m operations.audit.run_auditor CONFIG.json`. It proves the tape while the venue trades."""

import asyncio
import os
import time
from itertools import chain
from pathlib import Path

from exchange.hosting.process import STARTS_AGAIN, Stop, run_process, serve
from exchange.hosting.process_config import ProcessConfig, Role
from exchange.telemetry.log import logger
from exchange.telemetry.status import ProcessStatus
from operations.audit.continuous_audit import INTERVAL_S, ContinuousAudit, Settled, settled_of
from operations.config.venue import symbol_partitions_of
from operations.monitoring.status_poller import StatusPoller

_NICENESS = 10
"""An auditor yields to whoever trades."""
log = logger()


class _StoppedError(Exception):
    """The process was told to stop in the middle of comparing."""


class Auditor:
    """Drives the audit of the partitions that this process's roles name."""

    def __init__(self, config: ProcessConfig, stop: Stop) -> None:
        self._config = config
        self._stop = stop
        self._roles = [Role.parse(role) for role in config.roles]
        partitions = [str(role.partition) for role in self._roles]
        symbol_partitions = symbol_partitions_of(home.name for home in config.partitions)
        self._audit = ContinuousAudit(
            Path(config.data_dir), partitions, symbol_partitions, only_active=True, projections=config.projections
        )
        self._sequencers = list(dict.fromkeys(home.sequencer for home in config.partitions))
        self._has_grown = False
        self._reasons = dict.fromkeys(self._sequencers, "not asked yet")
        self._settled = Settled({}, {})
        self._compared_ns = time.monotonic_ns()

    async def run(self) -> int:
        """Audit until told to stop; the exit code. LogError when the log is damaged.

        Whoever decides about decoders may have installed another version: only a new process has it.
        """
        comparing: asyncio.Task[None] | None = None
        decided = 0
        while not self._stop.requested.done():
            await self._ask_sequencers()
            if comparing is not None and comparing.done():
                comparing.result()
                comparing = None
                if self._has_grown or decided not in (0, self._audit.decided):
                    return STARTS_AGAIN
                decided = self._audit.decided
            if comparing is None and self._settled.ends:
                comparing = asyncio.create_task(self._go_on(self._settled))
            await asyncio.wait((self._stop.requested,), timeout=INTERVAL_S)
        if comparing is not None:
            await comparing
        self._stop.requested.result()  # raises what went wrong with a config that has grown
        return 0

    async def grow(self, _: ProcessConfig) -> None:
        """What a partition is told depends on all that tell it: begin anew. Nobody waits for an auditor."""
        self._has_grown = True

    async def _ask_sequencers(self) -> None:
        rounds = [StatusPoller(Path(self._config.run_dir), self._sequencers) for _ in range(2)]
        for poller in rounds:
            await poller.poll_once()
        self._reasons = {name: polled.reason for name, polled in rounds[1].latest.items()}
        answers = [
            [polled.status for polled in poller.latest.values() if polled.status is not None] for poller in rounds
        ]
        if all(len(status) == len(self._sequencers) for status in answers):
            first, second = ({"partitions": [*chain(*(fact["partitions"] for fact in status))]} for status in answers)
            self._settled = settled_of(first, second, self._config.settle_level)

    async def _go_on(self, settled: Settled) -> None:
        known = set(self._audit.differences)
        try:
            # On a thread, for its facts must be answered while it catches up.
            await asyncio.to_thread(self._audit.go_on, settled, self._progress)
        except _StoppedError:
            return
        self._compared_ns = time.monotonic_ns()
        for partition in self._audit.differences.keys() - known:
            place, written, derived = self._audit.differences[partition].lines
            log.error("what was published differs", place=place, written=written.strip(), derived=derived.strip())

    def _progress(self, partition: str, done: int, total: int) -> None:
        if self._stop.requested.done():
            raise _StoppedError

    def status(self) -> ProcessStatus:
        """How far each partition is proved and settled, as ends, in the shape of a decoder's facts."""
        return {
            "ready": True,
            "sequencers": {name: {"connected": not why, "reason": why} for name, why in self._reasons.items()},
            "decoders": [self._status_of(role) for role in self._roles],
        }

    def _status_of(self, role: Role) -> ProcessStatus:
        partition = str(role.partition)
        audit, difference = self._audit.audits.get(partition), self._audit.differences.get(partition)
        return {
            "name": role.kind,
            "kind": role.kind,
            "tag": role.tag,
            "partition": partition,
            "begun": 0 if audit is None else audit.begun,
            "position": 0 if audit is None else audit.proved,
            "input_end": self._settled.ends.get(partition, 0),
            "version": "" if audit is None else audit.version,
            "rewinds": 0,
            "stopped": self._audit.stopped.get(partition, ""),
            "difference": None if difference is None else difference.lines[0],
            "age_ns": time.monotonic_ns() - self._compared_ns,
        }


async def run_auditor(config: ProcessConfig, stop: Stop) -> int:
    """Audit until told to stop."""
    os.nice(_NICENESS)
    auditor = Auditor(config, stop)
    server = await serve(config, auditor.status, stop, auditor.grow)
    try:
        return await auditor.run()
    finally:
        server.close()


if __name__ == "__main__":
    run_process(run_auditor)
