"""Command failures: one exception class per exit code, each carrying the lines to print.

The pytest fixture raises them too, so this module is in the client's wheel, and imports nothing from the core.
"""

from collections.abc import Iterable


class CommandError(Exception):
    """Makes a command print `lines` to stderr and exit with `exit_code`."""

    exit_code = 1

    def __init__(self, lines: str | Iterable[str]) -> None:
        self.lines = (lines,) if isinstance(lines, str) else tuple(lines)
        super().__init__("\n".join(self.lines))


class CheckFailedError(CommandError):
    """A check failed, or the requested action could not be completed."""

    exit_code = 1


class RejectedError(CheckFailedError):
    """The venue has recorded a command and rejected it."""


class NotProvedError(CommandError):
    """No error was found, but the check is incomplete. `lines` list the unchecked parts and how to check them."""

    exit_code = 4


class UsageError(CommandError):
    """The command line or the config is invalid."""

    exit_code = 2


class UnknownNameError(UsageError):
    """The venue does not have the entity that a command names."""


class ConfigError(UsageError):
    """The config is invalid. There is one line per problem, with the file, the key and the allowed values."""


class PortsInUseError(ConfigError):
    """A server cannot have its ports. `free_base` is a port base with which it can, if one is known."""

    def __init__(self, lines: str | Iterable[str], free_base: int | None) -> None:
        super().__init__(lines)
        self.free_base = free_base


class UnreachableError(CommandError):
    """The venue did not respond."""

    exit_code = 3
