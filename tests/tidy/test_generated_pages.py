"""The message reference page matches the message table."""

from pathlib import Path

from docs.generators.messages_page import messages_page


def test_messages_page_is_up_to_date() -> None:
    page = Path(__file__).parents[2] / "docs" / "reference" / "messages.md"
    assert page.read_text() == messages_page(), "python -m docs.generators.messages_page > docs/reference/messages.md"
