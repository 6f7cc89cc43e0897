"""One transaction's cache of the fill journal, and the check that each symbol names a single contract."""

from collections import defaultdict
from collections.abc import Collection, Sequence
from copy import copy
from operator import attrgetter

import msgspec
from msgspec.structs import astuple
from sqlalchemy import ColumnElement, Connection, TextClause, bindparam, delete, func, select, text, update

from exchange.runtime.remedies import format_command
from exchange.runtime.times import DAY_NS, UtcNs
from gateway.fix.dictionary.tags import Tag
from ordinal.dropcopy.booking.accounts import Accounts
from ordinal.dropcopy.booking.changes import Change, append_changes, find_standing, get_details
from ordinal.dropcopy.booking.dating import date_entries
from ordinal.dropcopy.booking.entry import CONFLICTING_CONTRACT, BookingError, Identity, JournalEntry
from ordinal.dropcopy.booking.orders import Orders
from ordinal.dropcopy.booking.positions import update_positions
from ordinal.dropcopy.booking.rules import BookingRules
from ordinal.dropcopy.database.bulk import insert_rows, is_among
from ordinal.dropcopy.database.schema import contracts, fill_journal
from ordinal.dropcopy.trade_dates import TradeDates

_DISTINGUISHING_TAGS = (Tag.SYMBOL_SFX, Tag.PUT_OR_CALL, Tag.STRIKE_PRICE)
"""The contract tags whose absence also counts: a fill with a strike and a fill without are in different contracts."""

_COLUMNS = fill_journal.c
_LONGEST_GENERATION_NS = 8 * DAY_NS
_STORED = slice(len(_COLUMNS))
"""The fields of an entry that are columns."""
_get_effect = attrgetter("status", "account", "sort_key", "quantity", "price", "multiplier", "fee")


class Contracts:
    """Checks that all fills of a symbol are in the same contract, so that different contracts are never netted.

    For each symbol, it keeps the values of `profile.contract_tags` that earlier fills have reported. An instance serves
    one transaction.
    """

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._known: dict[str, dict[bytes, str]] = {}
        self._changed: set[str] = set()

    def load(self, symbols: Collection[str]) -> None:
        """Load the stored values for some symbols. Call this before `add`."""
        query = select(contracts).where(is_among(self._connection, contracts.c.symbol, symbols))
        for symbol, fields in self._connection.execute(query):
            self._known.setdefault(symbol, {tag.encode(): value for tag, value in msgspec.json.decode(fields).items()})

    def add(self, report: JournalEntry, compared_tags: Collection[bytes]) -> None:
        """Remember what a report says about its contract. Raise BookingError if earlier fills said otherwise."""
        reported, known = report.contract, self._known.get(report.symbol)
        if reported is None or reported == known:
            return
        if known is not None:
            tags = known.keys() & reported.keys()
            if report.action == "fill" and Tag.SECURITY_ID not in tags:
                tags.update(_DISTINGUISHING_TAGS)
            if differing := [tag for tag in compared_tags if tag in tags and known.get(tag) != reported.get(tag)]:
                now, before = (_describe(fields, differing) for fields in (reported, known))
                raise BookingError(
                    f"ExecID {report.exec_id} has {now}, but earlier fills of {report.symbol} have {before}; to keep"
                    " the contracts apart, add these tags to profile.symbol_tag"
                    f" and run `{format_command('dropcopy rebuild')}`",
                    CONFLICTING_CONTRACT,
                )
        if (merged := (known or {}) | reported) != known:
            self._known[report.symbol] = merged
            self._changed.add(report.symbol)

    def flush(self) -> None:
        """Write the changes."""
        if self._changed:
            connection = self._connection
            connection.execute(delete(contracts).where(is_among(connection, contracts.c.symbol, self._changed)))
            insert_rows(connection, contracts, [(name, _encode(self._known[name])) for name in self._changed])


def _encode(fields: dict[bytes, str]) -> str:
    return msgspec.json.encode({tag.decode(): value for tag, value in fields.items()}, order="sorted").decode()


def _describe(fields: dict[bytes, str], tags: list[bytes]) -> str:
    return ", ".join(
        f"{tag.decode()}={fields[tag][:64]}" if tag in fields else f"no tag {tag.decode()}" for tag in tags
    )


