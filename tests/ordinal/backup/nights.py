"""The daily job on the days of days.py, and what can happen to its backups."""

import json
import os
import shutil
from pathlib import Path

import pytest

from ordinal.cli.app import run_command

REMOVES = "[durability]", '[durability]\nhistory = "remove"'


class Operator:
    """Runs commands in the test's process."""

    def __init__(self, capsys: pytest.CaptureFixture[str]) -> None:
        self._capsys = capsys

    def run(self, line: str, exit_code: int = 0) -> str:
        """Run a command that must have this exit code, and return all its output."""
        self._capsys.readouterr()
        code = run_command(line.split())
        output = "".join(self._capsys.readouterr())
        assert code == exit_code, output
        return output

    def back_up(self, name: int | str, exit_code: int = 0) -> str:
        return self.run(f"backup backups/{name} --previous backups --data data", exit_code)

    def restore(self, name: int | str, exit_code: int = 0) -> str:
        shutil.rmtree("restored", ignore_errors=True)
        return self.run(f"restore backups/{name} --data restored", exit_code)


def rot(file: Path, *offsets: int) -> None:
    """Flip a bit at each offset as a disk does: in every link to the file, and without changing its times."""
    status, content = file.stat(), bytearray(file.read_bytes())
    for offset in offsets:
        content[offset] ^= 1
    file.write_bytes(content)
    os.utime(file, ns=(status.st_atime_ns, status.st_mtime_ns))


def remove_parity(*backups: Path) -> None:
    """Make backups look like those of release 1.3."""
    for backup in backups:
        shutil.rmtree(backup / "parity")
        files = json.loads((backup / "manifest.json").read_text())["files"]
        edit_manifest(backup, files={name: it for name, it in files.items() if not name.startswith("parity/")})


def edit_manifest(backup: Path, **changes: object) -> None:
    """Replace keys of a manifest, and remove its own checksum, which release 1.3 did not write."""
    manifest = json.loads((backup / "manifest.json").read_text()) | changes
    manifest["files"].pop("manifest.check", None)
    (backup / "manifest.check").unlink(missing_ok=True)
    (backup / "manifest.json").write_text(json.dumps(manifest))
