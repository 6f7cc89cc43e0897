"""The search and paging parameters of the routes that list instruments, members and sessions."""

from collections.abc import Callable, Iterable
from typing import Annotated

from msgspec import Meta

from ordinal.api.schemas import Request

SearchText = Annotated[str, Meta(max_length=128, description="Part of a name, in upper or lower case.")]


class Search(Request, frozen=True, kw_only=True):
    """Selects a page of a list. By default it selects the whole list."""

    search: SearchText = ""
    offset: Annotated[int, Meta(ge=0, le=10**9, description="The number of matches to skip.")] = 0
    limit: Annotated[int, Meta(ge=1, le=10**9, description="The largest number of items.")] = 10**9

    def select[Item](self, items: Iterable[Item], names: Callable[[Item], tuple[str, ...]]) -> tuple[list[Item], int]:
        """Return the requested page of the matching items, and the number of all matches.

        `names` returns the texts of an item that are searched. If the first of them equals `search`, the item comes
        first.
        """
        if wanted := self.search.casefold():
            matches = [item for item in items if wanted in "\n".join(names(item)).casefold()]
            matches.sort(key=lambda item: names(item)[0] != self.search)
        else:
            matches = list(items)
        return matches[self.offset : self.offset + self.limit], len(matches)
