"""Command failures: one exception class per exit code, each carrying the lines to print."""

from collections.abc import Iterable
from pathlib import Path

from exchange.records.tables import Problem
from exchange.runtime.reasons import system_reason_of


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


def connection_error(host: str, port: int, error: OSError) -> UnreachableError:
    """Build the error for a failed connection. A plain TCP port resets a TLS handshake without giving a reason."""
    reason = system_reason_of(error)
    if isinstance(error, ConnectionResetError):
        reason = "connection closed during the TLS handshake; check that the venue's config has a [tls] table"
    return UnreachableError(f"{host}:{port}: {reason}")


class ConfigErrors:
    """Collects the validation errors of a file or command, so that the operator can fix them all at once."""

    def __init__(self, file: Path | str) -> None:
        self.file = file
        self.lines: list[str] = []

    def add(self, key: str, message: str) -> None:
        """Record an error at `key`. `message` states the problem and the allowed values."""
        self.lines.append(f"{self.file}: {key}: {message}")

    def extend(self, problems: Iterable[Problem]) -> None:
        """Record an error for each problem."""
        for problem in problems:
            self.add(problem.key, problem.message)

    def raise_if_any(self) -> None:
        """Raise ConfigError with all recorded errors, if there are any."""
        if self.lines:
            raise ConfigError(self.lines)
