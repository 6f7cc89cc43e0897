"""Starts a venue for a benchmark, by default that of `bench/bench.toml`, from this or another source tree."""

import sys
import tomllib
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.kit.load.config import CONFIG
from tests.kit.load.layout import VenueLayout
from tests.kit.program import ORDINAL
from tests.kit.running_venue import RunningVenue


def ordinal_command(tree: Path | None, site: Path | None = None) -> list[str]:
    """Return the `ordinal` command of a source tree, or the installed one. `site` is added to the tree's PYTHONPATH."""
    if tree is None:
        return [ORDINAL]
    module, main = tomllib.loads((tree / "pyproject.toml").read_text())["project"]["scripts"]["ordinal"].split(":")
    python_path = f"PYTHONPATH={tree}:{site}" if site else f"PYTHONPATH={tree}"
    return ["env", python_path, sys.executable, "-P", "-c", f"import {module}; {module}.{main}()"]


@contextmanager
def scratch_venue(scratch: Path, config: Path = CONFIG) -> Iterator[RunningVenue]:
    """Start a venue with its data below `scratch`; it is stopped and its data removed on leaving."""
    scratch.mkdir(parents=True, exist_ok=True)
    with (
        TemporaryDirectory(prefix="venue-", dir=scratch, ignore_cleanup_errors=True) as root,
        RunningVenue(Path(root) / "data", config, detached=True) as venue,
    ):
        yield venue


@asynccontextmanager
async def generated_venue(scratch: Path, layout: VenueLayout) -> AsyncIterator[RunningVenue]:
    """Start a venue with the given layout and wait until it is open."""
    with TemporaryDirectory(dir=scratch) as directory, scratch_venue(scratch, layout.write(Path(directory))) as venue:
        await venue.wait_until_open()
        yield venue
