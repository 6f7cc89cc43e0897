"""System calls that differ between platforms. Each Linux-only call has a *fallback* for other systems (decision 86).

`ORDINAL_PORTABLE=1` in the environment forces the fallbacks, so that they can be tested on Linux. Code that uses a
Linux-only name must also test `sys.platform` directly in its `if` statement, because mypy understands no other check.
"""

import asyncio
import ctypes
import fcntl
import io
import os
import pwd
import resource
import select
import signal
import socket
import struct
import subprocess
import sys
import termios
import threading
import weakref
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from types import ModuleType
from typing import NamedTuple

from exchange.runtime.files import find_paths, sync_file

USES_LINUX_CALLS = sys.platform == "linux" and os.environ.get("ORDINAL_PORTABLE") != "1"

UNSENT_BYTES = 16_384
"""The most unsent bytes that `limit_unsent_bytes` lets the kernel queue: half a second's worth at 0.25 Mbit/s."""

_POLL_S = 0.05
"""How often a fallback checks whether a process has exited."""
_PR_SET_PDEATHSIG = 1
_PIDFD_OPEN = 434
"""The number of the system call pidfd_open(2) on x86-64, ARM and RISC-V."""
_LINUX_TCP_NOTSENT_LOWAT = 25
"""The number of this socket option. Some Python builds for Linux, such as conda's, lack its name."""
_PEER_CREDENTIALS = struct.Struct("3i")
"""`struct ucred`: process ID, user ID and group ID."""
_libc = ctypes.CDLL(None, use_errno=True)
_MAX_ADDRESS_BYTES = 103
"""The longest Unix socket path that works on every platform. Linux allows 107 bytes, and macOS 103 (unix(7))."""
_MAX_DESCRIPTORS = 2**20
"""The limit on open files that a process asks for. Linux allows no more by default."""
_MACOS_OPEN_MAX = 10_240
"""A limit on open files that every version of macOS accepts (setrlimit(2))."""


def _may_use(module: ModuleType, linux_name: str) -> bool:
    """Return whether to use a Linux-only attribute of a module. Some Python builds lack it even on Linux."""
    return USES_LINUX_CALLS and hasattr(module, linux_name)


# --- files and sockets


def sync_data(descriptor: int) -> None:
    """Block until the data written to a file is durable. Raise OSError on failure."""
    if sys.platform == "linux" and _may_use(os, "fdatasync"):
        os.fdatasync(descriptor)
    else:
        sync_file(descriptor)


