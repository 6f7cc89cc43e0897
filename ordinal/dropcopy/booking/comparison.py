"""Compares clearing records with the fill journal, and describes each break."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from operator import attrgetter

from msgspec.structs import replace
from sqlalchemy import Connection, select

from exchange.runtime.times import SECOND_NS, UtcNs
from ordinal.dropcopy.booking.bookkeeper import Bookkeeper
from ordinal.dropcopy.booking.coverage import TimeSpan
from ordinal.dropcopy.booking.entry import (
    BookingError,
    Identity,
    JournalEntry,
    encode_time,
    is_same_time,
    list_differences,
)
from ordinal.dropcopy.booking.journal import Journal
from ordinal.dropcopy.booking.positions import read_booked
from ordinal.dropcopy.booking.rules import BookingRules
from ordinal.dropcopy.database.schema import fill_journal, member_accounts, net_positions
from ordinal.dropcopy.errors import InvalidInputError


@dataclass
class Reconciliation:
    """The outcome of `reconcile`."""

    booked: int = 0
    """The number of records that the journal lacked. In a dry run, it still lacks them."""
    matched: int = 0
    conflicts: int = 0
    """The number of records that contradict the journal."""
    unlisted: int = 0
    """The number of booked entries within the period that the file lacks."""
    differences: list[str] = field(default_factory=list)
    """A line for each break that remains."""
    later_amendments: list[str] = field(default_factory=list)
    """A line for each bust or correction that the file lacks because it is older. These are no breaks."""
    resolved_holes: list[int] = field(default_factory=list)
    period: TimeSpan | None = field(default=None, compare=False)
    """The period in which the file had to list every entry, without its end."""


class Comparison:
    """Compares the records of a file with the journal, and adds those that it lacks.

    A file may list a corrected fill in either of two ways: once with its final values, or with its original values and
    separate records for the amendments. It need not know of an amendment from the time `known_until` on.
    """

    def __init__(self, rules: BookingRules, known_until: UtcNs, is_booking: bool) -> None:
        self._rules, self._known_until, self._is_booking = rules, known_until, is_booking
        self._result = Reconciliation()
        self._listed: set[int] = set()
        """The IDs of the entries that the file mentions."""
        self._listed_fills: set[int] = set()
        """The IDs of the fills that the file mentions, by any of their versions."""
        self._lines: dict[Identity, int] = {}
        self._settled: set[str] = set()
        self._outdated: list[tuple[set[int], str]] = []
        """An item for each amended fill that the file lists with its original values.

        The item has the IDs of the fill's final amendments, and the conflict to report if the file lists none of them.
        """
        self._later: dict[int, str] = {}
        self._new_lines: dict[int, int] = {}
        """The line of each new fill, by `_hash_values`."""

    def add(self, journal: Journal, line: int, record: JournalEntry, now: UtcNs) -> bool:
        """Compare a record with the journal. If that lacks the record, add it and return True. Raises BookingError."""
        identity, subject = self._rules.identify(record), f"line {line}: ExecID {record.exec_id}"
        if record.action == "settlement":
            self._settled.add(record.symbol)
        elif (first := self._lines.setdefault(identity, line)) != line:
            self._add_conflict(f"{subject} is also in line {first}")
            return False
        known = journal.by_identity.get(identity)
        if known is None and len(group := journal.find_group(record)) > 1:
            names = ", ".join(fill.exec_id for fill in group)
            self._add_conflict(f"{subject} is booked as the fills of its FillsGrp(1362); list those: {names}")
            return False
        if known := known or next(iter(group), None):
            self._compare(journal, subject, known, record)
            return False
        if record.action == "fill" and not record.member and journal.accounts.has_several_members:
            raise BookingError(f"ExecID {record.exec_id} may belong to several members; pass `--member NAME`")
        Bookkeeper(journal, self._rules).book(record, now)
        if record.action == "fill":
            self._new_lines[_hash_values(record)] = line
        if record.fill_id:
            self._listed_fills.add(record.fill_id)
        self._listed.add(record.id)
        self._result.booked += 1
        if not self._is_booking:
            self._result.differences.append(f"line {line}: {_describe(record)} is in the file, but not booked")
        return True

    def _compare(self, journal: Journal, subject: str, known: JournalEntry, record: JournalEntry) -> None:
        fill = journal.load_fill(known)
        self._listed.add(known.id)
        self._listed_fills.add(fill.id)
        if record.member and (owner := journal.accounts.find_owner(fill.account)) not in (None, record.member):
            self._add_conflict(f"{subject}: is booked for {owner}, not for {record.member}")
            return
        if record.member and record.account:
            record.account = journal.accounts.find(record.member, record.account)
        elif record.account and known.account == f"{journal.accounts.find_owner(known.account)}/{record.account}":
            record.account = known.account
        amendments = [entry for entry in journal.load_dependents(fill) if entry.action != "placeholder"]
        due = [entry for entry in amendments if entry.transact_time < self._known_until]
        final = _find_final(due)
        # A file with final values may be newer than its last record.
        versions = [*final[:1], *_find_final(amendments)[:1]]
        if known.status == "discarded":
            self._add_conflict(f"{subject}: was discarded with `accept-loss`; to book it, give it another exec_id")
        elif version := next((entry for entry in versions if _is_final_version(record, fill, entry)), None):
            self._listed.update(entry.id for entry in amendments if entry.transact_time <= version.transact_time)
            self._result.matched += 1
        elif differences := list_differences(_with_booked_fee(known), record):
            self._add_conflict(f"{subject}: {'; '.join(differences)}")
        elif final and known is fill:
            conflict = f"{subject}: the journal has {final[0].action} {final[0].exec_id}, but the file does not"
            self._outdated.append(({entry.id for entry in final}, conflict))
        else:
            self._result.matched += 1
        self._later.update((entry.id, _describe(entry)) for entry in amendments if entry not in due)

    def finish(self, connection: Connection, period: TimeSpan | None, member: str, has_actions: bool) -> Reconciliation:
        """Add what the file lacks of `period`, in the accounts of `member` if it is given, and return the result.

        `has_actions` says whether the file's format can list amendments and settlements.
        """
        result = self._result
        for amendments, conflict in self._outdated:
            if amendments & self._listed:
                result.matched += 1
            else:
                self._add_conflict(conflict)
        if period:
            accounts = select(member_accounts.c.account).filter_by(member=member)
            own = {"", *connection.scalars(accounts)} if member else None
            self._find_unlisted_fills(connection, period, own)
            if has_actions:
                for entry in self._read_unlisted_events(connection, period):
                    if own is None or entry.account in own:
                        self._add_unlisted(entry)
        result.later_amendments = [text for number, text in self._later.items() if number not in self._listed]
        result.period = period
        return result

    def _find_unlisted_fills(self, connection: Connection, period: TimeSpan, accounts: set[str] | None) -> None:
        for account, symbol in sorted(connection.execute(select(net_positions.c.account, net_positions.c.symbol))):
            if accounts is not None and account not in accounts:
                continue
            for entry in read_booked(connection, account, symbol, encode_time(period.start)):
                if entry.sort_key >= encode_time(period.end):
                    break
                is_listed = entry.id in self._listed or entry.fill_id in self._listed
                if entry.action == "placeholder" or is_listed or (entry.fill_id or entry.id) in self._listed_fills:
                    continue
                if line := self._new_lines.get(_hash_values(entry)):
                    raise InvalidInputError(
                        f"line {line}: the record equals ExecID {entry.exec_id}, which is booked but not in the"
                        " file; correct its exec_id, or list both fills if they are distinct"
                    )
                self._add_unlisted(entry)

    def _read_unlisted_events(self, connection: Connection, period: TimeSpan) -> Iterator[JournalEntry]:
        """Yield the settlements, and the amendments of earlier fills, that the venue sent in the period."""
        columns = fill_journal.c
        query = select(fill_journal).where(columns.log_position.is_not(None)).order_by(columns.transact_time)
        query = query.where(columns.transact_time.between(period.start, min(period.end, self._known_until) - 1))
        # The bounds on the ID make the database use the index of dependents, instead of reading the whole journal.
        earlier = columns.fill_id.between(1, 2**63 - 1), columns.sort_key < encode_time(period.start)
        for row in connection.execute(query.where(*earlier, columns.action != "placeholder")):
            if row.id not in self._listed:
                yield JournalEntry(*row)
        # The venue gives each member's notice of a settlement its own ExecID.
        for row in connection.execute(query.filter_by(account="", action="settlement")):
            if row.symbol not in self._settled:
                self._settled.add(row.symbol)
                yield JournalEntry(*row)

    def _add_conflict(self, description: str) -> None:
        self._result.conflicts += 1
        self._result.differences.append(description)

    def _add_unlisted(self, entry: JournalEntry) -> None:
        self._result.unlisted += 1
        self._result.differences.append(f"{_describe(entry)} is booked, but not in the file")


def _find_final(amendments: list[JournalEntry]) -> list[JournalEntry]:
    """Return the busts among a fill's amendments, or else the latest correction."""
    busts = [entry for entry in amendments if entry.action == "bust"]
    return busts or sorted(amendments, key=attrgetter("is_in_force", "transact_time", "id"))[-1:]


