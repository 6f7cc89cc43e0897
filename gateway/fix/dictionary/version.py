"""The supported FIX versions. The BeginString(8) of the Logon selects one."""

from enum import StrEnum
from typing import Final


class Version(StrEnum):
    """A FIX version. The value is its name in the config and on the command line."""

    FIX_4_2 = "FIX.4.2"
    FIX_4_4 = "FIX.4.4"
    FIX_5_0_SP2 = "FIX.5.0SP2"
    """Uses the FIXT.1.1 session protocol and BeginString."""

    @property
    def begin_string(self) -> str:
        """BeginString(8) of every message."""
        return "FIXT.1.1" if self is Version.FIX_5_0_SP2 else self.value


BY_BEGIN_STRING: Final = {version.begin_string: version for version in Version}
