"""An interactive prompt with line editing, history and completion. Reports print above the line being typed."""

from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager

from prompt_toolkit import PromptSession
from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document
from prompt_toolkit.patch_stdout import patch_stdout
from prompt_toolkit.shortcuts import CompleteStyle

from ordinal.fix_tools.terminal_language import list_completions


class _KeywordCompleter(Completer):
    def get_completions(self, document: Document, complete_event: CompleteEvent) -> Iterator[Completion]:
        start = -len(document.get_word_before_cursor(WORD=True))
        return (Completion(keyword, start) for keyword in list_completions(document.text_before_cursor))


class TerminalPrompt:
    """Reads lines from a terminal, displaying `prompt`."""

    def __init__(self, prompt: str) -> None:
        self._session: PromptSession[str] = PromptSession(
            prompt, completer=_KeywordCompleter(), complete_style=CompleteStyle.READLINE_LIKE
        )
        self._lines: deque[str] = deque()

    async def next_line(self) -> str | None:
        """Return the next line, or None on Ctrl-D or Ctrl-C."""
        while not self._lines:
            try:
                typed = await self._session.prompt_async()
            except EOFError, KeyboardInterrupt:
                return None
            self._lines.extend(typed.split("\n"))  # several lines may be pasted at once
        return self._lines.popleft()


@contextmanager
def terminal_prompt(prompt: str) -> Iterator[TerminalPrompt]:
    """Yield a prompt. While it is active, output appears above it."""
    with patch_stdout(raw=True):
        yield TerminalPrompt(prompt)
