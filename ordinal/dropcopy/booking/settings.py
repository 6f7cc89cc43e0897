"""Remembers the settings under which the books were made, and finds config edits that contradict the books."""

import hashlib
import json
from collections.abc import Callable, Iterator
from decimal import Decimal
from functools import partial
from itertools import pairwise
from typing import Any

from msgspec.structs import astuple
from sqlalchemy import Connection, Row, func, insert, select, update

from exchange.runtime.remedies import format_command
from exchange.runtime.times import UtcNs
from ordinal.dropcopy.booking.clearing import parse_record
from ordinal.dropcopy.booking.dating import SETTINGS_KEY, redate_journal
from ordinal.dropcopy.booking.entry import EXACT, ZERO, BookingError, JournalEntry, encode_time, unfold_groups
from ordinal.dropcopy.booking.messages import MessageReader
from ordinal.dropcopy.booking.rules import BookingRules
from ordinal.dropcopy.config import DropCopyConfig, InstrumentTerms
from ordinal.dropcopy.database.log import read_log, read_watermark
from ordinal.dropcopy.database.members import MIXED_BOOKS
from ordinal.dropcopy.database.schema import (
    booking_settings,
    clearing_records,
    dropcopy_log,
    fill_journal,
    format_amount,
    net_positions,
)
from ordinal.dropcopy.remedies import format_accept_loss

CONFIG_CHANGED = "CONFIG_CHANGED"
READING_KEYS = (
    "symbol_tag",
    "trade_capture_id_tag",
    "account_party_role",
    "fees",
    "default_account",
    "accounts",
    "ignored_msg_types",
    "fill_exec_ids",
)
"""The keys of [profile] and [booking] that determine which entries a message or clearing record yields."""
_FILL_GROUPS_KEY = "profile.fill_exec_ids"
"""The key whose absence from the stored settings marks books of release 1.0, which ignored every FillsGrp(1362)."""
_FILL_GROUPS_IGNORED = "the books were made by release 1.0, which may have ignored the FillsGrp(1362) of a report"
_PAGE_ROWS = 2000
_RESTORE = "restore the value, or"
_STORED = select(booking_settings)
_Terms = tuple[Decimal, Decimal]


