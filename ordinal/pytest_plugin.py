"""The `ordinal_venue` fixture. pytest loads this module in every run, so it imports the venue only when it is used."""

from __future__ import annotations  # `inspect.signature` would fail on a type that only type checkers import

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from ordinal.testing import TemporaryVenue


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker."""
    config.addinivalue_line(
        "markers",
        "ordinal(instruments=, sessions=, book=, rules=, keep_sessions=): configures ordinal_venue",
    )


@pytest.fixture(scope="session")
def ordinal_sandbox(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TemporaryVenue]:
    """Run the sandbox that the tests of one pytest process use in turn. It is not reset."""
    from ordinal.testing import TemporaryVenue

    with TemporaryVenue(directory=tmp_path_factory.mktemp("ordinal")) as venue:
        yield venue


@pytest.fixture
def ordinal_venue(request: pytest.FixtureRequest, ordinal_sandbox: TemporaryVenue) -> Iterator[TemporaryVenue]:
    """Yield an Ordinal venue that has just been reset, with its sessions kept. Then close the test's own clients.

    The `ordinal` marker takes the arguments of its `reset`.
    """
    marker = request.node.get_closest_marker("ordinal")
    arguments, keywords = (marker.args, marker.kwargs) if marker else ((), {})
    ordinal_sandbox.reset(*arguments, **{"keep_sessions": True, **keywords})
    earlier = ordinal_sandbox.list_clients()
    yield ordinal_sandbox
    for client in ordinal_sandbox.list_clients():
        if client not in earlier:  # a bot that is still running must not trade in the next test
            client.close()
