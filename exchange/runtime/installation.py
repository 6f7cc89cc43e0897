"""Notices when the installed files of a running process are replaced or removed, as `pip install` does.

The process still has its old code in memory, but fails whenever it needs a file: for a late import, a page of the
console, or a child process that answers a query.

The installer writes a file named RECORD, which lists each installed file with its hash. The process reads that list
once, at its start. Each check then looks at the next few files, and hashes those with a new ctime. Only a different
hash counts as a change, so a file that was merely touched raises no alarm.

Bytecode is not watched, because RECORD has no hashes for it. Nor is an editable checkout, which has no RECORD beside
it, and whose files are meant to change.
"""

import base64
import csv
import hashlib
import time
from collections import deque
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from exchange.runtime.files import find_paths
from exchange.runtime.times import UtcNs

_FILES_PER_CHECK = 32
_PACKAGES = ("exchange/", "gateway/", "ordinal/")
_RECORD = "ordinal_exchange-*.dist-info/RECORD"


class _File(NamedTuple):
    name: str
    digest: str
    touched: UtcNs | None
    """The file's ctime when its hash was last verified, or None if it has never been hashed."""


class Installation:
    """Watches the installed files of `exchange`, `gateway` and `ordinal` in the directory `site`."""

    def __init__(self, site: Path) -> None:
        self._site = site
        self._started = time.time_ns()
        self._files: deque[_File] = deque()
        self._record = next(iter(find_paths(site, _RECORD)), None)
        if self._record is not None:
            with suppress(OSError), self._record.open(newline="", encoding="utf-8") as record:
                rows = (row for row in csv.reader(record) if row and row[0].startswith(_PACKAGES))
                self._files.extend(_File(name, digest, None) for name, digest, _ in rows if digest)

    def find_change(self) -> str:
        """Describe a change to the installed files, or return "" if none is found.

        The installation of another release is noticed at once. It may take several calls to notice a single changed
        file, because each call checks only _FILES_PER_CHECK files.
        """
        if self._record is None or not self._files:
            return ""
        try:
            self._record.stat()  # fails after an upgrade, because the directory's name includes the release
            for _ in range(_FILES_PER_CHECK):
                file = self._files[0]
                path = self._site / file.name
                touched = path.stat().st_ctime_ns
                if touched > self._started and touched != file.touched:
                    if _hash(path, file.digest.partition("=")[0]) != file.digest:
                        # Leave this file at the front of the queue, so that every call reports it until it is fixed.
                        return f"{path} has been replaced"
                    self._files[0] = file._replace(touched=touched)
                self._files.rotate(-1)
        except (FileNotFoundError, NotADirectoryError) as error:
            return f"{error.filename} has been removed"
        except OSError:  # other errors, such as a lack of descriptors, do not mean that the file has changed
            self._files.rotate(-1)
        return ""


def _hash(path: Path, algorithm: str) -> str:
    """Return a file's hash in the format of RECORD."""
    digest = hashlib.new(algorithm, path.read_bytes()).digest()
    return f"{algorithm}={base64.urlsafe_b64encode(digest).rstrip(b'=').decode()}"


INSTALLATION = Installation(Path(__file__).parents[2])
"""The installation from which this process runs."""
