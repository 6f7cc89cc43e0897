"""The differences of macOS. Python applies them at its start if this directory is on PYTHONPATH."""

import errno
import fcntl
import os
import re
import resource
import select
import selectors
import signal
import socket
import sys
import time
from collections.abc import Callable
from types import ModuleType

_LINUX_NAMES = {
    os: r"fdatasync|pipe2|posix_fa\w+|sched_[gs]et\w+|pidfd_open|P_PIDFD|memfd_create|eventfd\w*|timerfd\w*|splice"
    r"|copy_file_range|getrandom|\w+xattr|[gs]etres[ug]id|unshare|setns|waitid|O_(PATH|TMPFILE|DIRECT|NOATIME|RSYNC)",
    socket: r"SOCK_(NONBLOCK|CLOEXEC)|SO_(PEERCRED|PASSCRED|DOMAIN|PROTOCOL|PRIORITY|MARK|BINDTODEVICE)|MSG_MORE"
    r"|TCP_(USER_TIMEOUT|KEEPIDLE|QUICKACK|CORK|INFO|DEFER_ACCEPT|CONGESTION)|AF_NETLINK",
    signal: r"SIGRTM..|SIGPWR|SIGPOLL|SIGCLD|sigwaitinfo|sigtimedwait|pidfd_send_signal",
    select: r"epoll|EPOLL\w+|POLLRDHUP",
    fcntl: r"F_[GS]ETPIPE_SZ|F_OFD_\w+",
    resource: r"prlimit|RUSAGE_THREAD",
}
_INFINITY = 2**63 - 1
_OPEN_MAX = 10_240
_F_FULLFSYNC = 51


def imitate_macos(replace: Callable[[object, str, object], None], delete: Callable[[object, str], None]) -> None:
    """Patch the standard library with `replace` and `delete`, which work like `setattr` and `delattr`."""
    if sys.platform != "linux":
        return
    for module, pattern in _LINUX_NAMES.items():
        for name in filter(re.compile(pattern).fullmatch, dir(module)):
            delete(module, name)
    replace(selectors, "DefaultSelector", selectors.PollSelector)
    replace(os, "process_cpu_count", os.cpu_count)  # that of Linux calls sched_getaffinity
    for module, name, value in (*_imitate_limits(), *_imitate_full_sync(), *_imitate_clocks()):
        replace(module, name, value)


def _imitate_limits() -> list[tuple[ModuleType, str, object]]:
    """Combine the worst of all versions: 256 open files, at most 10,240, and a `sysconf` that reports no limit."""
    getrlimit, setrlimit, sysconf = resource.getrlimit, resource.setrlimit, os.sysconf
    limits = {resource.RLIMIT_NOFILE: (256, _INFINITY)}

    def set_limit(kind: int, wanted: tuple[int, int]) -> None:
        if kind != resource.RLIMIT_NOFILE:
            setrlimit(kind, wanted)
        elif 0 <= wanted[0] <= _OPEN_MAX:
            limits[kind] = wanted
        else:
            raise ValueError("current limit exceeds maximum limit")

    return [
        (resource, "RLIM_INFINITY", _INFINITY),
        (resource, "getrlimit", lambda kind: limits.get(kind) or getrlimit(kind)),
        (resource, "setrlimit", set_limit),
        (os, "sysconf", lambda name: _INFINITY if name == "SC_OPEN_MAX" else sysconf(name)),
    ]


def _imitate_full_sync() -> list[tuple[ModuleType, str, object]]:
    control, fsync = fcntl.fcntl, os.fsync

    def control_or_sync(descriptor: int, command: int, *arguments: object) -> object:
        return fsync(descriptor) if command == _F_FULLFSYNC else control(descriptor, command, *arguments)

    return [(fcntl, "F_FULLFSYNC", _F_FULLFSYNC), (fcntl, "fcntl", control_or_sync)]


def _imitate_clocks() -> list[tuple[ModuleType, str, object]]:
    def count_microseconds(read_ns: Callable[[], int]) -> Callable[[], int]:
        return lambda: read_ns() // 1000 * 1000

    return [(time, name, count_microseconds(getattr(time, name))) for name in ("time_ns", "thread_time_ns")]


def _hide_proc(event: str, arguments: tuple[object, ...]) -> None:
    """Let only psutil read /proc. On macOS, it has other sources."""
    if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith("/proc"):
        frame = sys._getframe()
        while frame := frame.f_back:
            if frame.f_globals.get("__name__", "").startswith("psutil"):
                return
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), arguments[0])


if __name__ == "sitecustomize":
    os.environ["ORDINAL_PORTABLE"] = "1"
    imitate_macos(setattr, delattr)
    sys.addaudithook(_hide_proc)
