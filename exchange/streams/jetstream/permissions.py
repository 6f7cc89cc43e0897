"""The NATS subject permissions that correspond to a process's stream access.

The server enforces writes per stream, but reads only per partition, because every reader folds the whole partition.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from fnmatch import fnmatchcase

from ordinal.exchange.streams.access import Access
from ordinal.exchange.streams.jetstream.subjects import PERMANENT_STREAMS, Subjects, escape_token

_STREAM_API = "$JS.API.STREAM"


@dataclass(frozen=True, slots=True)
class SubjectPermissions:
    """The subjects on which a NATS user may publish and subscribe. It may also reply to the requests it receives."""

    publish: tuple[str, ...]
    subscribe: tuple[str, ...]


def subject_permissions(
    venue: str,
    process: str,
    access: Iterable[Access],
    *,
    indexes: bool,
    reads_status: bool,
    serves_status: bool,
    ledger_methods: Iterable[str] = (),
    serves_ledger: bool = False,
) -> SubjectPermissions:
    """Return the permissions that `process` needs for its rows of `access`.

    With `indexes` it may also create, index and purge those partitions' logs, move their leaders and resume the
    servers' stores. With `reads_status` it may request the status of any node's processes, and with `serves_status`
    answer such requests. It may send requests with `ledger_methods` to any ledger service, and with `serves_ledger`
    answer those sent to `process`.
    """
    subjects = Subjects(venue)
    status = subjects.status("*")
    # A server sends trace events only to a subject on which the requester may publish.
    publish = {f"{subjects.root}.owner.>", f"{subjects.inbox(process)}.>"}
    subscribe = {f"{subjects.inbox(process)}.>", subjects.owner(process, "*")}
    for row in access:
        if row.process != process:
            continue
        log = subjects.log_name(row.partition)
        subscribe.add(subjects.live(row.partition))
        publish |= {f"{_STREAM_API}.INFO.{log}", f"$JS.API.DIRECT.GET.{log}"}
        for pattern in row.writes:
            publish.update(_match_subjects(subjects, row.partition, pattern))
        if indexes:
            publish |= {"$JS.API.INFO", subjects.index(row.partition), subjects.floor(row.partition)}
            publish |= {f"{_STREAM_API}.{action}.{log}" for action in ("CREATE", "UPDATE", "PURGE", "LEADER.STEPDOWN")}
            publish |= {subjects.stores, subjects.reload("*")}
    if reads_status:
        publish.add(status)
    if serves_status:
        subscribe.add(status)
    publish.update(subjects.ledger("*", method) for method in ledger_methods)
    if serves_ledger:
        subscribe.add(subjects.ledger(process, "*"))
    return SubjectPermissions(tuple(sorted(publish)), tuple(sorted(subscribe)))


def _match_subjects(subjects: Subjects, partition: str, pattern: str) -> list[str]:
    """Return the subjects of the streams that match an access pattern.

    A final `*` stands for the rest of the name, and any other for one part of it.
    """
    if "*" not in pattern:
        return [subjects.stream(partition, pattern)]
    tokens = ["*" if "*" in part else escape_token(part) for part in pattern.split("/")]
    if pattern.endswith("*"):
        tokens[-1] = ">"
    permanent = [subjects.stream(partition, name) for name in PERMANENT_STREAMS if fnmatchcase(name, pattern)]
    return [subjects.log(partition, ".".join(("data", *tokens))), *permanent]
