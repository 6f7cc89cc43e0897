"""The digests of `ordinal audit`: a SHA-256 chain over a partition's records (docs/reference/formats.md).

A replay shows that a log is consistent. A digest that was published earlier shows that it is still the same log.
"""

import re
import struct
from collections.abc import Iterable, Sequence
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

import uvloop

from exchange.copying.local_backup import verify_logs
from exchange.hosting.engine import select_engine
from exchange.records.positions import End, Position
from exchange.runtime.reasons import system_reason_of
from exchange.streams.api import History, HistoryRemovedError, LogError
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, UnreachableError, UsageError
from ordinal.history.audit.workers import Progress, Task
from ordinal.history.venue_log import fetch_durable_ends, observer_config, read_log

_RECORD_START = struct.Struct("<32sQQ")
"""The start of the bytes that are hashed for a record: the previous digest, its position and its stream position."""
_RUN_FIELDS = struct.Struct("<qqI")
"""The hashed fields that all records of a run share: event time, sequencing time and length of the stream name."""
_LINE = re.compile(r"digest ([a-z0-9-]+) ([0-9]{1,18}) ([0-9a-f]{64})")
_DIGEST_LIKE = re.compile(r"^digest|[0-9]\s+[0-9a-fA-F]{64}")
"""Matches a line that looks like a digest to a person, even after a quotation mark or an invisible character."""
_REPORT_EVERY = 10_000
_COMPLETE_THE_FILE = (
    "use all the lines that the audit printed. If a partition began later, append the first digest that was published "
    "for it. To verify one partition alone, name it"
)


class Digest(NamedTuple):
    """The digest, in hexadecimal, of a partition's records below position `end`."""

    partition: str
    end: int
    value: str

    def __str__(self) -> str:
        return f"digest {self.partition} {self.end} {self.value}"


class DigestRequest(NamedTuple):
    """The `published` digests are verified. The `trusted` ones are starting points: their records are not read."""

    published: Sequence[Digest] = ()
    trusted: Sequence[Digest] = ()


class DigestReport(NamedTuple):
    """The result of a DigestRequest.

    `digests` are the current ones, and `verified` the published ones that match. `trusted` are the starting points that
    were used. `no_digest` has the reason for each missing digest.
    """

    digests: list[Digest]
    verified: list[Digest]
    trusted: list[Digest]
    no_digest: list[str]

    def to_json(self) -> dict[str, object]:
        """Return the keys that the report adds to `ordinal audit --json`."""
        return {
            "digests": [digest._asdict() for digest in self.digests],
            "verified": [digest._asdict() for digest in self.verified],
            "trusted": [digest._asdict() for digest in self.trusted],
            "no_digest": self.no_digest,
        }


def load_digests(file: Path | None) -> list[Digest]:
    """Read the lines of a file that begin with `digest`.

    Raises UsageError if one is malformed or there is none, and CheckFailedError if two contradict each other.
    """
    if file is None:
        return []
    try:
        lines = file.read_text(encoding="utf-8-sig", errors="replace").splitlines()
    except OSError as error:
        raise UsageError(f"{file}: {system_reason_of(error).lower()}; allowed: a readable file") from error
    allowed = "allowed: lines `digest PARTITION END SHA-256`, as ordinal audit prints them"
    digests: dict[tuple[str, int], Digest] = {}
    for number, line in enumerate(map(str.strip, lines), 1):
        if match := _LINE.fullmatch(line):
            partition, end, sha256 = match.groups()
            digest = Digest(partition, int(end), sha256)
            if digests.setdefault((digest.partition, digest.end), digest) != digest:
                problem = f"has two different digests of {digest.partition} that end at {digest.end}"
                raise CheckFailedError(f"{file}: {problem}; ask their publisher which is right")
        elif _DIGEST_LIKE.search(line):
            raise UsageError(f"{file}: line {number} is malformed; {allowed}")
    if not digests:
        raise UsageError(f"{file}: has no digest; {allowed}")
    return list(digests.values())