class BookingSettings:
    """The part of a config that determines the books.

    A caller that books must call `find_conflict` and then `store` in the same transaction.
    """

    def __init__(self, config: DropCopyConfig) -> None:
        self._config = config
        tables = config.model_dump(mode="json", include={"profile", "booking", "instrument"})
        self._digest = hashlib.sha256(json.dumps(tables, sort_keys=True).encode()).hexdigest()
        self._values = {
            f"{table}.{key}": value
            for table in ("profile", "booking")
            for key, value in tables[table].items()
            if key in READING_KEYS
        }
        self._values["booking.placeholder_account"] = config.booking.placeholder_account
        dates = [tables["booking"]["day_end"][:8], tables["booking"]["time_zone"]]
        self._text = json.dumps({**self._values, "instrument": tables["instrument"], SETTINGS_KEY: dates})
        self._revision: int | None = None
        self._compared: tuple[object, ...] = ()
        self._conflict: str | None = None
        self._reread_to: dict[tuple[str, str], int] = {}
        """By changed key and old value: the log position up to which the old and new values yield the same entries."""

    def find_conflict(self, connection: Connection) -> str | None:
        """Describe a changed setting that would have produced different books, with the remedies, or return None.

        After an edit of one of the READING_KEYS, the first call reads the whole log. Do not hold a write lock for that
        call.
        """
        stored = connection.execute(_STORED).first()
        revision = stored.revision if stored else 0
        if stored is None or stored.digest == self._digest:
            self._revision = revision
            return None
        if self._revision not in (None, revision):
            return "an operator has replaced the booking settings since this process read its config; restart it"
        self._revision = revision
        state = (*stored, connection.scalar(select(func.max(fill_journal.c.id))))
        if state != self._compared:
            self._conflict = self._compare(connection, json.loads(stored.settings))
            self._compared = state
        return self._conflict

    def store(self, connection: Connection, is_forced: bool = False, keeps_dates: bool = False) -> None:
        """Store these settings, and date the journal by them.

        With `is_forced`, any running process that has different settings stops booking. Any other command must pass
        `keeps_dates`, because a trade consumer with an older `day_end` would date the journal back.
        """
        stored, text = connection.execute(_STORED).first(), self._text
        if stored and keeps_dates:
            text = json.dumps(json.loads(text) | {SETTINGS_KEY: json.loads(stored.settings).get(SETTINGS_KEY)})
        values = {"settings": text, "digest": self._digest}
        if stored is None:
            connection.execute(insert(booking_settings).values(**values, revision=int(is_forced)))
        elif is_forced or (stored.settings, stored.digest) != (text, self._digest):
            if not keeps_dates:
                redate_journal(connection, self._config.booking.trade_dates)
            revision = stored.revision + 1 if is_forced else stored.revision
            connection.execute(update(booking_settings).values(**values, revision=revision))

    def list_changed_keys(self, connection: Connection) -> list[str]:
        """Return the keys outside [[instrument]] whose stored value differs, such as `profile.symbol_tag`."""
        old = json.loads(connection.scalar(select(booking_settings.c.settings)) or self._text)
        return [key for key, value in self._values.items() if old.get(key) != value]

    def _compare(self, connection: Connection, old: dict[str, Any]) -> str | None:
        changed = self.list_changed_keys(connection)
        instruments = tuple(map(InstrumentTerms.model_validate, old["instrument"]))
        old_config = self._config.model_copy(update={"instrument": instruments})
        for key in changed:
            old_config = _replace_value(old_config, key, old.get(key))
        is_pruned = is_log_pruned(connection)
        if is_pruned:
            remedy = f"keep the booked fills with `{format_accept_loss('--config-change')}`; the log is pruned"
        else:
            remedy = f"run `{format_command('dropcopy rebuild')}` to book the log again"
        if MIXED_BOOKS in old:
            return f"{old[MIXED_BOOKS]}, which releases before 2.1 did not keep apart; {remedy}"
        for key in changed:
            if key == "booking.placeholder_account":
                accounts = net_positions.c.account.in_((old[key], self._values[key]))
                matters = connection.execute(select(net_positions).where(accounts)).first() is not None
            elif key == _FILL_GROUPS_KEY and key not in old:
                # Pruned messages may have had a FillsGrp, unless the venue is Ordinal, whose release 1.0 never sent
                # one. Only Ordinal has feed heartbeats.
                may_have_pruned_groups = is_pruned and not self._config.profile.feed_heartbeats
                if may_have_pruned_groups or self._changes_entries(connection, old_config, key, None):
                    return f"{_FILL_GROUPS_IGNORED}; {remedy}"
                matters = False
            else:
                matters = is_pruned or self._changes_entries(connection, old_config, key, old.get(key))
            if matters:
                new_value, old_value = json.dumps(self._values[key]), json.dumps(old.get(key))
                return f"{key} is {new_value}, but fills were booked with {old_value}; {_RESTORE} {remedy}"
        if change := _find_changed_terms(connection, old_config, self._config):
            return f"{change}; add new terms as a further entry with a later `effective` time, {_RESTORE} {remedy}"
        return None

    def _changes_entries(self, connection: Connection, old: DropCopyConfig, key: str, old_value: object) -> bool:
        """Return whether the new value of one key changes how a booked message or clearing record is read."""
        new = _replace_value(old, key, self._values[key])
        for text in connection.scalars(select(clearing_records.c.record)):
            before, after = (_describe(partial(_read_record, text, it), it) for it in (old, new))
            if before != after or key == "profile.symbol_tag":
                return True
        is_about_groups = key == _FILL_GROUPS_KEY
        readers = [(MessageReader(old, is_about_groups and old_value is None), old), (MessageReader(new), new)]
        watermark = read_watermark(connection, "trades")
        progress_key = key, repr(old_value)
        for first in range(self._reread_to.get(progress_key, 0) + 1, watermark + 1, _PAGE_ROWS):
            last = min(first + _PAGE_ROWS - 1, watermark)
            for row in read_log(connection, first, last):
                if is_about_groups and b"\x011365=" not in row.raw:  # FillQty
                    continue
                before, after = (_describe(partial(it.read, row.msg_type, row.raw), config) for it, config in readers)
                if before is not None and before != after:  # None: it was unbookable, and so was skipped
                    return True
            self._reread_to[progress_key] = last
        return False