class Journal:
    """Loads entries in bulk, indexes them in memory, and writes all changes in `flush`.

    The transaction must exclude other writers of the journal. Call `edit` before changing an entry.
    """

    def __init__(self, connection: Connection, rules: BookingRules) -> None:
        self._connection, self._rules = connection, rules
        self._last_stored_id: int = connection.scalar(select(func.max(_COLUMNS.id))) or 0
        self._added: list[JournalEntry] = []
        self._before_edit: dict[int, JournalEntry] = {}
        self._by_id: dict[int, JournalEntry] = {}
        self._dependents: dict[int, list[JournalEntry]] = {}
        self.by_identity: dict[Identity, JournalEntry] = {}
        self.by_exec_id: defaultdict[str, list[JournalEntry]] = defaultdict(list)
        self.by_trade_id: defaultdict[str, list[JournalEntry]] = defaultdict(list)
        self.by_ref_exec_id: defaultdict[str, list[JournalEntry]] = defaultdict(list)
        """The amendments, by the ExecID that they amend."""
        self._by_report_id: defaultdict[str, list[JournalEntry]] = defaultdict(list)
        """The fills from a FillsGrp(1362), by the ExecID of their report."""
        self.changes: list[Change] = []
        """The new rows of the change feed. `flush` adds the updates."""
        self.orders, self.contracts = Orders(connection, rules), Contracts(connection)
        self.accounts = Accounts(connection, rules.booking.default_account)

    def load_related(self, reports: Sequence[JournalEntry]) -> None:
        """Load the stored entries and the orders that booking these reports may need.

        The entries are the reports' duplicates, the other halves of their trades, the fills that they amend, and the
        amendments that name them.
        """
        groups = [report.group for report in reports if report.group]
        reports = [*reports, *(entry for group in groups for entry in (*group.fills, *(group.without_group or ())))]
        if with_exec_id := [report for report in reports if report.exec_id]:
            self._load_entries(with_exec_id)
        self.orders.load(
            report
            for report in reports
            if not (known := self.by_identity.get(self._rules.identify(report))) or known.cum_qty != report.cum_qty
        )

    def _load_entries(self, reports: Sequence[JournalEntry]) -> None:
        self.accounts.load((report.member, report.account) for report in reports if report.member)
        self.contracts.load({report.symbol for report in reports})
        oldest = self._rules.find_generation(min(report.transact_time for report in reports))
        stored = self._load_among(_COLUMNS.exec_id, {report.exec_id for report in reports}, oldest)
        self._release_keys(stored, reports)
        exec_ids, trade_ids, references = set(), set(), set()
        for report in reports:
            known = self.by_identity.get(self._rules.identify(report))
            if report.trade_id and not (known and known.trade_id):
                trade_ids.add(report.trade_id)
            if not known:
                exec_ids.add(report.exec_id)
                if report.ref_exec_id:
                    references.add(report.ref_exec_id)
        self._load_among(_COLUMNS.trade_id, trade_ids, oldest)
        self._load_among(_COLUMNS.exec_id, references, 0)
        self._load_among(_COLUMNS.ref_exec_id, references, 0)  # the reference may name a report with a FillsGrp
        searched: set[str] = set()
        while exec_ids:
            searched |= exec_ids
            exec_ids = {entry.exec_id for entry in self._load_among(_COLUMNS.ref_exec_id, exec_ids, oldest)} - searched

    def list_group(self, report_id: str) -> list[JournalEntry]:
        """Return the loaded fills that were booked from the FillsGrp of the report `report_id`, in any generation."""
        return self._by_report_id.get(report_id, [])

    def find_group(self, report: JournalEntry) -> list[JournalEntry]:
        """Return the fills that were booked from a FillsGrp, if `report` repeats their report without the group."""
        fills = self.list_group(report.exec_id) if report.action == "fill" and not report.is_listed else []
        return [fill for fill in fills if self._rules.identify(fill)[1:] == self._rules.identify(report)[1:]]

    def load_lone_halves(self, until: UtcNs, limit: int) -> list[JournalEntry]:
        """Return fills that have waited for their counterpart since the time `until` or longer."""
        return self._load(_COLUMNS.waiting_since <= until, limit=limit)

    def load_fills_without_order(
        self, symbol: str, side: str, since: UtcNs, until: UtcNs, limit: int
    ) -> list[JournalEntry]:
        """Return the fills between two times that came from a clearing record without an OrderID, in time order."""
        lacks_order = text("order_id IS NULL AND log_position IS NULL")  # worded as the partial index's condition
        conditions = _COLUMNS.symbol == symbol, _COLUMNS.side == side, _COLUMNS.action == "fill"
        entries = self._load(lacks_order, *conditions, _COLUMNS.transact_time.between(since, until), limit=limit)
        return sorted((entry for entry in entries if entry.order_id is None), key=attrgetter("sort_key"))

    def load_fill(self, entry: JournalEntry) -> JournalEntry:
        """Return the fill of an amendment or a placeholder. An entry without a `fill_id` is returned itself."""
        if entry.fill_id is None:
            return entry
        return self._by_id.get(entry.fill_id) or self._load(_COLUMNS.id == entry.fill_id)[0]

    def load_dependents(self, fill: JournalEntry) -> list[JournalEntry]:
        """Return a fill's amendments and placeholder. The list is cached, so append any new dependent to it."""
        if fill.id not in self._dependents:
            stored = self._before_edit.get(fill.id, fill)
            has_any = fill.id <= self._last_stored_id and (stored.status != "booked" or stored.pairing == "placeholder")
            self._dependents[fill.id] = self._load(_COLUMNS.fill_id == fill.id) if has_any else []
        return self._dependents[fill.id]

    def add(self, entry: JournalEntry) -> None:
        """Assign an `id` to a new entry and index it."""
        self._added.append(entry)
        entry.id = self._last_stored_id + len(self._added)
        self._index(entry)

    def edit(self, entry: JournalEntry) -> None:
        """Save an entry's values before the caller changes them, so that `flush` can write the difference."""
        if entry.id <= self._last_stored_id and entry.id not in self._before_edit:
            self._before_edit[entry.id] = copy(entry)

    def flush(self, now: UtcNs, dates: TradeDates | None = None) -> None:
        """Write the entries, the change feed, net positions, orders and contracts. Do not use this object afterwards.

        `dates` replaces the config's trade dates. Raises BookingError if the multiplier of an open position changes,
        and the config does not say how to convert it.
        """
        append_changes(self._connection, self.changes + self._list_updates(), now)
        dates = dates or self._rules.booking.trade_dates
        date_entries([*self._added, *map(self._by_id.__getitem__, self._before_edit)], dates)
        changes = list(self._added)
        updates = defaultdict(list)
        for before in self._before_edit.values():
            entry = self._by_id[before.id]
            columns = zip(_COLUMNS.keys(), astuple(before)[_STORED], astuple(entry)[_STORED], strict=True)
            if values := {name: new for name, old, new in columns if old != new}:
                updates[tuple(values)].append({"entry": entry.id, **values})
            if _get_effect(before) != _get_effect(entry):
                changes += (before, entry)
        for rows in updates.values():
            self._connection.execute(update(fill_journal).where(_COLUMNS.id == bindparam("entry")), rows)
        # Insert after the updates, because a new entry may need a key that `_release_keys` has freed.
        insert_rows(self._connection, fill_journal, [astuple(entry)[_STORED] for entry in self._added])
        update_positions(self._connection, (entry for entry in changes if entry.status == "booked"), self._rules)
        self.orders.flush()
        self.contracts.flush()
        self.accounts.flush()

    def _list_updates(self) -> list[Change]:
        """Return a change for each standing fill that has gained a detail, unless another change already shows it."""
        edited = (it for it in self._before_edit.values() if get_details(it) != get_details(self._by_id[it.id]))
        if not (fills := [self.load_fill(self._by_id[it.id]) for it in edited]):
            return []
        versions = filter(None, (find_standing([fill, *self.load_dependents(fill)]) for fill in fills))
        ids = {it.id for it in versions if it.action != "settlement"} - {entry_id for _, entry_id, _ in self.changes}
        return [("update", entry_id, None) for entry_id in sorted(ids)]

    def _release_keys(self, stored: list[JournalEntry], reports: Sequence[JournalEntry]) -> None:
        """Free the unique keys that the reports need, if stored entries hold them under an outdated generation.

        After a change of the reset calendar, an entry's stored generation may be wrong. A different fill with the same
        ExecID could then collide with it in the unique index. Correcting the stored generation frees the key.
        """
        find_generation = self._rules.find_generation
        if outdated := [entry for entry in stored if entry.generation != find_generation(entry.transact_time)]:
            needed = {(report.exec_id, find_generation(report.transact_time)) for report in reports}
            for entry in outdated:
                if (entry.exec_id, entry.generation) in needed:
                    self.edit(entry)
                    entry.generation = find_generation(entry.transact_time)

    def _load_among(self, column: ColumnElement[str], values: set[str], oldest_generation: int) -> list[JournalEntry]:
        if not values:
            return []
        among = is_among(self._connection, column, values)
        if not oldest_generation:
            return self._load(among)
        # The reset calendar may have changed since a fill was booked. Its stored generation may then be up to a week
        # earlier than the current calendar says, or 0 if there was no calendar.
        recent = self._load(among, _COLUMNS.generation >= oldest_generation - _LONGEST_GENERATION_NS)
        return recent + self._load(among, _COLUMNS.generation == 0)

    def _load(self, *conditions: ColumnElement[bool] | TextClause, limit: int | None = None) -> list[JournalEntry]:
        rows = self._connection.execute(select(fill_journal).where(*conditions).limit(limit)).all()
        return [self._by_id.get(entry.id) or self._index(entry) for entry in (JournalEntry(*row) for row in rows)]

    def _index(self, entry: JournalEntry) -> JournalEntry:
        self._by_id[entry.id] = entry
        if entry.action != "placeholder":
            self.by_identity[self._rules.identify(entry)] = entry
            if entry.status == "discarded":
                return entry
            self.by_exec_id[entry.exec_id].append(entry)
            if entry.trade_id:
                self.by_trade_id[entry.trade_id].append(entry)
            if entry.ref_exec_id:
                index = self._by_report_id if entry.action == "fill" else self.by_ref_exec_id
                index[entry.ref_exec_id].append(entry)
        return entry