class DigestPlan:
    """The tasks that verify the published digests, and compute each partition's digest at its durable end.

    The constructor loads `log`, which has every record that the digests will cover. It raises UsageError if the request
    is inconsistent, CheckFailedError if the published digests omit a partition, and the errors of `read_log`.

    The `tasks` raise CheckFailedError if a digest cannot be verified or continued. They raise it for damage too,
    unless the operator has accepted that. If the request is empty, a partition with removed or lost records just gets
    no digest.
    """

    def __init__(self, venue: Venue, data_dir: Path, only: str | None, request: DigestRequest) -> None:
        self._request = request
        self._no_digest = []
        observer = observer_config(venue, data_dir)
        try:
            is_durable = select_engine(observer).stores_only_durable
            durable = None if is_durable else uvloop.run(fetch_durable_ends(venue, data_dir))
        except UnreachableError as error:
            self._no_digest.append(f"the durable ends are unknown: {error}")
            durable = {}
        self.log = log = read_log(observer)
        if durable is None:
            durable = {name: stored.end for name, stored in log.partitions.items()}
        named = [digest.partition for digest in (*request.published, *request.trusted)]
        partitions = [name for name in dict.fromkeys([*log.partitions, *named]) if only in (None, name)]
        if unknown := [name for name in partitions if name in named and name not in log.partitions]:
            raise CheckFailedError(f"{unknown[0]}: has a digest, but the log has no such partition")
        if request.published:
            _check_none_omitted(request.published, only, partitions)
        # Only the local engine can accept damage, and only a scan of its files tells which damage is accepted.
        is_local = venue.jetstream is None
        digest = partial(_digest_partition, log, request, LogError if is_local else HistoryRemovedError)
        self.tasks: dict[str, Task[DigestReport]] = {
            f"{name} digest": partial(digest, name, durable.get(name)) for name in partitions
        }
        if is_local and not request.trusted:
            self.tasks["checksums"] = partial(_check_blocks, data_dir)

    def combine(self, parts: Iterable[DigestReport]) -> DigestReport:
        """Return the report for the results of `tasks`."""
        report = DigestReport([], [], [], [*self._no_digest])
        for part in parts:
            report.digests.extend(part.digests)
            report.verified.extend(part.verified)
            report.trusted.extend(part.trusted)
            report.no_digest.extend(part.no_digest)
        if self._request.published and report.trusted and not any(digest.end for digest in report.verified):
            problem = "--verify: no digest ends after that of --continue-from"
            raise UsageError(f"{problem}; continue from an earlier digest")
        _check_empty_digests(self.log, report.verified)
        return report


def _check_none_omitted(published: Sequence[Digest], only: str | None, partitions: Iterable[str]) -> None:
    """Raise unless each audited partition has a digest, even a partition that was added later (decision 142)."""
    covered = {digest.partition for digest in published}
    if only is not None and only not in covered:
        raise UsageError(f"--verify: has no digest of {only}; choose another file or partition")
    if omitted := sorted(name for name in partitions if name not in covered):
        raise CheckFailedError(f"--verify: the file has no digest of {', '.join(omitted)}; {_COMPLETE_THE_FILE}")


def _check_empty_digests(log: History, verified: Sequence[Digest]) -> None:
    """Raise CheckFailedError if a partition has records, but its only digest covers none of them.

    Anyone can compute such an empty digest, so it proves nothing. It is accepted only for a partition that was added
    later: its first record must be newer than every record that the other digests cover.
    """
    covering = [digest for digest in verified if digest.end]
    empty = {digest.partition for digest in verified} - {digest.partition for digest in covering}
    for name in sorted(empty):
        if log.partitions[name].end == 0:
            continue
        began = _read_time(log, name, 0)
        if not covering or any(_read_time(log, digest.partition, digest.end - 1) >= began for digest in covering):
            problem = f"the digest of {name} covers none of its {log.partitions[name].end} records"
            raise CheckFailedError(f"--verify: {problem}; {_COMPLETE_THE_FILE}")


