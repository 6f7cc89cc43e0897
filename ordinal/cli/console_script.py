"""The console script: `ordinal`."""

import gc
import os
import sys

from ordinal.core_check import explain_hidden_core
from ordinal.errors import UsageError


def main() -> None:
    """Run the command line.

    Garbage collection is disabled during imports, where it would free nothing and take a quarter of the time.
    """
    _reopen_standard_streams()
    _pass_on_isolation()
    _refuse_hidden_core()
    gc.disable()
    from exchange.runtime.operating_system import raise_descriptor_limit
    from exchange.telemetry.log import set_up_logging

    raise_descriptor_limit()
    set_up_logging("ordinal", "critical")  # by default, the log would be mixed into a command's output
    if sys.argv[1:2] == ["run"]:
        from ordinal.cli.venue_command import run_command
    elif sys.argv[1:2] == ["sandbox"]:
        from ordinal.cli.sandbox_commands import run_command
    elif sys.argv[1:2] == ["health"]:
        from ordinal.cli.health_command import run_command
    elif sys.argv[1:2] == ["audit"]:
        from ordinal.cli.audit_command import run_command
    else:
        from ordinal.cli.app import run_command

    gc.freeze()
    gc.enable()
    sys.exit(run_command(sys.argv[1:]))


def _pass_on_isolation() -> None:
    """If this interpreter ignores Python's environment variables, as pipx makes it, keep them from the children too."""
    if sys.flags.ignore_environment:
        for name in [name for name in os.environ if name.startswith("PYTHON")]:
            del os.environ[name]


def _refuse_hidden_core() -> None:
    """Exit if the user's own module would be imported as a part of Ordinal. The child processes would import it too."""
    if problem := explain_hidden_core():
        print(f"ordinal: {problem}", file=sys.stderr)
        sys.exit(UsageError.exit_code)


def _reopen_standard_streams() -> None:
    """Reopen closed standard streams on /dev/null, so that no socket gets descriptor 0, 1 or 2."""
    for descriptor, (name, mode) in enumerate((("stdin", "r"), ("stdout", "w"), ("stderr", "w"))):
        if getattr(sys, name) is None:
            os.open(os.devnull, os.O_RDWR)  # returns the lowest free descriptor, which is this one
            setattr(sys, name, open(descriptor, mode))  # noqa: PTH123, SIM115 - it stays open


if __name__ == "__main__":
    main()
