"""The console script: `ordinal`."""

import gc
import os
import sys


def main() -> None:
    """Run the command that was typed.

    Nothing of what it loads is ever garbage. A collector that looks for some all the same takes a quarter of the time.
    """
    _open_what_is_closed()
    gc.disable()
    from operations.cli.app import run_command

    gc.freeze()
    gc.enable()
    sys.exit(run_command(sys.argv[1:]))


def _open_what_is_closed() -> None:
    """Whoever calls may have closed any of the three: a socket that got its number would be taken for it."""
    for descriptor, (name, mode) in enumerate((("stdin", "r"), ("stdout", "w"), ("stderr", "w"))):
        if getattr(sys, name) is None:
            os.open(os.devnull, os.O_RDWR)  # gets the lowest number that is free, which is this one
            setattr(sys, name, open(descriptor, mode))  # noqa: PTH123, SIM115 - it stays open