def _read_time(log: History, partition: str, position: int) -> int:
    """Return the sequencing time of the record at a position, or 0 if that is in a lost range."""
    records = log.records(partition, Position(position), End(position + 1))
    return next((record.sequencing_time for record in records), 0)


def _check_blocks(data_dir: Path, progress: Progress) -> DigestReport:
    """Raise CheckFailedError if a block of a local log is damaged, even one that no replay or digest reads."""
    try:
        verify_logs(data_dir, progress)
    except LogError as error:
        raise CheckFailedError(f"{error}; restore the file (docs/venue/storage.md, Damaged segments)") from error
    return DigestReport([], [], [], [])


def _digest_partition(
    log: History,
    request: DigestRequest,
    tolerated: type[LogError],
    partition: str,
    durable: End | None,
    progress: Progress,
) -> DigestReport:
    try:
        return _follow_chain(log, partition, durable, request, progress)
    except LogError as error:
        if error.retryable:
            raise
        reason = f"{partition}: {error}; use a backup that has these records, or --continue-from a later digest"
        if request.published or request.trusted or not isinstance(error, tolerated):
            raise CheckFailedError(reason) from error
        return DigestReport([], [], [], [reason])


def _follow_chain(
    log: History, partition: str, durable: End | None, request: DigestRequest, progress: Progress
) -> DigestReport:
    """Follow one partition's chain through the published digests, and on to `durable` if that is known."""
    origin = begin_digest(partition)
    current = max((digest for digest in request.trusted if digest.partition == partition), default=origin)
    trusted = [current] if current.end else []
    published = sorted({digest for digest in request.published if digest.partition == partition})
    if published and published[0].end < current.end:
        problem = f"{partition} ends at {published[0].end}, before that of --continue-from at {current.end}"
        raise UsageError(f"--verify: the digest of {problem}; continue from an earlier digest")
    stored = log.partitions[partition]
    for digest in (current, *published):
        # A restore skips positions, so the end of the log alone does not show that it has lost records.
        is_lost = any(first < digest.end < end for first, end in stored.lost_ranges)
        if is_lost or digest.end > stored.end:
            reason = "the venue lost its latest records" if is_lost else f"the log ends at {stored.end}"
            raise CheckFailedError(f"{partition}: a digest covers the records below {digest.end}, but {reason}")
    for digest in published:
        first, current = current.end, extend_digest(log, current, End(digest.end), progress)
        if current != digest:
            problem = f"{partition}: the records from {first} to {digest.end} are not those of the published digest"
            raise CheckFailedError((problem, f"  published: {digest.value}", f"  computed:  {current.value}"))
    verified = [digest for digest in published if digest not in trusted]
    if durable is None:
        return DigestReport([], verified, trusted, [])
    end = End(max(current.end, min(durable, stored.end)))
    return DigestReport([extend_digest(log, current, end, progress)], verified, trusted, [])


def begin_digest(partition: str) -> Digest:
    """Return the start of a partition's chain: the digest that covers no records."""
    return Digest(partition, 0, sha256(partition.encode()).hexdigest())


def extend_digest(log: History, start: Digest, end: End, progress: Progress) -> Digest:
    """Return the digest at `end`, reading only the records after `start`. Raises LogError if one is unreadable."""
    value, report_at, pack_start = bytes.fromhex(start.value), start.end, _RECORD_START.pack
    for run in log.runs(start.partition, Position(start.end), end, lambda _: True):
        if run.position >= report_at:
            progress(f"{start.partition} digest", run.position, end)
            report_at = run.position + _REPORT_EVERY
        stream = run.stream.encode()
        shared = _RUN_FIELDS.pack(run.event_time, run.sequencing_time, len(stream)) + stream
        offset = run.first - run.position
        for position, payload in enumerate(run.payloads, run.position):
            value = sha256(pack_start(value, position, position + offset) + shared + payload).digest()
    progress(f"{start.partition} digest", end, end)
    return Digest(start.partition, end, value.hex())
