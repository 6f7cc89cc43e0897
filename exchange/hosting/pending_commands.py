"""Stores the kill switches and halts that could not be sequenced, until a sequencer takes them (decision 224).

A command is stored here only when things have already gone wrong, so the store must tolerate faults:

- The disk may be full. So the commands are kept in a preallocated file. Each start of the venue pads that file with
  zeros to its full size, and a new command only overwrites an empty slot.
- Power may fail during a write. Each command has its own slot with a checksum, so a torn write harms no other command.
- The disk may be read-only, broken or stalled. Storing a command therefore has a timeout, and falls back to a
  *spare file* on another file system.

The first slot holds a random *stamp*, which changes with every new command. A sequencer polls only the stamp, and reads
the commands when it has changed.
"""

import asyncio
import errno
import fcntl
import hashlib
import os
import stat
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

import msgspec
from msgspec import structs

from exchange.records.trading.operator_commands import EmergencyCommand, InstrumentHalted
from exchange.runtime.files import sync_directory, sync_file
from exchange.runtime.reasons import system_reason_of
from exchange.runtime.times import SECOND_NS, UtcNs
from exchange.streams.checksums import CHECKSUM_BYTES, add_checksum, strip_checksum

FILE_NAME = "pending-commands"
SPARE_DIRECTORY = Path("/var/tmp")
"""The parent of the spare file's directory. It survives a reboot, and is rarely on the same file system as the data."""
_DISK_TIMEOUT_S = 2.0
_SLOT_BYTES = 1024
"""The size of the slot for one command. It holds a checksum and JSON, padded with zeros."""
_RESERVED_SLOTS = 256
_MAX_SLOTS = 4096
_STAMP_BYTES = 16
_EMPTY_SLOT = bytes(_SLOT_BYTES)
_OTHER_USER = "the venue may not accept a file of this user; run the command as the venue's user"


class PendingCommand(msgspec.Struct, frozen=True):
    """A kill switch or a halt that has yet to be sequenced in `partition`.

    `partition` is None for a halt, which goes to whichever partition lists the instrument.
    """

    command: EmergencyCommand
    partition: str | None
    given_at: UtcNs

    @property
    def subject(self) -> str:
        """The command's name, such as `halt of ALFA`."""
        return name_command(self.command)

    def measure_age_s(self, now: UtcNs) -> int:
        """Return the whole seconds since the operator gave the command."""
        return max(0, now - self.given_at) // SECOND_NS


class NotKeptError(Exception):
    """Neither the main file nor the spare file could store a command. The message has the reason for each."""


def name_command(command: EmergencyCommand) -> str:
    """Return a command's name, such as `halt of ALFA` or `kill switch of participant ACME`.

    Commands with the same name have the same effect.
    """
    return f"halt of {command.symbol}" if isinstance(command, InstrumentHalted) else f"kill switch of {command.target}"