def raise_descriptor_limit() -> None:
    """Raise the soft limit on open files.

    The usual default is 1,024, or 256 on macOS. That is too low for two FIX ports with all their connections in use.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return
    highest = _MAX_DESCRIPTORS if hard == resource.RLIM_INFINITY else min(hard, _MAX_DESCRIPTORS)
    for limit in (highest, _MACOS_OPEN_MAX):
        # If the call fails, try the next limit. macOS may allow less than the hard limit that it reports, and some
        # container runtimes allow no change at all.
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, limit), hard))
            return


def close_descriptors(keep: int) -> None:
    """Close all descriptors except the standard streams and `keep`.

    The highest open descriptor is looked up in /dev/fd. Closing every number up to the limit on open files would be too
    slow: that limit may be infinite, and most systems try each number in turn.
    """
    os.closerange(3, keep)  # close these first, because listing /dev/fd needs a free descriptor
    listed = []
    with suppress(OSError):
        listed = [int(name) for name in os.listdir("/dev/fd")]  # noqa: PTH208 - avoid pathlib in a forked child
    # The listing is incomplete if it lacks `keep`, as on FreeBSD, which lists only the standard streams.
    is_complete = keep in listed
    os.closerange(keep + 1, max(listed) + 1 if is_complete else _MAX_DESCRIPTORS)


@contextmanager
def alias_directory(directory: Path) -> Iterator[str]:
    """Yield a short alias for the path `directory`. The alias is valid only inside the `with` block.

    May raise OSError if the directory does not exist.
    """
    if sys.platform == "linux" and _may_use(os, "O_PATH"):
        descriptor = os.open(directory, os.O_PATH | os.O_DIRECTORY)
        try:
            yield f"/proc/self/fd/{descriptor}"
        finally:
            os.close(descriptor)
    else:
        link = Path(f"/tmp/ordinal-{os.urandom(8).hex()}")  # not in TMPDIR, whose path can itself be too long
        link.symlink_to(directory.absolute())
        try:
            yield str(link)
        finally:
            link.unlink(missing_ok=True)


@contextmanager
def unix_address(path: Path | str) -> Iterator[str]:
    """Yield an address for the socket at `path`. The address is valid only inside the `with` block.

    If `path` is too long for a socket address, the address uses a short alias of its directory. The socket file thus
    keeps its place and its permissions. May raise OSError if the directory does not exist.
    """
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
        # Keep the directory's alias for as long as the server exists. A server unlinks its socket file when it closes,
        # and it finds the file through this alias.
        weakref.finalize(server, stack.pop_all().close)
    path.chmod(0o600)
    return server


def connect_unix(path: Path) -> socket.socket:
    """Return a non-blocking connection to the socket at `path`. Raise OSError on failure."""
    connection = socket.socket(socket.AF_UNIX)
    try:
        connection.setblocking(False)  # noqa: FBT003
        with unix_address(path) as address:
            connection.connect(address)  # on a Unix socket, this completes or fails at once
    except OSError:
        connection.close()
        raise
    return connection


def check_port_free(host: str, port: int) -> None:
    """Raise OSError if a TCP port is in use, or cannot be bound for another reason.

    Linux refuses to bind 127.0.0.1 while 0.0.0.0 has the same port, and the reverse. Other systems allow it, so two
    venues would both start, and local clients would reach only one. On those systems, both addresses are probed.
    """
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    wildcard, loopback = ("::", "::1") if ":" in host else ("0.0.0.0", "127.0.0.1")
    overlapping = () if USES_LINUX_CALLS else (loopback if host == wildcard else wildcard,)
    for address in (host, *overlapping):
        with socket.socket(family) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((address, port))


def is_trusted_peer(connection: socket.socket) -> bool:
    """Return whether the peer of a Unix socket runs as this user or as root.

    The fallback trusts every peer, and so relies on the mode of the socket and its directory.
    """
    return find_peer_uid(connection) in (os.getuid(), 0)


def find_peer_uid(connection: socket.socket) -> int:
    """Return the user ID of a Unix socket's peer. The fallback returns this process's own."""
    if sys.platform == "linux" and _may_use(socket, "SO_PEERCRED"):
        credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PEER_CREDENTIALS.size)
        return int(_PEER_CREDENTIALS.unpack(credentials)[1])
    return os.getuid()


def find_peer_pid(connection: socket.socket) -> int:
    """Return the process ID of a Unix socket's peer.

    Return 0 if the peer is not visible in this process's PID namespace. The fallback always returns 0.
    """
    if sys.platform == "linux" and _may_use(socket, "SO_PEERCRED"):
        credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PEER_CREDENTIALS.size)
        return int(_PEER_CREDENTIALS.unpack(credentials)[0])
    return 0


def find_user_name(uid: int) -> str:
    """Return a Unix user's name. If the user has no name, as is common in a container, return the UID as text."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def name_unix_user(uid: int) -> str:
    """Return `user:NAME`, which is how a record names the Unix user who gave a command."""
    return f"user:{find_user_name(uid)}"


def has_hung_up(connected: socket.socket) -> bool:
    """Return whether the peer has closed a connection. The fallback may miss the close while input is unread."""
    poll = select.poll()
    if sys.platform == "linux" and _may_use(select, "POLLRDHUP"):
        poll.register(connected, select.POLLRDHUP)
    else:
        poll.register(connected, select.POLLHUP)
    return bool(poll.poll(0))


def count_unsent_bytes(connected: socket.socket) -> int:
    """Return the number of bytes in the kernel's send queue. The fallback returns 0.

    For TCP, this includes the bytes that are sent but not yet acknowledged.
    """
    if sys.platform == "linux" and _may_use(termios, "TIOCOUTQ"):
        with suppress(OSError, ValueError):  # the socket has just closed
            return int.from_bytes(fcntl.ioctl(connected.fileno(), termios.TIOCOUTQ, bytes(4)), sys.byteorder)
    return 0


