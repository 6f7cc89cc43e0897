"""Keeps `make test` short: only a test that is marked `long` or `soak` may start a server process.

A server costs seconds of CPU time, which is as much as a hundred tests in memory. The only exception are the README's
paths, which `tests/tutorials/test_readme.py` follows in a terminal.
"""

_short_test: str | None = None


def note_test(name: str, is_short: bool) -> None:
    """Note which test is about to run. Outside pytest, as in a benchmark, any server may start."""
    global _short_test  # noqa: PLW0603 - a process runs one test at a time
    _short_test = name if is_short else None


def check_server_allowed(server: str) -> None:
    """Fail the running test if it belongs to `make test`."""
    assert _short_test is None, f"{_short_test} starts {server}; mark it with pytest.mark.long"
