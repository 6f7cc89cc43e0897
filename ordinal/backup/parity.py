"""Repairs a damaged file of a backup from its parity file (decision 265).

A file is divided into stripes. The parity file holds the file's size, the CRC-32 of each stripe, and the XOR of all
stripes. The CRCs show which stripe is damaged. As in RAID 5, that stripe is rebuilt as the XOR of the parity and the
other stripes. So only one stripe per file can be repaired.
"""

import hashlib
import os
import struct
import zlib
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from exchange.runtime.files import sync_file

PARITY_DIR = "parity"
STRIPE_BYTES = 64 * 1024
"""The size of a stripe. It is part of the file format.

It is a multiple of every sector size, so that a bad sector damages only one stripe.
"""
_SIZE, _CRC = struct.Struct("<Q"), struct.Struct("<I")


def name_parity(name: str) -> str:
    """Return the path of a file's parity. Both paths are relative to the backup."""
    return f"{PARITY_DIR}/{name}.xor"


def is_parity(name: str) -> bool:
    """Return whether a path within a backup is that of a parity file."""
    return name.startswith(f"{PARITY_DIR}/") and name.endswith(".xor")


def compute_parity(path: Path) -> bytes:
    """Return the contents of a file's parity file. Raises OSError."""
    size, crcs, xor = 0, [], 0
    with path.open("rb") as file:
        for stripe in iter(partial(file.read, STRIPE_BYTES), b""):
            size += len(stripe)
            crcs.append(_CRC.pack(zlib.crc32(stripe)))
            xor ^= int.from_bytes(stripe, "little")
    return b"".join([_SIZE.pack(size), *crcs, xor.to_bytes(min(size, STRIPE_BYTES), "little")])


def read_stripes(path: Path, size: int) -> Iterator[bytes]:
    """Yield the first `size` bytes of a file, with zeros for those that are missing or unreadable. Raises OSError."""
    with path.open("rb") as file:
        for offset in range(0, size, STRIPE_BYTES):
            length = min(STRIPE_BYTES, size - offset)
            try:
                stripe = os.pread(file.fileno(), length, offset)
            except OSError:  # a bad sector
                stripe = b""
            yield stripe.ljust(length, b"\0")


def repair_file(path: Path, parity: bytes, checksum: str) -> bool:
    """Rewrite the damaged stripe of a file, given its intact parity file. Raises OSError.

    Returns False, and writes nothing, unless the repaired file would have the SHA-256 `checksum`.
    """
    (size,) = _SIZE.unpack_from(parity)
    xor_start = len(parity) - min(size, STRIPE_BYTES)
    crcs = [crc for (crc,) in _CRC.iter_unpack(parity[_SIZE.size : xor_start])]
    xor, damaged = int.from_bytes(parity[xor_start:], "little"), []
    for number, stripe in enumerate(read_stripes(path, size)):
        if zlib.crc32(stripe) == crcs[number]:
            xor ^= int.from_bytes(stripe, "little")
        else:
            damaged.append(number)
    if len(damaged) > 1 or path.stat().st_size > size:
        return False
    repaired = {number: xor.to_bytes(STRIPE_BYTES, "little")[: size - number * STRIPE_BYTES] for number in damaged}
    digest = hashlib.sha256()
    for number, stripe in enumerate(read_stripes(path, size)):
        digest.update(repaired.get(number, stripe))
    if digest.hexdigest() != checksum:
        return False
    with path.open("r+b") as file:
        for number, stripe in repaired.items():
            file.seek(number * STRIPE_BYTES)
            file.write(stripe)
        file.truncate(size)  # also extends a file that has lost only trailing zeros
        sync_file(file.fileno())
    return True
