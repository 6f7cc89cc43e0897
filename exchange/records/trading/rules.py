"""The rules that a partition's decoders follow (decision 157).

A release that corrects a rule must still reproduce the output of older logs. Its decoders therefore keep the old rule
until they read a LimitSet named `rules`, which the venue publishes once every process can read what the new rules
write. A log without that record follows the rules of release 1.0.
"""

from enum import IntEnum

RULES = "rules"
"""The name of the LimitSet that selects the rules."""


class Rules(IntEnum):
    """The values of that LimitSet. Each includes the changes of the earlier ones."""

    RELEASE_1_0 = 1
    RELEASE_1_1 = 2

    @property
    def release(self) -> str:
        """The release that introduced these rules, such as `1.1`."""
        return self.name.removeprefix("RELEASE_").replace("_", ".")


LATEST_RULES = max(Rules)

NEEDS_RELEASE_1_1 = "needs the rules of release 1.1; complete the upgrade first (`ordinal status` lists the steps)"
"""The error for an input that the earlier rules cannot read. It follows the name of the field or the command."""
