"""The line one types at a terminal: edited, remembered, and kept whole while reports are printed above it."""

from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager

from prompt_toolkit import PromptSession
from prompt_toolkit.patch_stdout import patch_stdout


class TerminalPrompt:
    """Reads the lines of a terminal behind `prompt`."""

    def __init__(self, prompt: str) -> None:
        self._session: PromptSession[str] = PromptSession(prompt)
        self._lines: deque[str] = deque()

    async def next_line(self) -> str | None:
        """The next line; None at Ctrl-D and Ctrl-C."""
        while not self._lines:
            try:
                typed = await self._session.prompt_async()
            except (EOFError, KeyboardInterrupt):
                return None
            self._lines.extend(typed.split("\n"))  # several lines may be pasted at once
        return self._lines.popleft()


@contextmanager
def terminal_prompt(prompt: str) -> Iterator[TerminalPrompt]:
    """A prompt; what is printed meanwhile appears above it."""
    with patch_stdout(raw=True):
        yield TerminalPrompt(prompt)