def is_host_answering(connected: socket.socket) -> bool:
    """Return whether the host of a TCP peer answers our packets, even if its program reads nothing.

    The host counts as silent after two unanswered retransmissions, or two unanswered zero-window probes. One unanswered
    probe is normal, because Linux rate-limits its answers. Returns False for a non-TCP socket, and in the fallback.
    """
    if sys.platform == "linux" and _may_use(socket, "TCP_INFO"):
        with suppress(OSError, ValueError):  # it is not a TCP socket, or it has just closed
            _state, _congestion, retransmits, probes = connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 4)
            return retransmits < 2 and probes < 2
    return False


def limit_unsent_bytes(connected: socket.socket) -> None:
    """Limit the data that the kernel queues for a TCP socket, and has not sent yet, to UNSENT_BYTES.

    The kernel would otherwise queue megabytes, which take minutes on a slow link. The sender could neither replace that
    data nor send anything ahead of it. Bytes in flight do not count, so a link with high latency keeps its throughput.
    """
    with suppress(OSError, AttributeError):  # the socket is not TCP or has just closed, or the system lacks the option
        option = _LINUX_TCP_NOTSENT_LOWAT if sys.platform == "linux" else socket.TCP_NOTSENT_LOWAT
        connected.setsockopt(socket.IPPROTO_TCP, option, UNSENT_BYTES)


def set_send_timeout(listener: socket.socket, timeout_ms: int) -> None:
    """Have the kernel abort a connection whose sent data stays unacknowledged for `timeout_ms`.

    The connections that `listener` accepts inherit this timeout. To remove it from one of them, pass that connection as
    `listener`, with a timeout of 0. The fallback does nothing.
    """
    if sys.platform == "linux" and _may_use(socket, "TCP_USER_TIMEOUT"):
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, min(timeout_ms, 2**31 - 1))


# --- processes


def die_with_parent(parent: int) -> None:
    """Have this process killed when its parent, with process ID `parent`, exits.

    The fallback is a polling thread. Unlike the kernel's mechanism, it does not survive exec(2).
    """
    if USES_LINUX_CALLS:
        _libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    else:
        threading.Thread(target=_watch_parent, args=(parent,), name="parent", daemon=True).start()


def _watch_parent(parent: int) -> None:
    pause = threading.Event()
    while os.getppid() == parent:
        pause.wait(_POLL_S)
    os.kill(os.getpid(), signal.SIGKILL)


async def wait_for_exit(child: subprocess.Popen[bytes]) -> int:
    """Wait for a child to exit. Return its exit code, or the negated number of the signal that killed it."""
    try:
        watched = open_pidfd(child.pid) if USES_LINUX_CALLS else None
    except OSError:  # the child is already reaped, the kernel is older than 5.3, or seccomp forbids the call
        watched = None
    if watched is None:
        while child.poll() is None:  # noqa: ASYNC110
            await asyncio.sleep(_POLL_S)
        return child.wait()
    loop, exited = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(watched, exited.set)
    try:
        await exited.wait()
    finally:
        loop.remove_reader(watched)
        os.close(watched)
    return child.wait()


def open_pidfd(pid: int) -> int:
    """Open a descriptor that becomes readable when the process exits, on Linux only. Raise OSError on failure.

    This makes the system call directly, because some Python builds, such as conda's, lack `os.pidfd_open`.
    """
    descriptor = int(_libc.syscall(_PIDFD_OPEN, pid, 0))
    if descriptor < 0:
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error))
    return descriptor


class ProcessActivity(NamedTuple):
    """The scheduling state of a process, and the CPU time that it has used, in seconds.

    A process is suspended if a signal or a debugger has stopped it. It is asleep if its main thread waits for something
    other than a CPU or a disk. macOS never reports a process as asleep.
    """

    is_suspended: bool = False
    cpu_s: float = 0.0
    is_asleep: bool = False


