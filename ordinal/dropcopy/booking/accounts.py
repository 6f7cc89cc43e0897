"""Gives each account of the books to one member, so that the members of one drop copy are never netted.

Account(1) is a member's own label, which another member may use too. The first member to use a label keeps it, and the
others get their name in front of it. Qualifying every label instead would rename accounts whenever a scope grows.
"""

from collections.abc import Iterable
from functools import cached_property

from sqlalchemy import Connection, select

from ordinal.dropcopy.database.bulk import insert_rows, is_among
from ordinal.dropcopy.database.members import read_members
from ordinal.dropcopy.database.schema import member_accounts


class Accounts:
    """The accounts that one transaction reads and adds."""

    def __init__(self, connection: Connection, default_account: str) -> None:
        self._connection, self._default = connection, default_account
        self._owners: dict[str, str | None] = {}
        self._added: list[tuple[str, str]] = []
        self._reporting: set[str] = set()

    def load(self, labels: Iterable[tuple[str, str]]) -> None:
        """Prepare `find` for some pairs of a member and a label, in one query."""
        names = set()
        for member, label in set(labels):
            self._reporting.add(member)
            names |= {label, f"{member}/{label}"} if label else {self._default, member}
        self._load(names)

    def find(self, member: str, label: str) -> str:
        """Return the account for a member's label, which may be empty. The member's own account stays as it is."""
        if self._owners.get(label) == member:
            return label
        account = label or self._choose_default(member)
        while (owner := self.find_owner(account)) not in (None, member):
            account = f"{member}/{account}"
        if owner is None:
            self._owners[account] = member
            self._added.append((account, member))
        return account

    @property
    def has_several_members(self) -> bool:
        """Whether a label alone does not show whose account is meant."""
        return len(self._members) > 1

    def flush(self) -> None:
        """Write the new accounts."""
        insert_rows(self._connection, member_accounts, self._added)

    @cached_property
    def _members(self) -> set[str]:
        return self._reporting | read_members(self._connection)

    def _choose_default(self, member: str) -> str:
        owner = self.find_owner(self._default)
        return self._default if owner == member or (owner is None and not self.has_several_members) else member

    def find_owner(self, account: str) -> str | None:
        """Return the member that owns an account, if it is known."""
        if account not in self._owners:
            self._load({account})
        return self._owners[account]

    def _load(self, names: set[str]) -> None:
        if names := names.difference(self._owners):
            query = select(member_accounts).where(is_among(self._connection, member_accounts.c.account, names))
            self._owners |= dict.fromkeys(names) | {row.account: row.member for row in self._connection.execute(query)}
