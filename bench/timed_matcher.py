"""Prints the CPU seconds that a matcher needs for recorded input: `python timed_matcher.py FILE`.

It imports nothing from `bench`, so that PYTHONPATH can select the matcher of another commit.
"""

import gc
import sys
import time
from pathlib import Path

import msgpack

from ordinal.exchange.matching.matcher import Matcher


def main(file: Path) -> None:
    """Apply the file's set-up records, then time its other records. Also print the number of their outputs."""
    gc.disable()  # as in a matcher's process
    set_up, timed = msgpack.unpackb(file.read_bytes())
    apply = Matcher("sym-1").apply
    for position, (stream, payload) in enumerate(set_up):
        apply(position, stream, position, position, position, payload)
    outputs, started = 0, time.process_time()
    for position, (stream, payload) in enumerate(timed, len(set_up)):
        outputs += len(apply(position, stream, position, position, position, payload))
    print(time.process_time() - started, outputs)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
