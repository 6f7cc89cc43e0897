"""Collects the errors of a config, to report them together."""

from collections.abc import Iterable
from pathlib import Path

from exchange.records.tables import Problem
from ordinal.errors import ConfigError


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
