"""How a command ends when it does not end well: one class per exit code, each carrying the lines the user reads."""

from collections.abc import Iterable
from pathlib import Path

from exchange.telemetry.reasons import system_reason_of


class CommandError(Exception):
    """A command that ends with `exit_code` after printing `lines` to stderr."""

    exit_code = 1

    def __init__(self, lines: str | Iterable[str]) -> None:
        self.lines = (lines,) if isinstance(lines, str) else tuple(lines)
        super().__init__("\n".join(self.lines))


class CheckFailedError(CommandError):
    """What was checked is not so, or what was asked for could not be done."""

    exit_code = 1


class NotProvedError(CommandError):
    """Nothing was found wrong, and not all could be checked: `lines` say what, and what it takes."""

    exit_code = 4


class UsageError(CommandError):
    """The command line or the config asks for something that is not allowed."""

    exit_code = 2


class ConfigError(UsageError):
    """A config that no venue can be run from. One line per fault, each with file, key and what is allowed."""


class UnreachableError(CommandError):
    """The venue did not answer."""

    exit_code = 3


def not_connected(host: str, port: int, error: OSError) -> UnreachableError:
    """Why there is no connection. A port that speaks plain TCP ends a TLS handshake without a reason."""
    reason = system_reason_of(error)
    if isinstance(error, ConnectionResetError):
        reason = "closed during the TLS handshake, as by a venue whose config has no [tls] table"
    return UnreachableError(f"{host}:{port}: {reason}")


class ConfigFaults:
    """Collects one line per fault of a file, or of a command, so that an operator mends it in one go."""

    def __init__(self, file: Path | str) -> None:
        self.file = file
        self.lines: list[str] = []

    def add(self, key: str, what: str) -> None:
        """A fault at `key`; `what` says what is wrong and what is allowed."""
        self.lines.append(f"{self.file}: {key}: {what}")

    def raise_if_any(self) -> None:
        """ConfigError with every line, when there is one."""
        if self.lines:
            raise ConfigError(self.lines)
