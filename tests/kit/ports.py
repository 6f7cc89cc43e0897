"""Free ports on loopback, found by binding them."""

import os
import random
import socket
from collections import deque

HOST = "127.0.0.1"
FIRST_BASE, LAST_BASE, STEP = 20_000, 32_000, 100
_MAX_RESERVED = 10
_reserved: deque[int] = deque()
CLUSTER_PORT_OFFSETS = (1, 2, 3, 11, 12, 13, 21, 22, 23, 41, 42, 43, 51, 52, 53, 70, 71, 72, 80, 81, 82)
ORDER_ENTRY_OFFSET, DROP_COPY_OFFSET, MARKET_DATA_OFFSET, LEDGER_OFFSET, HTTP_OFFSET = 1, 2, 3, 70, 80
PORT_OFFSETS = (1, 2, 3, 70, 80)
DEFAULT_PORTS = (*(9000 + offset for offset in CLUSTER_PORT_OFFSETS), 9180)
"""Those of the demo, the cluster and the drop-copy ingester. The user may be running them, so no test may use these."""


def is_free(port: int) -> bool:
    """Return whether a listener could bind the port now."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
        except OSError:
            return False
    return True


def free_port_base(offsets: tuple[int, ...]) -> int:
    """Return a port base whose `offsets` are all free, or raise OSError.

    Each block of `STEP` ports that the offsets touch is reserved, so a concurrent caller cannot get one of these
    ports before the venue listens.
    """
    blocks = sorted({offset - offset % STEP for offset in offsets})
    bases = list(range(FIRST_BASE, LAST_BASE, STEP))
    random.shuffle(bases)
    for base in bases:
        are_free = all(is_free(base + offset) for offset in offsets)
        if are_free and all(_reserve(base + block + STEP - 1) for block in blocks):
            return base
    raise OSError(f"no free ports between {FIRST_BASE} and {LAST_BASE}")


def list_cluster_port_options() -> list[str]:
    """Return the options that give a cluster free ports. A node with a new directory asks the other servers."""
    return ["--port-base", str(free_port_base(CLUSTER_PORT_OFFSETS))]


def _reserve(port: int) -> bool:
    """Reserve a block by binding one of its unused ports. Return False if another process has reserved it.

    The port is released ten reservations later, when its venue has bound its ports or exited.
    """
    holder = socket.socket()
    try:
        holder.bind((HOST, port))
    except OSError:
        holder.close()
        return False
    _reserved.append(holder.detach())  # the last ones are held until this process ends
    if len(_reserved) > _MAX_RESERVED:
        os.close(_reserved.popleft())
    return True


def free_ports(count: int) -> list[int]:
    """Return reserved ports for servers other than a venue.

    A port that the system chooses would not do: a client may have it on another address, or get it before the server.
    """
    first = max(CLUSTER_PORT_OFFSETS) + 1
    offsets = tuple(range(first, first + count))
    base = free_port_base(offsets)
    return [base + offset for offset in offsets]


def free_port() -> int:
    return free_ports(1)[0]
