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
    RELEASE_1_2 = 3
    """docs/reference/formats.md lists what decoders do differently, and the settings that release 1.1 cannot read."""
    RELEASE_1_3 = 4
    """Checkpoints have a format that release 1.2 cannot read. Matchers look up ClOrdIDs, and forget old ones."""
    RELEASE_1_4 = 5
    """Matchers apply three limits on orders differently, as docs/reference/formats.md lists."""
    RELEASE_1_5 = 6
    """A refused replace restricts its order, and the price band measures from the reference price in every phase."""
    RELEASE_2_0 = 7
    """Any replace that is rejected for the market's state restricts its order, and the price band is published."""

    @property
    def release(self) -> str:
        """The release that introduced these rules, such as `1.1`."""
        return self.name.removeprefix("RELEASE_").replace("_", ".")

    @property
    def requirement(self) -> str:
        """The error for an input that earlier rules cannot read. It follows the name of the field or the command."""
        steps = "`ordinal status` lists the steps"
        return f"needs the rules of release {self.release}; complete the upgrade first ({steps})"


LATEST_RULES = max(Rules)