def is_log_pruned(connection: Connection) -> bool:
    """Return whether `prune` has deleted a message from which an entry was booked."""
    first = connection.scalar(select(func.min(dropcopy_log.c.position))) or 2**62
    earlier = select(fill_journal.c.id).where(fill_journal.c.log_position < first).limit(1)
    return first > 1 and connection.scalar(earlier) is not None


def _replace_value(config: DropCopyConfig, key: str, value: object) -> DropCopyConfig:
    table, name = key.split(".")
    return config.model_copy(update={table: getattr(config, table).model_copy(update={name: value})})


def _read_record(text: str, config: DropCopyConfig) -> list[JournalEntry]:
    return [parse_record(json.loads(text), config)]


def _describe(read: Callable[[], list[JournalEntry]], config: DropCopyConfig) -> list[tuple[object, ...]] | None:
    """Return the comparable values of the entries that `read` yields, or None if it fails."""
    try:
        entries = unfold_groups(read())
    except BookingError:
        return None
    for entry in entries:
        if entry.action == "fill":
            entry.account = entry.account or config.booking.default_account
    return list(map(astuple, entries))


def _find_changed_terms(connection: Connection, old: DropCopyConfig, new: DropCopyConfig) -> str | None:
    if old.instrument == new.instrument:
        return None
    old_rules, new_rules = BookingRules(old), BookingRules(new)
    times = sorted({0, 2**63, *(max(0, terms.effective_at) for terms in (*old.instrument, *new.instrument))})
    for position in connection.execute(select(net_positions)).all():
        for fill in _sample_fills(connection, position, times):
            before = _find_listed_terms(old_rules, fill) or _infer_terms(fill)
            if (after := _find_listed_terms(new_rules, fill)) is None:
                if not position.quantity or not _find_listed_terms(old_rules, fill):
                    continue  # an expired instrument may be removed
                booked = f"its open position was booked with multiplier {format_amount(before[0])}"
                return f"instrument: no entry of {fill.symbol} applies to ExecID {fill.exec_id}, but {booked}"
            time = fill.transact_time
            old_rule = old_rules.find_open_position_rule(fill.symbol, -1, time)
            new_rule = new_rules.find_open_position_rule(fill.symbol, -1, time)
            if old_rule not in (None, new_rule):
                return f"instrument.open_positions of {fill.symbol} is {new_rule}, but was {old_rule} for booked fills"
            for name, was, now in zip(("multiplier", "fee_rate"), before, after, strict=True):
                if was != now:
                    booked = f"ExecID {fill.exec_id} was booked with {format_amount(was)}"
                    return f"instrument.{name} of {fill.symbol} is {format_amount(now)}, but {booked}"
    return None


def _sample_fills(connection: Connection, position: Row[Any], times: list[UtcNs]) -> Iterator[JournalEntry]:
    """Yield a net position's first and last fill in each interval between consecutive `times`.

    These samples suffice, because an instrument's terms change only at those times.
    """
    sort_key = fill_journal.c.sort_key
    fills = select(fill_journal).filter_by(account=position.account, symbol=position.symbol, status="booked").limit(1)
    for start, end in pairwise(times):
        period = fills.where(sort_key >= encode_time(start), sort_key < encode_time(end))
        for order in (sort_key.asc(), sort_key.desc()):
            if (row := connection.execute(period.order_by(order)).first()) is None:
                break
            if row.fill_id is not None:  # a correction has the terms of its fill
                row = connection.execute(select(fill_journal).filter_by(id=row.fill_id)).one()
            yield JournalEntry(*row)


def _find_listed_terms(rules: BookingRules, fill: JournalEntry) -> _Terms | None:
    try:
        return rules.find_terms(fill) if rules.is_listed(fill.symbol) else None
    except BookingError:
        return None


def _infer_terms(fill: JournalEntry) -> _Terms:
    """Infer the multiplier and fee rate from a booked fill, for a symbol that has no [[instrument]]."""
    value = EXACT.multiply(EXACT.multiply(fill.quantity, fill.price.copy_abs()), fill.multiplier)
    has_rate = value and fill.fee and fill.reported_fee is None
    return fill.multiplier, EXACT.divide(fill.fee[0][1], value) if has_rate else ZERO
