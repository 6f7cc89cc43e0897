"""Runs the `ordinal` program, from this source tree or from a patched copy."""

import compileall
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from tests.kit.command_client import CommandServer, Fork
from tests.kit.waiting import DEADLINE_S
from tests.tidy.sources import PACKAGES, ROOT

ORDINAL = str(Path(sys.executable).with_name("ordinal"))
LIBFAKETIME = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
FAKETIME_VARIABLES = {
    "LD_PRELOAD": str(LIBFAKETIME),
    "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    # By default, libfaketime ends timed waits at once. Threads then spin for the GIL, and stall the sequencer.
    "FAKETIME_FORCE_MONOTONIC_FIX": "0",
    "NO_FAKE_STAT": "1",
}
"""The environment of a program with a shifted system clock, apart from the shift itself."""
_servers: dict[Path | None, CommandServer] = {}
"""The command server of each checkout that has one."""


def checkout(directory: Path, *changes: tuple[str, str, str]) -> Path:
    """Copy the sources to `directory` and apply (file, old, new) patches. Pass the result as `sources`."""
    for package in PACKAGES:
        # The bytecode stays valid, because the copies keep their times. The pattern is that of a file being written.
        shutil.copytree(ROOT / package, directory / package, ignore=shutil.ignore_patterns("*.pyc.*"))
    for name, old, new in changes:
        file = directory / name
        text = file.read_text()
        assert text.count(old) == 1, f"{name} has {old!r} {text.count(old)} times"
        file.write_text(text.replace(old, new))
    compileall.compile_dir(directory, quiet=1)  # compile once instead of in every process
    return directory


def environment(sources: Path | None) -> dict[str, str]:
    """Return the environment for running the checkout `sources`, or this source tree if it is None."""
    return {**os.environ} if sources is None else os.environ | {"PYTHONPATH": str(sources)}


@contextmanager
def forked_commands(sources: Path | None = None) -> Iterator[None]:
    """Let `ordinal` and venues fork a process that has imported `sources`. Benchmarks measure real starts instead."""
    with closing(CommandServer(environment(sources))) as _servers[sources]:
        yield
    del _servers[sources]


def find_command_server(sources: Path | None) -> CommandServer | None:
    """Return the server that can run a command of `sources` now, if there is one."""
    server = _servers.get(sources)
    return server if server is not None and server.is_usable() else None


def select_venue_program(sources: Path | None = None) -> Sequence[str]:
    """Return the `ordinal` for a venue without a command server. Where commands are forks, so are its processes.

    A link to `sources` may move to another release. Forks would then hide a module that a process imports too late.
    """
    if not _servers or (sources is not None and sources.is_symlink()):
        return (ORDINAL,)
    return sys.executable, "-P", str(Path(__file__).with_name("forked_venue.py"))


def ordinal(
    *arguments: str,
    stdin: str | None = None,
    sources: Path | None = None,
    cwd: Path | None = None,
    timeout_s: float = DEADLINE_S,
    variables: Mapping[str, str] | None = None,
) -> subprocess.CompletedProcess[str]:
    """Run `ordinal` to completion. `variables` are added to its environment."""
    if server := find_command_server(sources):
        return server.run([ORDINAL, *arguments], stdin or "", cwd or Path.cwd(), timeout_s, variables or {})
    return subprocess.run(
        [ORDINAL, *arguments], input=stdin, capture_output=True, text=True, timeout=timeout_s, check=False,
        env={**environment(sources), **(variables or {})}, cwd=cwd,
    )  # fmt: skip


def start_ordinal(
    *arguments: str, sources: Path | None = None, cwd: Path | None = None
) -> Fork | subprocess.Popen[bytes]:
    """Start `ordinal` with the test's own output. The caller must stop it, and wait for it."""
    if server := find_command_server(sources):
        return server.start([ORDINAL, *arguments], cwd or Path.cwd())
    return subprocess.Popen([ORDINAL, *arguments], cwd=cwd, env=environment(sources))


def assert_audit_passes(config: Path, data: Path, hash_seed: str = "random") -> str:
    """Assert that the audit passes, and return its output. `hash_seed` needs the fixture `real_starts`."""
    arguments, seeded = ("audit", str(config), "--data", str(data)), {"PYTHONHASHSEED": hash_seed}
    audit = ordinal(*arguments, timeout_s=10 * DEADLINE_S, variables=seeded)
    assert audit.returncode == 0, audit.stdout + audit.stderr
    return audit.stdout
