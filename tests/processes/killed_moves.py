"""Runs `ordinal move` in a child process, which is killed as soon as it has made a new kind of durable change."""

import multiprocessing
import os
import signal
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from exchange.streams.jetstream import log_transfer
from exchange.streams.local.storage.committer import Committer
from exchange.streams.local.storage.disk import Disk
from ordinal.cli.app import run_command

_CONTEXT = multiprocessing.get_context("forkserver")
_CONTEXT.set_forkserver_preload([__name__, "exchange.copying.cluster_move"])


def _move_until_new_step(arguments: list[str], steps_file: Path) -> None:
    known, counts = steps_file.read_text().splitlines(), Counter[str]()

    def note(change: str) -> None:
        counts[change] += 1
        if (step := f"{change} #{counts[change]}") not in known:
            steps_file.write_text("".join(f"{each}\n" for each in (*known, step)))
            os.kill(os.getpid(), signal.SIGKILL)

    def watch(owner: Any, name: str, describe: Callable[..., str]) -> None:
        original = getattr(owner, name)

        def call(*values: Any) -> Any:
            result = original(*values)
            note(describe(*values))
            return result

        async def call_async(*values: Any) -> Any:
            result = await original(*values)
            note(describe(*values))
            return result

        setattr(owner, name, call if owner in (Disk, Committer) else call_async)

    # The draft of a marker has a random name.
    watch(Disk, "rename", lambda _, __, path: f"write {path.parent / path.name.partition('retiring-')[0]}")
    watch(Disk, "remove", lambda _, path: f"remove {path}")
    watch(Committer, "commit_inline", lambda *_: "commit")
    watch(log_transfer, "configure_log", lambda _, verb, log, config: f"{verb} {log.name} {[*config['metadata']]}")
    watch(log_transfer.LogRestorer, "store", lambda *_: "store")
    os._exit(run_command(arguments))


def kill_at_each_step(arguments: list[str], steps_file: Path) -> Iterator[str]:
    """Repeat a move until it ends by itself. After each kill, yield the change that it made last."""
    steps_file.write_text("")
    while True:
        child = _CONTEXT.Process(target=_move_until_new_step, args=(arguments, steps_file))
        child.start()
        child.join()
        if child.exitcode != -signal.SIGKILL:
            assert child.exitcode == 0
            return
        yield steps_file.read_text().splitlines()[-1]