class PendingCommands:
    """The pending commands of one data directory. Any number of processes may use them at once."""

    def __init__(self, data_dir: Path) -> None:
        self.path = data_dir / FILE_NAME
        digest = hashlib.sha256(os.fsencode(data_dir.resolve())).hexdigest()[:16]
        self._spare_directory = SPARE_DIRECTORY / f"ordinal-{digest}"
        """The spare file's directory. It is private, so that other users cannot make a hard link to the file."""
        self.spare_path = self._spare_directory / FILE_NAME
        self._run_dir = data_dir / "run"

    def reserve(self) -> None:
        """Preallocate the file, so that commands can be stored even after the disk has filled up. Raises OSError."""
        with self._open_for_adding(self.path) as descriptor:
            size = os.fstat(descriptor).st_size
            if (missing := _RESERVED_SLOTS * _SLOT_BYTES - size) > 0:
                os.pwrite(descriptor, bytes(missing), size)
                sync_file(descriptor)
                sync_directory(self.path.parent)

    def read_stamp(self) -> bytes:
        """Return a value that changes whenever a command is added. Raises OSError."""
        return self._read(self.path, _STAMP_BYTES) + self._read(self.spare_path, _STAMP_BYTES)

    def read(self) -> list[PendingCommand]:
        """Return the commands, oldest first. Raises OSError."""
        return self._read_commands(self.path, self.spare_path)

    def read_spare(self) -> list[PendingCommand]:
        """Return only the commands in the spare file, oldest first. Raises OSError."""
        return self._read_commands(self.spare_path)

    async def add(self, commands: Sequence[PendingCommand]) -> list[str]:
        """Store commands durably, skipping those that are already stored. Raises NotKeptError.

        If the commands had to go to the spare file, return why the main file failed. Otherwise return an empty list.
        """
        problems: list[str] = []
        for path in (self.path, self.spare_path):
            try:
                await _change_with_timeout(partial(self._add, path, commands))
            except OSError as error:
                problems.append(f"{path}: {system_reason_of(error)}")
            else:
                return problems
        raise NotKeptError("; ".join(problems))

    async def remove(self, is_selected: Callable[[PendingCommand], bool]) -> list[PendingCommand]:
        """Durably remove the selected commands, and return them. Raises OSError if some may still be stored."""
        removed: list[PendingCommand] = []
        for path in (self.spare_path, self.path):
            removed += await _change_with_timeout(partial(self._remove, path, is_selected))
        return removed

    def _add(self, path: Path, commands: Sequence[PendingCommand], is_abandoned: threading.Event) -> None:
        with self._open_for_adding(path) as descriptor:
            if is_abandoned.is_set():
                return
            held = {offset: it for offset, slot in _split(_read_all(descriptor)).items() if (it := _decode(slot))}
            known = {(it.subject, it.partition) for it in held.values()}
            new = [_encode(it) for it in commands if (it.subject, it.partition) not in known]
            free = [at for at in range(_SLOT_BYTES, _MAX_SLOTS * _SLOT_BYTES, _SLOT_BYTES) if at not in held]
            if len(new) > len(free):
                raise OSError(f"it has {len(held)} commands, and room for {_MAX_SLOTS - 1}")
            for offset, slot in zip(free, new, strict=False):
                _write(descriptor, slot, offset)
            _write(descriptor, os.urandom(_STAMP_BYTES), 0)
            sync_file(descriptor)
        sync_directory(path.parent)

    def _remove(
        self, path: Path, is_selected: Callable[[PendingCommand], bool], is_abandoned: threading.Event
    ) -> list[PendingCommand]:
        if not self._has_file(path):
            return []
        # Take the lock before reading the commands. Otherwise a stalled write could finish after this removal, and
        # bring its command back. Open the file read-only at first, so that a read-only disk causes no error unless
        # there is something to remove.
        with _open(path, os.O_RDONLY) as reading:
            fcntl.flock(reading, fcntl.LOCK_EX)
            if is_abandoned.is_set():
                return []
            slots = _split(_read_all(reading))
            found = {offset: it for offset, slot in slots.items() if (it := _decode(slot)) and is_selected(it)}
            if found:
                with _open(path, os.O_WRONLY) as writing:
                    for offset in found:
                        _write(writing, _EMPTY_SLOT, offset)
                    sync_file(writing)
            return list(found.values())

    def _read_commands(self, *paths: Path) -> list[PendingCommand]:
        slots = (slot for path in paths for slot in _split(self._read(path)).values())
        return sorted(dict.fromkeys(filter(None, map(_decode, slots))), key=lambda pending: pending.given_at)

    def _read(self, path: Path, size: int = _MAX_SLOTS * _SLOT_BYTES) -> bytes:
        if not self._has_file(path):
            return b""
        with _open(path, os.O_RDONLY) as descriptor:
            return os.pread(descriptor, size, 0)

    def _has_file(self, path: Path) -> bool:
        """Return whether a file exists. A spare file that another user may have written counts as missing."""
        is_spare = path is not self.path
        try:
            if is_spare and not self._is_spare_private():
                return False
            os.lstat(path)
        except FileNotFoundError, NotADirectoryError:
            return False
        except OSError:
            if is_spare:  # an inaccessible spare directory must not stop the venue, so treat its file as missing
                return False
            raise
        return True

    @contextmanager
    def _open_for_adding(self, path: Path) -> Iterator[int]:
        """Create the file if necessary, and lock it."""
        if path == self.spare_path:
            self._make_spare_directory()
        with suppress(FileExistsError), _open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL) as created:
            if os.geteuid() == 0:  # make the venue's user the owner, so that the venue can read the file
                os.fchown(created, self._find_owner(), -1)
        with _open(path, os.O_RDWR) as descriptor:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            yield descriptor

    def _make_spare_directory(self) -> None:
        """Create the spare file's directory. Raises OSError if the venue would not trust a file in it."""
        directory, owner = self._spare_directory, self._find_owner()
        if os.geteuid() not in (0, owner):
            raise PermissionError(_OTHER_USER)
        with suppress(FileExistsError):
            directory.mkdir(0o700)
            os.chown(directory, owner, -1)
        if not self._is_spare_private():
            raise PermissionError("its directory is not private to the venue's user")
        sync_directory(SPARE_DIRECTORY)

    def _is_spare_private(self) -> bool:
        # Another user cannot replace the directory after this check. Its parent has the sticky bit, so only the
        # directory's owner can rename or delete it.
        found = self._spare_directory.lstat()
        is_private = not found.st_mode & (stat.S_IRWXG | stat.S_IRWXO)
        return stat.S_ISDIR(found.st_mode) and is_private and found.st_uid == self._find_owner()

    def _find_owner(self) -> int:
        """Return the ID of the Unix user that the venue runs as: the owner of the run directory.

        The data directory is a poor guide, because it may belong to root. If the run directory is missing or cannot be
        examined, the user is inferred as the comments below explain. Raises PermissionError if no inference is safe.
        """
        try:
            return self._run_dir.stat().st_uid
        except FileNotFoundError, NotADirectoryError:
            if os.geteuid() == 0:
                with suppress(OSError):  # a new disk has no run directory yet, so use the data directory's owner
                    return self.path.parent.stat().st_uid
            return os.geteuid()
        except OSError as error:
            # The owner cannot be read, so infer it. A permission error means that this user is not the venue's. Any
            # other error shows that this user may enter the data directory, so assume that it is the venue's user. That
            # proves nothing for root, who may enter any directory.
            if isinstance(error, PermissionError) or os.geteuid() == 0:
                raise PermissionError(_OTHER_USER) from error
            return os.geteuid()


