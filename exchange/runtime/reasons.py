"""Formats exceptions for logs, status documents and error messages, and tells which errors are temporary."""

import errno
import socket
from pathlib import Path
from traceback import walk_tb

_TEMPORARY_ERRORS = (errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.ENFILE, errno.EMFILE, errno.ENOMEM, errno.ENOBUFS)


def is_temporary(error: OSError) -> bool:
    """Return whether an error is caused by the host's current state, such as a full disk, so that a retry may work."""
    return error.errno in _TEMPORARY_ERRORS or _is_missing_address(error)


def suggest_listen_remedy(error: OSError) -> str:
    """Return the remedy for a temporary error in listening on an address."""
    if _is_missing_address(error):
        return "start again once this host has that address, or correct it"
    return "start again once this host has the resources"


def _is_missing_address(error: OSError) -> bool:
    return isinstance(error, socket.gaierror) or error.errno == errno.EADDRNOTAVAIL


def reason_of(error: BaseException) -> str:
    """Return the exception's message, or its type name if the message is empty."""
    return str(error) or type(error).__name__


def system_reason_of(error: OSError) -> str:
    """Return the operating system's message without errno or path, falling back to `reason_of`."""
    return error.strerror or reason_of(error)


def kind_and_reason(error: BaseException) -> str:
    """Return the exception's type and any message, as in `ValueError: not a number`."""
    kind, text = type(error).__name__, str(error)
    return f"{kind}: {text}" if text else kind


def location_of(error: BaseException) -> str:
    """Return the file and line that raised the exception, as in `session.py:120`, or "" if it was never raised."""
    locations = [f"{Path(frame.f_code.co_filename).name}:{line}" for frame, line in walk_tb(error.__traceback__)]
    return locations[-1] if locations else ""
