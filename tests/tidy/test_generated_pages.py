"""The generated pages match their sources."""

from collections.abc import Callable

import pytest

from docs.generators.cli_page import cli_page
from docs.generators.decisions_page import decisions_page
from docs.generators.messages_page import messages_page
from docs.generators.records_page import records_page
from tests.tidy.sources import ROOT

PAGES = {
    "reference/cli.md": cli_page,
    "reference/messages.md": messages_page,
    "reference/records.md": records_page,
    "decisions/README.md": decisions_page,
}


@pytest.mark.parametrize(("page", "generate"), PAGES.items(), ids=list(PAGES))
def test_a_generated_page_is_up_to_date(page: str, generate: Callable[[], str]) -> None:
    assert (ROOT / "docs" / page).read_text() == generate(), "run: make docs"
