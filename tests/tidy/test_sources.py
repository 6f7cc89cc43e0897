"""The tests that read the repository see only its own files."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.tidy.sources import list_files

OWN = ["README.md", "docs/guide.md"]
FOREIGN = [".DS_Store", "docs/.DS_Store", "docs/._guide.md", "notes.md", "env/lib/module.py"]


@pytest.fixture
def root(tmp_path: Path) -> Path:
    for name in OWN + FOREIGN:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(b"\xff")
    return tmp_path


@pytest.mark.skipif(shutil.which("git") is None, reason="needs git")
def test_a_clone_has_its_tracked_files(root: Path) -> None:
    (root / "docs/draft.md").touch()
    for arguments in (["init", "--quiet"], ["add", *OWN]):
        subprocess.run(["git", *arguments], cwd=root, check=True)
    assert list_files(root=root) == [root / name for name in OWN]


def test_an_archive_has_the_visible_files_of_its_own_directories(root: Path) -> None:
    assert list_files(root=root) == [root / name for name in OWN]
