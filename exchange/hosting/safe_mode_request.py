"""A file in the data directory that makes the venue open in safe mode (docs/venue/safe-mode.md).

On one host, `restore` and `accept-loss` cannot write to the plan log, because no sequencer runs. They leave this file,
and the next start records it. A process that no supervisor has held back may run before that, or read the record late.
So the HTTP servers, the gateways and the payment of results treat the file like the record, and it stays until safe
mode is left.
"""

import os
from pathlib import Path

import msgspec

from exchange.runtime.files import sync_directory, write_private_file

_NAME = "safe-mode.json"


class SafeModeRequest(msgspec.Struct, frozen=True):
    """The author and the reason to record."""

    who: str
    why: str


def save_request(data_dir: Path, request: SafeModeRequest) -> None:
    """Store a request durably. Raises OSError."""
    write_private_file(data_dir / _NAME, msgspec.json.encode(request).decode())


def has_request(data_dir: Path | str) -> bool:
    """Return whether there is a request, recorded or not. Never raises.

    A broken disk is no request: the monitor must go on serving kill switches, and one node must not stop a cluster.
    """
    return os.path.exists(f"{data_dir}/{_NAME}")  # noqa: PTH110 - Path.exists raises for a broken disk, and is slow


def load_request(data_dir: Path) -> SafeModeRequest | None:
    """Return the stored request, if there is one. A damaged file counts too."""
    try:
        return msgspec.json.decode((data_dir / _NAME).read_bytes(), type=SafeModeRequest)
    except FileNotFoundError:
        return None
    except (OSError, msgspec.DecodeError):
        return SafeModeRequest("config", f"{_NAME} exists, but cannot be read")


def remove_request(data_dir: Path) -> None:
    """Remove the request durably, so that a crash cannot bring safe mode back. Raises OSError."""
    if has_request(data_dir):  # a cluster has none, and its operator need not have a data directory
        (data_dir / _NAME).unlink(missing_ok=True)
        sync_directory(data_dir)