def _describe(entry: JournalEntry) -> str:
    if entry.action == "settlement":
        terms = f"settlement of {entry.symbol} at {entry.price:f}"
    elif entry.action == "bust":
        terms = f"bust of {entry.ref_exec_id}"
    else:
        terms = f"{entry.account} {entry.side} {entry.quantity:f} {entry.symbol} at {entry.price:f}"
        if entry.action == "correction":
            terms = f"correction of {entry.ref_exec_id} to {terms}"
    return f"ExecID {entry.exec_id} ({terms})"


def _hash_values(fill: JournalEntry) -> int:
    return hash((fill.account, fill.symbol, fill.side, fill.quantity, fill.price, fill.transact_time // SECOND_NS))


def _with_booked_fee(entry: JournalEntry) -> JournalEntry:
    return replace(entry, reported_fee=entry.fee) if entry.status == "booked" else entry


def _is_final_version(record: JournalEntry, fill: JournalEntry, amendment: JournalEntry) -> bool:
    """Return whether a record lists a fill with its corrected values, at the time of the fill or of the correction."""
    if record.action != "fill" or amendment.action != "correction":
        return False
    time = fill.transact_time if is_same_time(fill.transact_time, record.transact_time) else amendment.transact_time
    return not list_differences(replace(_with_booked_fee(amendment), action="fill", transact_time=time), record)
