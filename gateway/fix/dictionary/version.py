"""The versions of FIX that a session may speak; the BeginString(8) of its Logon says which."""

from enum import StrEnum
from typing import Final


class Version(StrEnum):
    """A version by the name that the config and the command line have for it."""

    FIX_4_2 = "FIX.4.2"
    FIX_4_4 = "FIX.4.4"
    FIX_5_0_SP2 = "FIX.5.0SP2"
    """Its session protocol is FIXT.1.1, by whose name its messages begin."""

    @property
    def begin_string(self) -> str:
        """BeginString(8) of every message."""
        return "FIXT.1.1" if self is Version.FIX_5_0_SP2 else self.value


BY_BEGIN_STRING: Final = {version.begin_string: version for version in Version}
