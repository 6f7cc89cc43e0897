"""The FIX sessions that a symbol partition's `refdata` stream defines."""

from ordinal.exchange.records.trading.reference_data import (
    RefdataRecord,
    SessionAdded,
    SessionConfigured,
    SessionDisabled,
    SessionEnabled,
    SessionRemoved,
)


class SessionDirectory:
    """The current state of the sessions that have one partition as their home."""

    def __init__(self) -> None:
        self.definitions: dict[str, SessionAdded | SessionConfigured] = {}
        """By name, the record that defines each session that has not been removed."""
        self.disabled: set[str] = set()
        self.removed_from_config: set[str] = set()
        """Configured sessions that were removed. A gateway that started earlier may still have them in its config."""

    def apply(self, record: RefdataRecord | None) -> str | None:
        """Apply a record and return the name of its session. Return None for a record of any other kind."""
        match record:
            case SessionAdded():
                self.definitions.setdefault(record.session, record)
            case SessionConfigured():
                self.definitions[record.session] = record
                self.removed_from_config.discard(record.session)
            case SessionRemoved():
                if isinstance(self.definitions.pop(record.session, None), SessionConfigured):
                    self.removed_from_config.add(record.session)
                self.disabled.discard(record.session)
            case SessionDisabled():
                self.disabled.add(record.session)
            case SessionEnabled():
                self.disabled.discard(record.session)
            case _:
                return None
        return record.session
