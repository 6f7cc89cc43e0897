"""Makes the tests, and the programs that they start, independent of the settings of the user's shell.

A test of how the product treats such a setting sets it itself. `make test-newest` shows whether a setting is missing
here.
"""

import os
from pathlib import Path

from exchange.runtime.operating_system import raise_descriptor_limit
from tests.kit.program import ORDINAL

_TERMINAL_VARIABLES = {
    "COLORTERM",
    "COLUMNS",
    "FORCE_COLOR",
    "GITHUB_ACTIONS",
    "LINES",
    "NO_COLOR",
    "PY_COLORS",
    "TERMINAL_WIDTH",
    "TTY_COMPATIBLE",
    "TTY_INTERACTIVE",
}
"""With these, rich and typer colour or wrap the output that the tests compare."""


def isolate_environment() -> None:
    """Set this process's variables and limits. Call it before typer is imported, which reads some only then."""
    raise_descriptor_limit()  # as the program does; macOS allows only 256
    for name in list(os.environ):
        # A variable such as ORDINAL_CONFIG would direct a test's command at the user's own venue.
        if name in _TERMINAL_VARIABLES or (name.startswith("ORDINAL_") and name != "ORDINAL_PORTABLE"):
            del os.environ[name]
    os.environ.pop("SUDO_USER", None)  # it would be part of the author of each command
    os.environ["TERM"] = "xterm"
    # As in an activated venv. Otherwise, the commands that errors recommend would begin with the program's path.
    os.environ["PATH"] += f"{os.pathsep}{Path(ORDINAL).parent}"
    # The proxy itself stays, because some long tests install packages.
    exceptions = os.environ.get("no_proxy") or os.environ.get("NO_PROXY")
    if exceptions != "*":
        os.environ["no_proxy"] = ",".join(filter(None, (exceptions, "localhost,127.0.0.1,::1")))