async def _change_with_timeout[Result](change: Callable[[threading.Event], Result]) -> Result:
    """Call `change` with a timeout, and pass it an event that is set once the caller has stopped waiting.

    `change` must check the event after it gets the file's lock, and do nothing if the event is set. A late change could
    undo what the operator has done in the meantime.
    """
    is_abandoned = threading.Event()
    try:
        return await call_with_timeout(partial(change, is_abandoned))
    finally:
        is_abandoned.set()


async def call_with_timeout[Result](function: Callable[[], Result], timeout_s: float = _DISK_TIMEOUT_S) -> Result:
    """Call a function that uses a disk. Raise TimeoutError if it takes too long, although it may still complete.

    The function runs in its own daemon thread. In the event loop's executor, a stuck call would keep the process from
    exiting, because the loop joins those threads when it closes.
    """
    outcome: Future[Result] = Future()
    outcome.set_running_or_notify_cancel()

    def call() -> None:
        try:
            outcome.set_result(function())
        except Exception as error:
            outcome.set_exception(error)

    threading.Thread(target=call, name="pending-commands", daemon=True).start()
    try:
        return await asyncio.wait_for(asyncio.wrap_future(outcome), timeout_s)
    except TimeoutError:
        raise TimeoutError(f"the disk did not respond in {timeout_s:g} s") from None


@contextmanager
def _open(path: Path, flags: int) -> Iterator[int]:
    descriptor = os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _read_all(descriptor: int) -> bytes:
    return os.pread(descriptor, _MAX_SLOTS * _SLOT_BYTES, 0)


def _write(descriptor: int, data: bytes, offset: int) -> None:
    if os.pwrite(descriptor, data, offset) < len(data):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def _split(data: bytes) -> dict[int, bytes]:
    """Split a file's contents into slots, by offset. The first slot, with the stamp, is left out."""
    return {offset: data[offset : offset + _SLOT_BYTES] for offset in range(_SLOT_BYTES, len(data), _SLOT_BYTES)}


def _encode(pending: PendingCommand) -> bytes:
    """Encode a command as a slot. If it does not fit, truncate its reason and then its author, rather than lose it."""
    room = _SLOT_BYTES - CHECKSUM_BYTES
    while len(text := msgspec.json.encode(pending)) > room:
        command = pending.command
        if command.why:
            command = structs.replace(command, why=command.why[: min(room, len(command.why) - 1)])
        elif command.who:
            command = structs.replace(command, who=command.who[: min(room, len(command.who) - 1)])
        else:
            raise OSError("the name is too long")
        pending = structs.replace(pending, command=command)
    return add_checksum(text.ljust(room, b"\0"))


def _decode(slot: bytes) -> PendingCommand | None:
    """Decode a slot. Return None if it is empty or torn.

    It is safe to ignore a torn slot, because its command was never acknowledged to the operator.
    """
    if slot == _EMPTY_SLOT or len(slot) < _SLOT_BYTES or (body := strip_checksum(slot)) is None:
        return None
    return msgspec.json.decode(bytes(body).rstrip(b"\0"), type=PendingCommand)
