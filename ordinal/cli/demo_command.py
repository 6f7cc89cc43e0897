"""`ordinal demo`: runs the demo venue in the working directory, from the files that are installed with the package."""

import shlex
from pathlib import Path
from typing import Annotated

import typer

from ordinal.cli.init_command import create_files
from ordinal.cli.parameters import Data, Host, PlainTcp, PortBase
from ordinal.cli.venue_command import run
from ordinal.config.loader import load_venue
from ordinal.config.location import CONFIG_VARIABLE, DEFAULT_CONFIG
from ordinal.errors import UsageError

_INSTALLED = Path(__file__).parents[1] / "demo"
_PATTERNS = ("*.toml", "functions/*")
_VENUE_NAME = "demo"


def demo(
    data: Data = None,
    port_base: PortBase = None,
    host: Host = None,
    plain_tcp: PlainTcp = False,
    no_bots: Annotated[bool, typer.Option("--no-bots", help="Leave the order books empty.")] = False,
) -> None:
    """Run the demo venue in this directory, with its trading bots, until Ctrl-C.

    The first run writes venue.toml and the demo's other files here, and overwrites nothing. The data goes to
    data/venue, and a later run continues from it. Every password and token is `demo`.

    Example: ordinal demo --port-base 9100
    """
    if not DEFAULT_CONFIG.exists():
        _write_files()
    elif (name := load_venue(DEFAULT_CONFIG).name) != _VENUE_NAME:
        remedy = "run ordinal demo in an empty directory"
        raise UsageError(f'{DEFAULT_CONFIG}: is the venue "{name}", not the demo; {remedy}')
    path = shlex.quote(str(DEFAULT_CONFIG.resolve()))
    print(f"For other commands: export {CONFIG_VARIABLE}={path}", flush=True)
    run(DEFAULT_CONFIG, data, port_base, host, plain_tcp, bots=not no_bots)


def _write_files() -> None:
    """Copy the demo's files to the working directory. Raise UsageError if one exists or cannot be written."""
    sources = sorted(path for pattern in _PATTERNS for path in _INSTALLED.glob(pattern))
    files = {source.relative_to(_INSTALLED): (source.read_text(), 0o600) for source in sources}
    create_files(Path(), files)
    print(f"wrote {', '.join(map(str, files))}")
