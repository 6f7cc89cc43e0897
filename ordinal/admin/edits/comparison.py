"""Tells why the venue's files differ from the venue: an edit, a later command, or a newer copy of the files. Sans-I/O.

A setting is edited if it differs from the node's memory, unless the venue has had the new value from another copy of
the files since. Without a memory, as after a restore or a move, it is edited if the venue has never had its value.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

from exchange.records.tables import Problem
from ordinal.admin.edits.entries import EXISTS, HASH, KEPT_IF_OMITTED, PASSWORDS, Settings, Version, override, split_key
from ordinal.admin.edits.memory import Memory
from ordinal.api.admin_messages import Keys

_CREDENTIALS = ("token", PASSWORDS)
_ENDED = {"instrument": "delisted", "session": "removed", "token": "revoked"}
_DOUBT = "differs from the venue, and may be older than a command; correct the file, or run `apply`"
_OUTDATED = "is as in an earlier version of the file; update the file, or apply it with `confirm` (--confirm)"


class _Verdict(Enum):
    """Why a setting differs. A start applies only an edit, and `ordinal apply` all but a command's."""

    EDIT = auto()
    DOUBTFUL = auto()
    """The file may have got its value before or after the venue got another."""
    OUTDATED = auto()
    """The file is untouched, and another copy of it has changed the venue."""
    COMMAND = auto()
    """The file is untouched, and a command has changed the venue."""


_OLD = (_Verdict.OUTDATED, _Verdict.COMMAND)


class _Change(NamedTuple):
    position: int
    is_from_files: bool
    value: object


@dataclass(slots=True)
class Edits:
    """What the files ask of the venue, by the keys of the entries."""

    tables: dict[str, Keys] = field(default_factory=dict)
    """The tables to apply. They have the venue's values for the settings that are not edited."""
    deleted: list[str] = field(default_factory=list)
    doubts: list[Problem] = field(default_factory=list)
    """The differences that may not be edits. A start leaves them to an apply, which needs `confirm` for them."""
    notes: list[str] = field(default_factory=list)
    """What stays different from the files."""


