"""Unix sockets at paths of any length.

A socket address holds 107 bytes on Linux and 103 on macOS (unix(7)). A longer path is addressed through an alias of its
directory, so the socket file keeps its place and its permissions.
"""

import asyncio
import os
import weakref
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from ordinal.exchange.operating_system import alias_directory

_MAX_ADDRESS_BYTES = 103


@contextmanager
def unix_address(path: Path | str) -> Iterator[str]:
    """Yield an address for the socket at `path`, valid inside the block. May raise OSError for a missing directory."""
    if len(os.fsencode(path)) <= _MAX_ADDRESS_BYTES:
        yield str(path)
        return
    with alias_directory(Path(path).parent) as directory:
        yield f"{directory}/{Path(path).name}"


async def listen_unix(protocol_factory: Callable[[], asyncio.Protocol], path: Path) -> asyncio.Server:
    """Listen at `path` with mode 0600, replacing any socket file left by an earlier process."""
    path.unlink(missing_ok=True)
    with ExitStack() as stack:
        address = stack.enter_context(unix_address(path))
        server = await asyncio.get_running_loop().create_unix_server(protocol_factory, address)
        # Since Python 3.13 a closing server unlinks its address, which must therefore stay valid.
        weakref.finalize(server, stack.pop_all().close)
    path.chmod(0o600)
    return server
