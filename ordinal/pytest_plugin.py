"""The `ordinal_venue` fixture. pytest loads this module in every run, so it imports the venue only when it is used."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from ordinal.testing import TemporaryVenue


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker."""
    config.addinivalue_line("markers", "ordinal(instruments=, sessions=, book=): configures the ordinal_venue fixture")


@pytest.fixture
def ordinal_venue(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator["TemporaryVenue"]:
    """Run an Ordinal venue with a preset book for one test. The `ordinal` marker takes TemporaryVenue's arguments."""
    from ordinal.testing import TemporaryVenue

    marker = request.node.get_closest_marker("ordinal")
    arguments, keywords = (marker.args, marker.kwargs) if marker else ((), {})
    with TemporaryVenue(*arguments, **{"directory": tmp_path_factory.mktemp("ordinal"), **keywords}) as venue:
        yield venue
