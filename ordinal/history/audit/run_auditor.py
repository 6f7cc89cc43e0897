"""The auditor service, which verifies a running venue."""

import asyncio
import os
import time

from exchange.hosting.decoders import decoder_specs
from exchange.hosting.polling import PartitionPoller
from exchange.hosting.process_config import AUDITOR, ProcessConfig, Role
from exchange.hosting.service import EXIT_RESTART, Service
from exchange.hosting.status_client import StatusClient, open_status_client
from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import start_awaited
from exchange.streams.api import LogError
from exchange.telemetry.log import logger
from exchange.telemetry.status import DecoderHostStatus, DecoderStatus, LinkStatus
from ordinal.history.audit.continuous_audit import INTERVAL_S, ContinuousAudit, DurableEnds, merge_durable_ends

_NICENESS = 10
"""The auditor's nice value, which gives it a lower CPU priority than the trading processes."""
log = logger()


class _StoppedError(Exception):
    """Aborts a comparison when a shutdown is requested."""


class Auditor:
    """Audits the partitions named in this process's roles."""

    def __init__(self, config: ProcessConfig, service: Service, client: StatusClient) -> None:
        self._config = config
        self._service = service
        self._roles = config.select_roles(AUDITOR)
        audited = [str(role.partition) for role in self._roles]
        decoders, partitions = decoder_specs(config.projections).values(), [home.name for home in config.partitions]
        self._audit = ContinuousAudit(config, audited, decoders, partitions, only_active=True)
        self._poller = PartitionPoller(client, config)
        self._must_restart = False
        self._durable = DurableEnds({}, {}, {})
        self._compared_ns = time.monotonic_ns()

    async def run(self) -> int:
        """Audit until shutdown and return the exit code. Raise LogError if the log is damaged.

        A new decoder decision restarts the process, because it may come with a newly installed version.
        """
        comparing: asyncio.Future[None] | None = None
        decision_count = 0
        while not self._service.stop_requested.done():
            await self._poll_ends()
            if comparing is not None and comparing.done():
                comparing.result()
                comparing = None
                if self._must_restart or decision_count not in (0, self._audit.decision_count):
                    return EXIT_RESTART
                decision_count = self._audit.decision_count
            if comparing is None and self._durable.ends:
                comparing = start_awaited(self._advance(self._durable))
            await asyncio.wait((self._service.stop_requested,), timeout=INTERVAL_S)
        if comparing is not None:
            await comparing
        return 0

    async def _poll_ends(self) -> None:
        first, second = await self._poller.poll(), await self._poller.poll()
        if first is not None and second is not None:
            self._durable = merge_durable_ends(first, second, self._config.settle_level)

    async def _advance(self, durable: DurableEnds) -> None:
        known, known_violations = set(self._audit.differences), set(self._audit.violations)
        try:
            # Use a thread, so that status requests are served while the audit catches up.
            await asyncio.to_thread(self._audit.advance, durable, self._progress)
        except _StoppedError:
            return
        except LogError as error:
            if not error.retryable:
                raise
            log.warning("log unavailable", reason=reason_of(error))
            self._must_restart = True  # the comparison cannot resume in the middle
            return
        self._compared_ns = time.monotonic_ns()
        for partition in self._audit.differences.keys() - known:
            location, written, derived = self._audit.differences[partition].lines
            log.error(
                "audit mismatch: published record differs from replay",
                location=location,
                written=written.strip(),
                derived=derived.strip(),
            )
        for partition in self._audit.violations.keys() - known_violations:
            log.error("audit: invariant violated", reason=str(self._audit.violations[partition]))

    def _progress(self, partition: str, done: int, total: int) -> None:
        if self._service.stop_requested.done():
            raise _StoppedError

    def status(self) -> DecoderHostStatus:
        """Return each partition's verified and durable ends, in the format of a decoder's status."""
        return DecoderHostStatus(
            ready=True,
            sequencers={name: LinkStatus(connected=not why, reason=why) for name, why in self._poller.reasons.items()},
            decoders=[self._status_of(role) for role in self._roles],
        )

    def _status_of(self, role: Role) -> DecoderStatus:
        partition = str(role.partition)
        audit = self._audit.audits.get(partition)
        return DecoderStatus(
            kind=role.kind,
            tag=role.tag,
            partition=partition,
            start=0 if audit is None else audit.start,
            position=0 if audit is None else audit.proved,
            input_end=self._durable.ends.get(partition, 0),
            version="" if audit is None else audit.version,
            stopped=self._audit.stopped.get(partition, ""),
            difference=self._audit.describe_fault(partition),
            age_ns=time.monotonic_ns() - self._compared_ns,
        )


async def run_auditor(config: ProcessConfig, service: Service) -> int:
    """Run the auditor until shutdown."""
    if config.services == (AUDITOR,):
        os.nice(_NICENESS)
    async with open_status_client(config) as client:
        auditor = Auditor(config, service, client)
        service.report(auditor.status)
        return await auditor.run()
