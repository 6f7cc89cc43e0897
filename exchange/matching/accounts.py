"""Account permissions for order entry."""


class Accounts:
    """The registered accounts. A participant may use its own or, if it has none, any unregistered account."""

    __slots__ = ("_participants_with_accounts", "owners")

    def __init__(self) -> None:
        self.owners: dict[str, str] = {}
        """Maps account to participant, in creation order. If it is empty, every account is allowed."""
        self._participants_with_accounts: dict[str, None] = {}

    def add(self, account: str, participant: str) -> None:
        """Register an account. An existing account keeps its owner."""
        if self.owners.setdefault(account, participant) == participant:
            self._participants_with_accounts[participant] = None

    def allows(self, participant: str, account: str) -> bool:
        """Return whether the participant may use the account."""
        owner = self.owners.get(account)
        return participant not in self._participants_with_accounts if owner is None else owner == participant
