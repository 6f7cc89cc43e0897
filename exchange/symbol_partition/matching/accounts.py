"""Which accounts a participant's orders may name."""


class Accounts:
    """Accounts by reference data. A participant may name its own, and any that is nobody's while it has none."""

    __slots__ = ("_listed", "owners")

    def __init__(self) -> None:
        self.owners: dict[str, str] = {}
        """Account to participant, in creation order. While it is empty everything is allowed."""
        self._listed: dict[str, None] = {}

    def add(self, account: str, participant: str) -> None:
        """What exists is not added again."""
        if self.owners.setdefault(account, participant) == participant:
            self._listed[participant] = None

    def allow(self, participant: str, account: str | None) -> bool:
        """Whether an order of the participant may name the account; None: it names none."""
        if account is None:
            return True
        owner = self.owners.get(account)
        return participant not in self._listed if owner is None else owner == participant
