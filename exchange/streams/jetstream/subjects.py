"""The NATS subjects and JetStream stream names of a venue, and the permissions that a process has on them.

The server checks write permissions per stream. It checks read permissions only per partition, because even a reader of
one stream sometimes has to read all of the partition's messages.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from fnmatch import fnmatchcase

from exchange.streams.access import Access

PERMANENT_STREAMS = frozenset({"operator", "refdata", "_time"})
"""The streams that retention never removes, because processes read them from position 0 at every start."""
PERMANENT_PREFIX = "emergency/"
"""The name prefix of the streams for kill switches and halts. These streams are permanent too."""

_UNSAFE = re.compile(r"[^A-Za-z0-9_-]")
_STREAM_API = "$JS.API.STREAM"
DIRECT_GET_API = "$JS.API.DIRECT.GET"


def is_permanent_stream(stream: str) -> bool:
    """Return whether a stream is exempt from retention, so that its records are kept forever."""
    return stream in PERMANENT_STREAMS or stream.startswith(PERMANENT_PREFIX)


def _name_group(stream: str) -> str:
    """Return the token that comes before a stream's name in its subject: `permanent` or `data`.

    The token lets retention purge all removable streams with a single subject filter on `data`.
    """
    return "permanent" if is_permanent_stream(stream) else "data"


def escape_token(text: str) -> str:
    """Percent-encode `text`, so that it is one subject token and contains no wildcard."""
    return _UNSAFE.sub(lambda match: "".join(f"%{byte:02X}" for byte in match[0].encode()), text) or "%"


def _build_suffix(stream: str) -> str:
    return ".".join((_name_group(stream), *map(escape_token, stream.split("/"))))


@dataclass(frozen=True, slots=True)
class Subjects:
    """The subjects of one venue, which all start with `ordinal.<venue>`."""

    venue: str

    @property
    def root(self) -> str:
        """The prefix of every subject."""
        return f"ordinal.{escape_token(self.venue)}"

    def log_name(self, partition: str) -> str:
        """Return the name of the JetStream stream that holds a partition's log."""
        return f"ordinal_{escape_token(self.venue)}_{partition}"

    def log(self, partition: str, suffix: str = ">") -> str:
        """Return the subject with `suffix` in a partition's log. The default suffix is a wildcard for the whole log."""
        return f"{self.root}.log.{partition}.{suffix}"

    def live(self, partition: str) -> str:
        """Return the wildcard subject on which the server republishes a partition's committed messages."""
        return f"{self.root}.live.{partition}.>"

    def stream(self, partition: str, stream: str) -> str:
        """Return the subject under which a stream's messages are stored.

        For example, the subject of `orders/ACME/ACME-1` ends in `data.orders.ACME.ACME-1`.
        """
        return self.log(partition, _build_suffix(stream))

    def live_stream(self, partition: str, stream: str) -> str:
        """Return the subject on which the server republishes the committed messages of one stream."""
        return f"{self.root}.live.{partition}.{_build_suffix(stream)}"

    def sample(self, partition: str, stream: str) -> str:
        """Return the subject on which to request the latest message of a stream."""
        return f"{DIRECT_GET_API}.{self.log_name(partition)}.{self.stream(partition, stream)}"

    def index(self, partition: str) -> str:
        """Return the subject of a partition's index entries."""
        return self.log(partition, "index")

    def floor(self, partition: str) -> str:
        """Return the subject of a partition's floor messages. Each gives the point below which retention may purge."""
        return self.log(partition, "floor")

    def owner(self, process: str, instance: str) -> str:
        """Return the subject on which one instance of a process answers liveness probes."""
        return f"{self.root}.owner.{escape_token(process)}.{instance}"

    def status(self, node: str) -> str:
        """Return the subject on which a node's supervisor answers status requests."""
        return f"{self.root}.status.{node}"

    def ledger(self, process: str, method: str) -> str:
        """Return the subject for operator requests to the ledger service `process`. `method` is their HTTP method."""
        return f"{self.root}.ledger.{process}.{method}"

    @property
    def stores(self) -> str:
        """The subject on which to ask the venue's own NATS servers for their JetStream status, such as disk usage."""
        return f"{self.root}.servers.stores"

    def reload(self, server_id: str) -> str:
        """Return the subject on which to ask one of the venue's own NATS servers to reload its config."""
        return f"{self.root}.servers.reload.{server_id}"

    def inbox(self, process: str) -> str:
        """Return the prefix of the subjects on which a process receives replies."""
        return f"{self.root}.inbox.{escape_token(process)}"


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
    """Return the NATS permissions that `process` needs to read and write the streams that `access` grants it.

    The keyword arguments grant further permissions:

    - `indexes`: to act as an indexer. An indexer creates, indexes and purges the logs of its partitions, and moves
      their leaders. It also re-enables JetStream on a server whose disk was full.
    - `reads_status`: to request the status of any node's processes.
    - `serves_status`: to answer status requests.
    - `ledger_methods`: to send requests with these HTTP methods to any ledger service.
    - `serves_ledger`: to answer the ledger requests that are sent to `process`.
    """
    subjects = Subjects(venue)
    status = subjects.status("*")
    # Let a process publish to its own inbox, which NATS message tracing requires. To learn which server has answered a
    # request, the process has the request's trace sent to its inbox. A server allows that only if the process itself
    # may publish there.
    publish = {f"{subjects.root}.owner.>", f"{subjects.inbox(process)}.>"}
    subscribe = {f"{subjects.inbox(process)}.>", subjects.owner(process, "*")}
    for row in access:
        if row.process != process:
            continue
        log = subjects.log_name(row.partition)
        subscribe.add(subjects.live(row.partition))
        publish |= {f"{_STREAM_API}.INFO.{log}", f"{DIRECT_GET_API}.{log}", f"{DIRECT_GET_API}.{log}.>"}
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


def restore_permissions(venue: str, user: str, partitions: Iterable[str]) -> SubjectPermissions:
    """Return the permissions that `ordinal restore` and `ordinal move` need to create and fill the logs.

    A move must also be able to read and delete the new logs. If retention removes records from the old log before they
    have been copied, the new logs cannot be completed, and the move deletes them.
    """
    subjects = Subjects(venue)
    publish = {"$JS.API.INFO", f"{subjects.inbox(user)}.>"}
    for partition in partitions:
        log = subjects.log_name(partition)
        publish |= {subjects.log(partition), f"{DIRECT_GET_API}.{log}"}
        publish |= {f"{_STREAM_API}.{action}.{log}" for action in ("INFO", "CREATE", "UPDATE", "DELETE")}
    return SubjectPermissions(tuple(sorted(publish)), (f"{subjects.inbox(user)}.>",))


def _match_subjects(subjects: Subjects, partition: str, pattern: str) -> list[str]:
    """Return the subjects of the streams that match an access pattern.

    A `*` at the end of the pattern matches the rest of a stream's name. Any other `*` matches one part between slashes.
    A NATS wildcard is always a whole token, so any text beside a `*` in the same part is ignored.
    """
    if "*" not in pattern:
        return [subjects.stream(partition, pattern)]
    tokens = ["*" if "*" in part else escape_token(part) for part in pattern.split("/")]
    if pattern.endswith("*"):
        tokens[-1] = ">"
    permanent = [subjects.stream(partition, name) for name in PERMANENT_STREAMS if fnmatchcase(name, pattern)]
    return [subjects.log(partition, ".".join((_name_group(pattern), *tokens))), *permanent]
