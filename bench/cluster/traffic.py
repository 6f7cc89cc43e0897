"""Counts what each process of a cluster receives over NATS, and its CPU time.

A server receives from the other servers, so its figures are what a node would receive from the network. Any other
process receives from its server. The servers count the messages. The bytes are those of the TCP connections, as `ss`
prints them, because the servers' counts omit the subjects.
"""

import json
import os
import re
import signal
import subprocess
from collections import Counter
from contextlib import AsyncExitStack
from typing import Any

import nats
from nats.aio.client import Client

from bench.cluster.process import NATS_OFFSET, ROUTE_OFFSET, ClusterProcess
from bench.machine import read_cpu_us
from tests.kit.ports import HOST
from tests.kit.waiting import DEADLINE_S

MESSAGES, BYTES, SENT_BYTES, CPU = "messages", "bytes", "bytes sent", "CPU µs"
_USER = "BENCH"
_SOCKET = re.compile(r":(?P<port>\d+) +\S+:(?P<peer>\d+) +users:.*?pid=(?P<pid>\d+).*\n(?P<counters>.*)")

Work = Counter[tuple[str, str]]
"""An amount by process name and measure."""


class TrafficMeter:
    """Reads the counters of the processes in `pids`, which must keep their connections between two readings."""

    def __init__(self, cluster: ClusterProcess, pids: dict[str, int]) -> None:
        self._cluster = cluster
        self._pids = pids
        self._servers: dict[str, Client] = {}

    async def connect(self, stack: AsyncExitStack) -> None:
        """Add a user to each server's system account, and stay connected as that user until `stack` is closed."""
        users = json.dumps([{"user": _USER, "password": _USER}])
        for node, port in zip(self._cluster.nodes, self._list_ports(NATS_OFFSET), strict=True):
            config = self._cluster.data / node / "nats.conf"
            config.write_text(config.read_text().replace('"$SYS": {', f'"$SYS": {{"users": {users},'))
            os.kill(self._cluster.find_server(node), signal.SIGHUP)
            url = f"nats://{_USER}:{_USER}@{HOST}:{port}"
            self._servers[node] = await nats.connect(url, error_cb=_ignore, reconnect_time_wait=0.2)
            stack.push_async_callback(self._servers[node].close)

    async def read(self) -> Work:
        """Return the work of each process since its start."""
        work = Work({(name, CPU): cpu_us for name, cpu_us in read_cpu_us(self._pids).items()})
        delivered: dict[tuple[int, int], int] = {}
        for node, port in zip(self._servers, self._list_ports(NATS_OFFSET), strict=True):
            routes, clients = await self._ask(node, "ROUTEZ"), await self._ask(node, "CONNZ")
            work[f"nats-{node}", MESSAGES] = sum(route["in_msgs"] for route in routes["routes"])
            delivered |= {(client["port"], port): client["out_msgs"] for client in clients["connections"]}
        names, route_ports = {pid: name for name, pid in self._pids.items()}, set(self._list_ports(ROUTE_OFFSET))
        for socket in _SOCKET.finditer(_list_sockets()):
            name, ports = names.get(int(socket["pid"])), (int(socket["port"]), int(socket["peer"]))
            if name is not None and (ports in delivered or route_ports.intersection(ports)):
                counters = dict(re.findall(r"(\w+):(\d+)", socket["counters"]))
                work[name, MESSAGES] += delivered.get(ports, 0)
                work[name, BYTES] += int(counters.get("bytes_received", 0))
                work[name, SENT_BYTES] += int(counters.get("bytes_acked", 0))
        return work

    def _list_ports(self, offset: int) -> range:
        first = self._cluster.port_base + offset
        return range(first, first + len(self._cluster.nodes))

    async def _ask(self, node: str, report: str) -> dict[str, Any]:
        request = json.dumps({"server_name": node, "exact_match": True}).encode()
        reply = await self._servers[node].request(f"$SYS.REQ.SERVER.PING.{report}", request, DEADLINE_S)
        return json.loads(reply.data)["data"]


def _list_sockets() -> str:
    return subprocess.check_output(["ss", "--tcp", "--info", "--numeric", "--processes"], text=True)


async def _ignore(_: Exception) -> None:
    """Keep the client from logging that a server rejects it until the reload is complete."""
