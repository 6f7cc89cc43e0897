"""`ordinal client-wheel`."""

from pathlib import Path
from typing import Annotated

import typer

from exchange.runtime.reasons import system_reason_of
from ordinal.errors import UsageError


def client_wheel(
    directory: Annotated[Path, typer.Argument(metavar="DIR", help="Created if it does not exist.")] = Path(),
) -> None:
    """Write the wheel of the Python client and the pytest fixture, and print its path.

    Install it in your project's own environment. A venue of this release serves the same file.

    Example: ordinal client-wheel dist
    """
    from ordinal.web.client_wheel import build_wheel  # it loads aiohttp, which would slow every command

    wheel = build_wheel()
    path = directory.absolute() / wheel.name
    try:
        directory.mkdir(parents=True, exist_ok=True)
        path.write_bytes(wheel.content)
    except OSError as error:
        raise UsageError(f"{directory}: {system_reason_of(error).lower()}; allowed: a writable directory") from error
    print(path)
