"""Who has created and changed each token, according to the plan log. Sans-I/O."""

from dataclasses import dataclass
from typing import NamedTuple

from exchange.records.authors import Author, Origin
from exchange.records.trading.reference_data import JoiningOpened, RefdataRecord, TokenRevoked, TokenSet
from exchange.runtime.times import LogTimeNs


@dataclass(slots=True)
class Edit:
    """One creation or change of a token: its author, and the position of its plan's commit in the plan log."""

    who: str
    position: int
    time: LogTimeNs | None = None
    """The sequencing time of the commit, or None until it has been looked up. The payloads contain no time."""


@dataclass(slots=True)
class TokenHistory:
    """The creation of a token's secret, and the latest change of the token's settings since."""

    token_hash: str
    creation: Edit
    change: Edit | None = None


class _Grant(NamedTuple):
    """The fact that one token has created or changed another. Both are identified by hash, as names can be reused."""

    author_hash: str
    token_hash: str


class TokenAuthors:
    """Tracks the authors of tokens. `valid` has the history of each token that is not revoked, by name."""

    def __init__(self) -> None:
        self.valid: dict[str, TokenHistory] = {}
        self._hashes: dict[str, list[str]] = {}
        """Every hash that a name has had, oldest first."""
        self._grants: list[_Grant] = []
        """All grants, in the order of the log."""
        self._joining_opener: str | None = None
        """The hash of the token that opened joining last. It counts as the author of the tokens of those who join."""

    def apply(self, record: RefdataRecord, position: int) -> None:
        """Take the next committed record."""
        if isinstance(record, TokenSet):
            self._set(record, Edit(record.who, position))
        elif isinstance(record, TokenRevoked):
            self.valid.pop(record.name, None)
        elif isinstance(record, JoiningOpened):
            self._joining_opener = self._find_hash(record.who)

    def list_undated(self) -> list[Edit]:
        """Return the edits of the valid tokens that have no time yet."""
        edits = (edit for history in self.valid.values() for edit in (history.creation, history.change))
        return [edit for edit in edits if edit is not None and edit.time is None]

    def list_descendants(self, name: str) -> list[str]:
        """Return the valid tokens that a token has created or changed, directly or through any chain of others."""
        reached = self._trace(name)
        return [other for other, history in self.valid.items() if history.token_hash in reached and other != name]

    def list_revoked_descendants(self, name: str) -> list[str]:
        """Return the descendants of a token that have since been revoked or replaced. What they did still stands."""
        revoked = self._trace(name) - {history.token_hash for history in self.valid.values()}
        return [other for other, hashes in self._hashes.items() if not revoked.isdisjoint(hashes) and other != name]

    def _trace(self, name: str) -> set[str]:
        """Return the hashes of a token and of its descendants.

        Earlier tokens with the same name count too. A thief could otherwise hide the descendants by replacing the
        stolen token.
        """
        reached = set(self._hashes.get(name, ()))
        for grant in self._grants:
            if grant.author_hash in reached:
                reached.add(grant.token_hash)
        return reached

    def _set(self, record: TokenSet, edit: Edit) -> None:
        if (author_hash := self._find_hash(record.who)) is not None:
            self._grants.append(_Grant(author_hash, record.token_hash))
        name = record.token.name
        if name in self.valid and self.valid[name].token_hash == record.token_hash:
            self.valid[name].change = edit
        else:
            self.valid[name] = TokenHistory(record.token_hash, edit)
            self._hashes.setdefault(name, []).append(record.token_hash)

    def _find_hash(self, who: str) -> str | None:
        """Return the hash of the token that is behind an author, if any."""
        author = Author.decode(who)
        if author.origin is Origin.JOINING:
            return self._joining_opener
        if author.origin is Origin.TOKEN and author.name in self._hashes:
            return self._hashes[author.name][-1]
        return None