def read_activity(pid: int) -> ProcessActivity:
    """Return the activity of a process, or the default values if it has exited."""
    if USES_LINUX_CALLS:
        try:
            fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
        except OSError:
            return ProcessActivity()
        state, user_ticks, system_ticks = fields[0], int(fields[11]), int(fields[12])
        cpu_s = (user_ticks + system_ticks) / os.sysconf("SC_CLK_TCK")
        return ProcessActivity(state in (b"T", b"t"), cpu_s, state == b"S")
    import psutil

    try:
        process = psutil.Process(pid)
        times, status = process.cpu_times(), process.status()
    except psutil.Error:
        return ProcessActivity()
    is_suspended = status in (psutil.STATUS_STOPPED, psutil.STATUS_TRACING_STOP)
    return ProcessActivity(is_suspended, times.user + times.system, status == psutil.STATUS_SLEEPING)


def _read_thread_states(pid: int) -> dict[int, bytes]:
    """Return each thread's state letter from /proc, such as S or D, by thread ID. The fallback returns {}."""
    if not USES_LINUX_CALLS:
        return {}
    states = {}
    with suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(OSError):  # the thread has exited
                states[int(thread.name)] = (thread / "stat").read_bytes().rpartition(b")")[2].split()[0]
    return states


def is_waiting_for_disk(pid: int) -> bool:
    """Return whether a thread of a process is in uninterruptible sleep. The fallback returns False."""
    return b"D" in _read_thread_states(pid).values()


def find_process(program: str, file: Path) -> int | None:
    """Return the ID of a process that runs `program` with `file` among its arguments. The fallback returns None."""
    if not USES_LINUX_CALLS:
        return None
    for process in find_paths(Path("/proc"), "[0-9]*"):
        with suppress(OSError):  # the process has exited, or is another user's
            if (process / "comm").read_bytes().startswith(os.fsencode(program)):
                arguments = os.fsdecode((process / "cmdline").read_bytes()).split("\0")[1:]
                paths = [it.partition("=")[2] if it.startswith("-") else it for it in arguments]
                if any(_is_same_file(process / "cwd" / path, file) for path in paths if path.endswith(file.name)):
                    return int(process.name)
    return None


def _is_same_file(one: Path, other: Path) -> bool:
    """Compare two paths by name and directory. Comparing the files' inodes would fail if the file has been replaced."""
    return one.name == other.name and one.parent.samefile(other.parent)


def suspend_process(pid: int) -> bool:
    """Suspend a process, even if some of its threads are stuck on a disk. Return False if it cannot be signalled.

    The kernel delivers SIGSTOP to one thread, and the others stop only after that thread has handled it. So the signal
    is sent to a thread that is not stuck. The chosen thread may get stuck at that very moment, so call this repeatedly.
    """
    states = _read_thread_states(pid)
    try:
        os.kill(pid, 0)
        if b"T" not in states.values():
            # Send SIGCONT first, to discard an earlier SIGSTOP that is still pending for a stuck thread. The kernel
            # would otherwise drop the new SIGSTOP as a duplicate.
            os.kill(pid, signal.SIGCONT)
            os.kill(next((thread for thread, state in states.items() if state == b"S"), pid), signal.SIGSTOP)
    except OSError:
        return False
    return True


def resume_process(pid: int) -> None:
    """Resume a suspended process. Do nothing if it cannot be signalled."""
    with suppress(OSError):
        os.kill(pid, signal.SIGCONT)


def read_resident_bytes() -> int:
    """Return the resident set size of this process."""
    if USES_LINUX_CALLS:
        with io.FileIO("/proc/self/statm") as statm:
            return int(statm.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    import psutil

    return int(psutil.Process().memory_info().rss)


def read_host_memory_bytes() -> int:
    """Return the size of the host's physical memory. A container may have a lower limit."""
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


def count_usable_cpus() -> int:
    """Return the number of CPUs that this process may run on. The fallback counts all CPUs."""
    if sys.platform == "linux" and _may_use(os, "sched_getaffinity"):
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


def set_thread_niceness(niceness: int) -> None:
    """Raise the niceness of the calling thread to `niceness`. A higher value is kept, because only root may lower it.

    The fallback does nothing, because POSIX defines niceness per process.
    """
    if USES_LINUX_CALLS:
        thread = threading.get_native_id()
        os.setpriority(os.PRIO_PROCESS, thread, max(niceness, os.getpriority(os.PRIO_PROCESS, thread)))
