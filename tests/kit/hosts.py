"""Hosts in network namespaces, joined by a bridge.

The namespaces have no names and are not linked to the machine's network, so concurrent runs cannot collide. The kernel
removes them when the test process exits.
"""

import ctypes
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Literal

_CLONE_NEWNET = 0x40000000
_SUBNET = "198.18.0"
_CLIENTS = f"{_SUBNET}.254"
_PROGRAMS = {
    "ip": "iproute2",
    "nft": "nftables",
    "nsenter": "util-linux",
    "setpriv": "util-linux",
    "unshare": "util-linux",
}
Loss = Literal["all", "large", "inbound", "outbound"]
"""The packets between a host and the others that are lost."""
_LOST_PACKETS: dict[Loss, tuple[str, str]] = {
    "all": ("drop", "drop"),
    "large": ("meta length > 1000 drop", "meta length > 1000 drop"),
    "inbound": ("drop", "accept"),
    "outbound": ("accept", "drop"),
}


def _format_rules(loss: Loss) -> str:
    inbound, outbound = _LOST_PACKETS[loss]
    return f"""
    table ip partition {{
        chain input {{ type filter hook input priority 0; iif lo accept; ip saddr != {_CLIENTS} {inbound}; }}
        chain output {{ type filter hook output priority 0; oif lo accept; ip daddr != {_CLIENTS} {outbound}; }}
    }}
    """


def find_missing_feature() -> str:
    """Return what this machine lacks to run `bridged_hosts`, or an empty string."""
    for program, package in _PROGRAMS.items():
        if shutil.which(program) is None:
            return f"{program} is not on PATH (install {package})"
    script = "ip link add bridge0 type bridge && ip link add type veth && ip tuntap add mode tun && nft -f -"
    probe = subprocess.run(
        ["unshare", "--net", "sh", "-c", script],
        input=_format_rules("large"),
        capture_output=True,
        text=True,
        check=False,
    )
    return f"network namespaces are unavailable (run as root): {probe.stderr.strip()}" if probe.returncode else ""


class Host:
    """One network namespace. The process `holder` keeps it alive."""

    def __init__(self, address: str, holder: int) -> None:
        self.address = address
        self._holder = holder

    def wrap_command(self, *command: str) -> list[str]:
        """Return a command line that runs `command` on this host, and kills it if the calling thread exits."""
        return ["nsenter", f"--target={self._holder}", "--net", "setpriv", "--pdeathsig=KILL", *command]

    def configure(self, *commands: str) -> None:
        """Run commands of `ip` on this host."""
        _configure(self.wrap_command("ip"), *commands)

    @contextmanager
    def enter(self) -> Iterator[None]:
        """Move this thread to the host during the block."""
        with Path(f"/proc/{self._holder}/ns/net").open("rb") as namespace, _restore_namespace():
            _call_libc("setns", namespace.fileno(), _CLONE_NEWNET)
            yield

    def list_pids(self) -> list[int]:
        """Return the processes on this host."""
        namespace, pids = Path(f"/proc/{self._holder}/ns/net").readlink(), []
        for link in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):  # the process has exited
                if (link / "ns" / "net").readlink() == namespace and int(link.name) != self._holder:
                    pids.append(int(link.name))
        return pids

    def signal_all(self, number: signal.Signals) -> None:
        """Send a signal to every process on this host, including any that is forked meanwhile."""
        signalled: set[int] = set()
        while pids := set(self.list_pids()) - signalled:
            for pid in pids:
                with suppress(ProcessLookupError):
                    os.kill(pid, number)
            signalled |= pids

    def partition(self, loss: Loss = "all") -> None:
        """Drop packets between this host and the others. Clients can still reach it."""
        subprocess.run(self.wrap_command("nft", "-f", "-"), input=_format_rules(loss), text=True, check=True)

    def heal(self) -> None:
        """End the partition."""
        subprocess.run(self.wrap_command("nft", "delete", "table", "ip", "partition"), check=True)


@contextmanager
def bridged_hosts(names: Sequence[str]) -> Iterator[dict[str, Host]]:
    """Create the hosts, and move this thread to the bridge's namespace. New threads and processes inherit it."""
    with ExitStack() as stack:
        stack.enter_context(_restore_namespace())
        _call_libc("unshare", _CLONE_NEWNET)
        _configure(["ip"], "link add bridge0 type bridge", *_bring_up("bridge0", _CLIENTS))
        hosts = {}
        for number, name in enumerate(names, 1):
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            holder = stack.enter_context(subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec cat"], **pipes))
            assert holder.stdout.readline(), "the namespace was not created"
            host = hosts[name] = Host(f"{_SUBNET}.{number}", holder.pid)
            stack.callback(host.signal_all, signal.SIGKILL)
            link = f"link add veth{number} up master bridge0 type veth peer name eth0 netns {holder.pid}"
            _configure(["ip"], link)
            host.configure(*_bring_up("eth0", host.address))
        yield hosts


@contextmanager
def _restore_namespace() -> Iterator[None]:
    with Path("/proc/thread-self/ns/net").open("rb") as original:
        try:
            yield
        finally:
            _call_libc("setns", original.fileno(), _CLONE_NEWNET)


def _call_libc(function: str, *arguments: int) -> None:
    assert ctypes.CDLL(None, use_errno=True)[function](*arguments) == 0, os.strerror(ctypes.get_errno())


def _bring_up(device: str, address: str) -> tuple[str, ...]:
    return "link set lo up", f"address add {address}/24 dev {device}", f"link set {device} up"


def _configure(ip: list[str], *commands: str) -> None:
    subprocess.run([*ip, "-batch", "-"], input="\n".join(commands) + "\n", text=True, check=True)
