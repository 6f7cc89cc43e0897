"""The page that a firm's developer reads is the table of messages."""

from pathlib import Path

from operations.fix_tools.messages_page import messages_page


def test_the_page_of_messages_is_made_of_the_table() -> None:
    page = Path(__file__).parents[3] / "docs" / "reference" / "messages.md"
    assert page.read_text() == messages_page(), (
        "python -m operations.fix_tools.messages_page > docs/reference/messages.md"
    )