@dataclass(frozen=True, slots=True)
class Comparison:
    """The `tables` of the files with their `settings`, against the venue's `current` settings."""

    tables: Mapping[str, Keys]
    settings: Mapping[str, Settings]
    current: Mapping[str, Settings]
    memory: Memory | None
    is_start: bool
    has_other_nodes: bool
    """Whether other nodes have files of their own, which may be newer."""

    def list_different(self) -> list[str]:
        """Return the keys of the entries that differ. `find_edits` needs their versions."""
        return [key for key in {**self.settings, **self.current} if self._list_different(key)]

    def find_edits(self, versions: Mapping[str, Sequence[Version]]) -> Edits:
        """Return the edits among the entries that have `versions`."""
        edits = Edits()
        for key, history in versions.items():
            if key not in self.settings:
                self._add_deletion(edits, key, history)
            elif key not in self.current:
                self._add_addition(edits, key, history)
            else:
                self._add_changes(edits, key, history)
        return edits

    def find_behind(self, versions: Mapping[str, Sequence[Version]]) -> dict[str, int]:
        """Return the next `Memory.behind`. When such an entry catches up, that must not count as an edit."""
        behind = {}
        for key, history in versions.items():
            for name in self._list_different(key):
                filed = [it for it in _list_changes(history, name) if it.is_from_files]
                value, end = self.settings.get(key, {}).get(name), self._find_end(key)
                is_overtaken = bool(filed) and filed[-1].position >= end and filed[-1].value != value
                if is_overtaken and self._has_had(key, name, history) and self._judge(key, name, history) in _OLD:
                    behind[key] = end
        return behind

    def _find_end(self, key: str) -> int:
        """Return the position from which the plan log can have changes of an entry that the files have not seen."""
        if self.memory is None or (key in self.current and not self._recall(key)):
            return 0
        return self.memory.behind.get(key, self.memory.end)

    def _list_different(self, key: str) -> list[str]:
        stated, held = self.settings.get(key, {}), self.current.get(key, {})
        names = (name for name in stated | held if name in stated or name not in KEPT_IF_OMITTED)
        return [name for name in names if stated.get(name) != held.get(name)]

    def _recall(self, key: str) -> Settings:
        return {} if self.memory is None else self.memory.entries.get(key, {})

    def _add_changes(self, edits: Edits, key: str, history: Sequence[Version]) -> None:
        verdicts = {name: self._judge(key, name, history) for name in self._list_different(key)}
        kept = {name: self.current[key].get(name) for name, it in verdicts.items() if not self._applies(key, it)}
        if len(kept) < len(verdicts):
            check = {"credit_check": self.current[key].get("credit_check")}
            edits.tables[key] = override(check | self.tables[key], kept)
        if self.is_start and _Verdict.DOUBTFUL in verdicts.values():
            edits.doubts.append(Problem(key, _DOUBT))
        if kept:
            names = ", ".join("secret" if name == HASH else name for name in kept)
            edits.notes.append(f"{key} keeps what a command has set: {names}")
        # Only a memory shows that the file has not been edited back to an earlier value.
        if (self.memory is None or not self.is_start) and split_key(key)[0] not in _CREDENTIALS:
            for name in (name for name, it in verdicts.items() if it is _Verdict.OUTDATED):
                if self._has_had(key, name, history):
                    edits.doubts.append(Problem(f"{key}.{name}", _OUTDATED, is_conflict=True))

    def _add_addition(self, edits: Edits, key: str, history: Sequence[Version]) -> None:
        stated, verdict, kind = self.settings[key], self._judge(key, EXISTS, history), split_key(key)[0]
        is_novel = any(all(it.settings.get(name) != value for it in history) for name, value in stated.items())
        if stated != self._recall(key) and is_novel:
            verdict = _Verdict.EDIT
        if self._applies(key, verdict) and (kind != "instrument" or verdict is not _Verdict.OUTDATED):
            edits.tables[key] = self.tables[key]
            edits.doubts += [Problem(key, _DOUBT)] if self.is_start and verdict is _Verdict.DOUBTFUL else []
        elif history and kind in _ENDED:
            edits.notes.append(f"{key} stays {_ENDED[kind]}")

    def _add_deletion(self, edits: Edits, key: str, history: Sequence[Version]) -> None:
        verdict, kind, recalled = self._judge(key, EXISTS, history), split_key(key)[0], self._recall(key)
        *_, creation = _list_changes(history, EXISTS)
        *_, secret = _list_changes(history, HASH)
        if kind in _CREDENTIALS and not secret.is_from_files and recalled.get(HASH) != secret.value:
            return  # a command has replaced the deleted secret already
        if self.memory is None:
            if not creation.is_from_files:
                return  # a file need not have what a command has added
            # A wrong guess must not end a member's session. But a deleted token may have leaked.
            verdict = _Verdict.EDIT if kind == "token" and not self.has_other_nodes else _Verdict.DOUBTFUL
        if verdict is _Verdict.COMMAND or (self.is_start and verdict is _Verdict.OUTDATED):
            return
        edits.deleted.append(key)
        if verdict is not _Verdict.EDIT:
            edits.doubts.append(doubt_deletion(key))

    def _has_had(self, key: str, name: str, history: Sequence[Version]) -> bool:
        """Return whether the venue has ever had a setting's value. It never has one that it replaces with a default."""
        value = self.settings.get(key, {}).get(name)
        return any(it.value == value for it in _list_changes(history, name))

    def _applies(self, key: str, verdict: _Verdict) -> bool:
        if verdict is _Verdict.OUTDATED:  # a replaced secret never becomes valid again
            return not self.is_start and split_key(key)[0] not in _CREDENTIALS
        return verdict is not _Verdict.COMMAND

    def _judge(self, key: str, name: str, history: Sequence[Version]) -> _Verdict:
        value, changes = self.settings.get(key, {}).get(name), list(_list_changes(history, name))
        is_recalled = self.memory is not None and value == self._recall(key).get(name)
        if not changes:
            return _Verdict.COMMAND if is_recalled else _Verdict.EDIT
        is_by_command = not changes[-1].is_from_files
        if self.memory is None:
            is_old = self._has_had(key, name, history) or (value is None and is_by_command)
            is_doubtful = is_by_command
        else:
            recent = [it for it in changes if it.position >= self._find_end(key)]
            is_old = is_recalled or any(it.is_from_files and it.value == value for it in recent)
            # The operator may have copied a command to the file, and then given another command.
            is_doubtful = any(it.value == value for it in changes[-len(recent) - 1 :])
        if is_old:
            return _Verdict.COMMAND if is_by_command else _Verdict.OUTDATED
        return _Verdict.DOUBTFUL if is_doubtful else _Verdict.EDIT


def doubt_deletion(key: str) -> Problem:
    """Return the problem with an entry that the files lack, but that the operator may not have deleted."""
    remedy = "add it to the file, or remove it from the venue with `confirm` (--confirm)"
    return Problem(key, f"missing, but the file may be outdated; {remedy}", is_conflict=True)


def _list_changes(history: Sequence[Version], name: str) -> Iterator[_Change]:
    """Yield the values that a setting has had, from the creation of its entry on."""
    previous: Settings = {}
    for position, is_from_files, settings in history:
        if not previous or settings.get(name) != previous.get(name):
            yield _Change(position, is_from_files, settings.get(name))
        previous = settings
