"""The demo venue, shared by the tests of a module."""

from collections.abc import Iterator

import pytest

from tests.kit.running_venue import RunningVenue, running_venue


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    """Run the demo venue without its optional sections."""
    with running_venue(tmp_path_factory.mktemp("demo") / "data") as running:
        yield running
