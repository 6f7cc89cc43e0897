"""A file on a failing disk is not taken for a missing one."""

import errno
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from exchange.hosting.local_storage import find_log_directories, has_run
from exchange.runtime.files import find_in_tree, find_paths, is_directory, is_regular_file, path_exists
from exchange.streams.local.replication.repair import has_accepted_loss
from ordinal.backup.manifest import hash_files


@pytest.fixture
def data(tmp_path: Path) -> Path:
    for name in ("log/segment-1.log", "log/.hidden", "sequencers/s2/log/segment-2.log"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "loop").symlink_to("loop")
    (tmp_path / "link").symlink_to("log")
    return tmp_path


def break_directory(monkeypatch: pytest.MonkeyPatch, directory: Path, number: int) -> None:
    """Let the system calls that look into a directory fail with an error number."""

    def wrap(call: Callable[..., object]) -> Callable[..., object]:
        def fail_inside(path: Any, **options: Any) -> object:
            if str(path).startswith(str(directory)):
                raise OSError(number, os.strerror(number), str(path))
            return call(path, **options)

        return fail_inside

    for name in ("stat", "listdir", "scandir"):
        monkeypatch.setattr(os, name, wrap(getattr(os, name)))


@pytest.mark.parametrize(
    ("name", "answers"),
    [
        ("log", (True, True, False)),
        ("link/segment-1.log", (True, False, True)),
        ("missing", (False, False, False)),
        ("log/segment-1.log/below-a-file", (False, False, False)),
        ("loop", (False, False, False)),
    ],
)
def test_kind_of_a_file(data: Path, name: str, answers: tuple[bool, bool, bool]) -> None:
    path = data / name
    assert (path_exists(path), is_directory(path), is_regular_file(path)) == answers


def test_patterns(data: Path) -> None:
    assert find_paths(data, "*/segment-*") == [data / "link/segment-1.log", data / "log/segment-1.log"]
    assert find_paths(data, "log/*") == [data / "log/.hidden", data / "log/segment-1.log"]
    assert find_in_tree(data, "*.log") == [data / "log/segment-1.log", data / "sequencers/s2/log/segment-2.log"]
    assert find_paths(data / "missing", "*") == find_in_tree(data / "missing", "*") == []


def test_search_skips_a_directory_of_another_user(data: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    break_directory(monkeypatch, data / "sequencers", errno.EACCES)
    assert find_paths(data, "*/*/log") == []
    assert find_in_tree(data, "*.log") == [data / "log/segment-1.log"]


@pytest.mark.parametrize(
    ("ask", "broken"),
    [
        (has_run, ""),  # if it said no, a kill switch would not be kept in the spare file
        (has_accepted_loss, ""),
        (find_log_directories, "sequencers/s2/log"),
        (hash_files, "sequencers"),
        (lambda data: find_paths(data, "*/*/log"), "sequencers/s2"),
    ],
)
def test_io_error_is_raised(
    data: Path, monkeypatch: pytest.MonkeyPatch, ask: Callable[[Path], object], broken: str
) -> None:
    with monkeypatch.context() as patch:
        break_directory(patch, data / broken, errno.EIO)
        with pytest.raises(OSError, match="Input/output error"):
            ask(data)
