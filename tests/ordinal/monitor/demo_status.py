"""Status documents of a healthy demo venue, for tests to modify."""

from pathlib import Path

from exchange.hosting.polling import NOT_POLLED, PollResult
from exchange.hosting.process_config import ProcessConfig, Role
from exchange.hosting.status_client import NODE
from exchange.records.trading.rules import LATEST_RULES
from exchange.telemetry.status import (
    DecoderHostStatus,
    DecoderStatus,
    GatewayCounters,
    GatewayStatus,
    Health,
    HostStatus,
    LinkStatus,
    LogStatus,
    MonitorStatus,
    PartitionStatus,
    ProcessStatus,
    ReaderStatus,
    RetentionStatus,
    SequencerStatus,
    SessionStatus,
)
from ordinal.config.process_plan import plan_processes
from tests.kit.configs import demo_venue

ACME_SESSION = SessionStatus(
    "ACME-1",
    gateway="gateway-1",
    participant="ACME",
    purpose="order_entry",
    home_partition="sym-1",
    connected=False,
    next_in=None,
    next_out=None,
    in_flight=0,
)


def monitor_config() -> ProcessConfig:
    """Return the demo monitor's config."""
    return plan_processes(demo_venue(), Path("/nowhere"))["monitor"]


def round_at(second: float) -> dict[str, PollResult]:
    """Return the poll results of an idle venue after `second` seconds at 10 clock ticks per second."""
    end = int(10 * second)
    results = {name: PollResult(process_status(name, end), "", second) for name in demo_venue().processes}
    return results | {NODE: NOT_POLLED}


def process_status(process: str, end: int) -> ProcessStatus:
    """Return one process's status with all positions at `end`."""
    links = {"sequencer": LinkStatus(True, "")}
    venue = demo_venue()
    (service,) = venue.processes[process].services
    if service == "sequencer":
        return sequencer_status(end)
    if service == "decoders":
        return DecoderHostStatus(
            ready=True,
            sequencers=links,
            decoders=[decoder_status(role, end) for role in venue.processes[process].roles],
        )
    if service == "gateway":
        reading = {name: ReaderStatus(end) for name in venue.user_partitions}
        return GatewayStatus(
            ready=True,
            sequencers=links,
            sessions=[],
            rejected_logons=[],
            user_partitions=reading,
            counters=GatewayCounters(0, 0),
            refdata={},
            operator={},
            stalled_partitions=[],
            full_ports=[],
            rejections={},
        )
    return MonitorStatus(Health("ok", ()), ready=True)


def hosted(service: str, status: ProcessStatus) -> HostStatus:
    """Return the document of a process that runs only this service."""
    return HostStatus({service: status}, ready=status.ready, sequencers=status.sequencers, known_rules=LATEST_RULES)


def sequencer_status(end: int) -> SequencerStatus:
    """Return the sequencer's status."""
    levels = {"sequenced": end, "committed:1": end}
    return SequencerStatus(
        partitions=[
            PartitionStatus(name=name, epoch=1, levels=levels, streams=3, last_append=0)
            for name in demo_venue().partitions
        ],
        appended={"sym-1": {"tape": {"a": 5, "b": 3}, "orders/ACME/ACME-1": {"": 9}}},
        absorbed={"sym-1": {"tape": {"a": 3, "b": 5}}},
        log=LogStatus(
            segments=1,
            bytes=4096,
            unsettled_bytes=0,
            free_bytes=10**10,
            free_bytes_low=False,
            sync_us_p50=200,
            failed=None,
        ),
        retention=RetentionStatus(history="keep", free_point=0, segments=0),
        rejected_peers=0,
        replica_differences=[],
        connections=9,
        rejected_requests=0,
        damage=[],
        committers={},
        ready=True,
    )


def decoder_status(role: Role, end: int) -> DecoderStatus:
    """Return the status entry of one decoder or clock."""
    return DecoderStatus(
        kind=role.kind,
        tag=role.tag,
        partition=role.partition,
        position=end,
        input_end=end,
        version="",
        rewinds=0,
        age_ns=0,
    )
