"""Delays and narrows the links between bridged hosts. Clients still reach every host directly.

Not every kernel has netem, so the packets take a detour through a TUN device on each host and this module's process.
"""

import fcntl
import heapq
import itertools
import json
import os
import select
import socket
import struct
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from tests.kit.hosts import Host

_DEVICE = "detour"
_TUNSETIFF, _TUN_WITHOUT_HEADER = 0x400454CA, 0x1001
_DESTINATION = slice(16, 20)
"""Where an IPv4 packet has that address."""


class Link(NamedTuple):
    """Each direction between two hosts. A packet that would wait longer than `queue_s` is dropped."""

    round_trip_s: float = 0.0
    bits_per_s: float = 1e10
    queue_s: float = 0.2


@contextmanager
def slow_links(slow: Collection[Host], hosts: Collection[Host], link: Link) -> Iterator[None]:
    """Put `link` between each of the `slow` hosts and each other one."""
    devices = {host.address: _open_device(host) for host in hosts}
    command = [sys.executable, "-m", __name__, json.dumps([devices, link])]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    # The devices and their routes vanish with the process, which ends when its input is closed.
    with subprocess.Popen(command, pass_fds=devices.values(), start_new_session=True, **pipes) as relay:
        for device in devices.values():
            os.close(device)
        assert relay.stdout.readline(), "the relay has not started"
        for host in hosts:
            host.configure(f"link set {_DEVICE} up txqueuelen 10000")
        for host, other in itertools.permutations(hosts, 2):
            if host in slow or other in slow:
                host.configure(f"route add {other.address} dev {_DEVICE} src {host.address}")
        yield


def _open_device(host: Host) -> int:
    with host.enter():
        device = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", _DEVICE.encode(), _TUN_WITHOUT_HEADER))
    return device


def _relay(devices: dict[str, int], link: Link) -> None:
    in_flight: list[tuple[float, int, bytes]] = []
    busy_until: defaultdict[tuple[int, int], float] = defaultdict(float)
    print(flush=True)
    while True:
        while in_flight and in_flight[0][0] <= time.monotonic():
            _, target, packet = heapq.heappop(in_flight)
            os.write(target, packet)
        wait_s = max(0.0, in_flight[0][0] - time.monotonic()) if in_flight else None
        readable, _, _ = select.select([sys.stdin, *devices.values()], [], [], wait_s)
        if sys.stdin in readable:
            return
        for source in readable:
            packet, now = os.read(source, 65_536), time.monotonic()
            target = devices.get(socket.inet_ntoa(packet[_DESTINATION]))
            if target is not None and busy_until[source, target] < now + link.queue_s:
                sent_at = max(now, busy_until[source, target]) + 8 * len(packet) / link.bits_per_s
                busy_until[source, target] = sent_at
                heapq.heappush(in_flight, (sent_at + link.round_trip_s / 2, target, packet))


if __name__ == "__main__":
    devices_by_address, settings = json.loads(sys.argv[1])
    _relay(devices_by_address, Link(*settings))
