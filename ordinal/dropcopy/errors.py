"""Failures that the command line reports without a traceback."""


class IngestionError(Exception):
    """The requested action could not be completed. The message includes the remedy.

    If the problem concerns a config key, pass it as `key`. The message then begins with it.
    """

    def __init__(self, problem: str, key: str = "") -> None:
        super().__init__(f"{key}: {problem}" if key else problem)
        self.problem = problem


class InvalidInputError(IngestionError):
    """A config, an argument or an input file is invalid, or an optional package is missing."""


class DatabaseUnavailableError(IngestionError):
    """The database cannot be reached or written. An interrupted commit may or may not have taken effect."""


class RoleLockError(IngestionError):
    """Another process holds the lock of a role."""


def reason_of(error: BaseException) -> str:
    """Return the first line of an exception's message, or its type if there is none."""
    return str(error).strip().partition("\n")[0] or type(error).__name__
