"""Rotation, torn files and failed writes."""

import errno
import os
import sys
from pathlib import Path

import pytest

from gateway.message_log.files import (
    HEADER,
    ChunkKind,
    RotatingLog,
    list_files,
    list_sessions,
    log_directory,
    read_chunks,
)
from ordinal.cli.app import run_command
from tests.kit.configs import DEMO


def chunk(time: int) -> bytearray:
    """Return a chunk of 100 bytes."""
    return bytearray(HEADER.pack(ChunkKind.IN, time, 1, 79) + b"x" * 79)


def read_times(directory: Path) -> list[int]:
    return [found.time for path in list_files(directory) for found in read_chunks(path)]


def test_sessions_that_differ_only_in_case_have_separate_logs_on_macos(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "platform", "darwin")
    directories = [log_directory(tmp_path, session, is_authenticated=True) for session in ("ACME", "Acme", "acme")]
    assert len({directory.name.lower() for directory in directories}) == 3
    for directory in directories:
        directory.mkdir(parents=True)
    assert list_sessions(tmp_path) == {"ACME", "Acme", "acme"}


def test_oldest_files_are_deleted_at_the_limit(tmp_path: Path) -> None:
    log = RotatingLog(tmp_path / "log", 1_600)
    for time in range(100):
        log.append(chunk(time))
        assert sum(path.stat().st_size for path in list_files(tmp_path / "log")) <= 1_600
    assert read_times(tmp_path / "log") == list(range(84, 100))
    assert {path.stat().st_mode & 0o777 for path in list_files(tmp_path / "log")} == {0o600}


@pytest.mark.parametrize(("chunks", "is_deleted"), [(10, False), (100, True)])
def test_the_messages_command_says_if_older_files_are_deleted(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], chunks: int, is_deleted: bool
) -> None:
    log = RotatingLog(tmp_path / "messages" / "gateway-1" / "sessions" / "ACME-1", 1_600)
    for time in range(chunks):
        log.append(chunk(time))
    assert run_command(["messages", str(DEMO), "ACME-1", "--data", str(tmp_path)]) == 0
    notice = "ACME-1: older messages have been deleted, because the message log has reached its size limit\n"
    assert capsys.readouterr().err == notice * is_deleted


@pytest.mark.parametrize("tail", [chunk(9)[:10], chunk(9)[:50], bytes(100)])
def test_restart_after_a_torn_write_loses_only_that_chunk(tmp_path: Path, tail: bytes) -> None:
    RotatingLog(tmp_path, 16_000).append(chunk(1) + tail)
    RotatingLog(tmp_path, 16_000).append(chunk(2))
    assert read_times(tmp_path) == [1, 2]


def test_partial_write_to_a_full_disk_is_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    log, write = RotatingLog(tmp_path, 16_000), os.write

    def fill_disk(descriptor: int, data: bytes) -> int:
        write(descriptor, data[:30])
        raise OSError(errno.ENOSPC, "No space left on device")

    log.append(chunk(1))
    with monkeypatch.context() as patch, pytest.raises(OSError, match="No space"):
        patch.setattr(os, "write", fill_disk)
        log.append(chunk(2))
    log.append(chunk(3))
    assert read_times(tmp_path) == [1, 3]
