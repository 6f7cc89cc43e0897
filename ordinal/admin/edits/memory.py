"""Remembers what the venue's files said when they were last applied. Each node has files, and a memory, of its own."""

from contextlib import suppress
from pathlib import Path

import msgspec

from exchange.runtime.files import make_directory, write_private_file
from ordinal.admin.edits.entries import Settings
from ordinal.admin.plans.writer import PlanLogFold
from ordinal.config.process_plan import run_dir


class Memory(msgspec.Struct, frozen=True, kw_only=True):
    """The entries of the files, as of the first `end` records of the plan log, which have this `checksum`."""

    entries: dict[str, Settings]
    end: int = 0
    checksum: int = 0
    behind: dict[str, int]
    """For each entry that another copy of the files has overtaken, the `end` at which it was last up to date."""
    limits: dict[str, int]
    """The limits of the decoders, as the last start has read them."""
    undecided: tuple[str, ...] = ()
    """The tokens that a start has revoked, and about whose descendants no command has asked the operator yet."""


def _locate(data_dir: Path, is_copy: bool) -> Path:
    return run_dir(data_dir) / ("applied-copy" if is_copy else "applied-config")


def load_memory(data_dir: Path, log: PlanLogFold, is_copy: bool = False) -> Memory | None:
    """Return the memory of the node's own files or, with `is_copy`, of files from elsewhere.

    A memory counts only while the plan log has all that it had then. After a restore or a loss, it would hide the edits
    that must be applied again.
    """
    with suppress(OSError, ValueError):
        memory = msgspec.json.decode(_locate(data_dir, is_copy).read_bytes(), type=Memory)
        if memory.end <= log.end and memory.checksum == log.checksums[memory.end]:
            return memory
    return load_memory(data_dir, log) if is_copy else None


def save_memory(data_dir: Path, log: PlanLogFold, memory: Memory, is_copy: bool = False) -> None:
    """Store a memory as of the end of `log`. The file is private, because it has hashes. Raises OSError."""
    entries = {key: settings for key, settings in memory.entries.items() if settings}
    memory = msgspec.structs.replace(memory, entries=entries, end=log.end, checksum=log.checksums[-1])
    make_directory(data_dir)  # a machine that runs no node of a cluster has none yet
    write_private_file(_locate(data_dir, is_copy), msgspec.json.encode(memory).decode(), data_dir.stat().st_uid)
