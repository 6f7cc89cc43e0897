"""What the recorders and the tests of samples share. A sample, `RELEASE-KIND.tar.xz`, has data that users keep.

A sample is recorded in the past, and opened with the real clock. Its tests therefore need no libfaketime, and the data
is always far older than any limit on age.
"""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path
from typing import Any

from packaging.version import Version

from tests.golden.releases.recorder import DIRECTORY, using
from tests.kit.fake_clock import FakeClock

_SIX_YEARS = timedelta(days=2191)
_NOTES = "notes.json"


def list_samples(kind: str) -> list[str]:
    """Return the names of the samples of one kind, for `unpack`, oldest first."""
    names = [path.name.removesuffix(".tar.xz") for path in DIRECTORY.glob(f"*[0-9]-{kind}.tar.xz")]
    assert names, f"there is no sample of the kind {kind}"
    return sorted(names, key=lambda name: Version(name.partition("-")[0]))


@contextmanager
def in_the_past(scratch: Path) -> Iterator[None]:
    """Set the clock of the programs and the FIX clients to noon on 2025-03-05."""
    clock = FakeClock(scratch)
    clock.set_shift(-_SIX_YEARS)
    with using(clock):
        yield


def write_notes(sample: Path, notes: dict[str, Any]) -> None:
    """Store what the users have kept elsewhere and that differs with each recording, such as tokens and cursors."""
    (sample / _NOTES).write_text(json.dumps(notes, indent=2))


def read_notes(sample: Path) -> dict[str, Any]:
    return json.loads((sample / _NOTES).read_text())
