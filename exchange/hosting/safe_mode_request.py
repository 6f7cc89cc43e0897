"""A file in the data directory that makes the venue open in safe mode (docs/venue/safe-mode.md).

On one host, `restore` and `accept-loss` cannot write to the plan log, because no sequencer is running. They leave this
file instead, and the next start writes the safe mode record.

A process that is started without a supervisor may run before that record exists, or may read it late. So the HTTP
servers, the gateways and the payment of results also check for the file. It stays until the operator ends safe mode.
"""

import os
from pathlib import Path

import msgspec

from exchange.runtime.files import sync_directory, write_private_file

_NAME = "safe-mode.json"


class SafeModeRequest(msgspec.Struct, frozen=True):
    """The author and the reason for the safe mode record."""

    who: str
    why: str


def save_request(data_dir: Path, request: SafeModeRequest) -> None:
    """Store a request durably. Raises OSError."""
    write_private_file(data_dir / _NAME, msgspec.json.encode(request).decode())


def has_request(data_dir: Path | str) -> bool:
    """Return whether the request file exists. Never raises.

    The file exists until safe mode ends, even after the plan log has the safe mode record.

    A disk error counts as no request. The monitor must still serve kill switches on a broken disk, and one node's disk
    must not stop a whole cluster.
    """
    return os.path.exists(f"{data_dir}/{_NAME}")


def load_request(data_dir: Path) -> SafeModeRequest | None:
    """Return the stored request, or None if there is none. A damaged file still counts as a request."""
    try:
        return msgspec.json.decode((data_dir / _NAME).read_bytes(), type=SafeModeRequest)
    except FileNotFoundError:
        return None
    except OSError, msgspec.DecodeError:
        return SafeModeRequest("config", f"{_NAME} exists, but cannot be read")


def remove_request(data_dir: Path) -> None:
    """Remove the request durably, so that a crash cannot bring safe mode back. Raises OSError."""
    # Check first, because `sync_directory` fails if the data directory does not exist. In a cluster, the operator's
    # host may have no data directory.
    if has_request(data_dir):
        (data_dir / _NAME).unlink(missing_ok=True)
        sync_directory(data_dir)
