"""Reports a process's memory on SIGUSR1. Tests install this file in a venue's processes as `sitecustomize`."""

import gc
import json
import os
import signal
from collections import Counter
from pathlib import Path


def count_objects() -> int:
    """Count live objects, except integers: the sequencer's bounded caches of positions take minutes to fill."""
    gc.unfreeze()
    gc.collect()
    unvisited, seen = gc.get_objects(), set()
    while unvisited:
        found = unvisited.pop()
        if type(found) is not int and id(found) not in seen:
            seen.add(id(found))
            unvisited += gc.get_referents(found)
    return len(seen)


def report(*_: object) -> None:
    """Write `<pid>.json` beside this file. Reference cycles count as leaked only where the collector is disabled."""
    gc.set_debug(0 if gc.isenabled() else gc.DEBUG_SAVEALL)
    gc.collect()
    leaked = Counter(type(found).__name__ for found in gc.garbage)
    gc.set_debug(0)
    usage = {
        "leaked": leaked,
        "objects": count_objects(),
        "descriptors": len(list(Path("/proc/self/fd").iterdir())),
    }
    partial = Path(__file__).with_name(f"{os.getpid()}.partial")
    partial.write_text(json.dumps(usage))
    partial.rename(partial.with_suffix(".json"))


signal.signal(signal.SIGUSR1, report)
