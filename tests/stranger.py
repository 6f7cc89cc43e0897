"""Runs `make test` as on a stranger's machine: `python3.15 -m tests.stranger [DIRECTORY...]`.

A test that depends on its author's settings passes for the author and in CI, and fails for the next user. This program
therefore copies the checkout to a temporary directory, and tests it there with the settings that have broken tests, or
could. The caller installs the packages, because only its settings reach the registry. If the caller is root, the user
`nobody` runs the tests.

The README starts the demo before the tests, so this program also occupies the default ports.

Before that, the caller runs `make test-subset` in the same installation. This program needs only the standard library.
"""

import os
import pwd
import resource
import select
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from tests.kit.ports import DEFAULT_PORTS, HOST
from tests.tidy.sources import ROOT, list_files

_TMPDIR_BYTES = 118
"""More than the address of a Unix socket can hold."""
_OPEN_FILES = 256
"""The soft limit on macOS."""
_DEAD_PROXY = "http://127.0.0.1:1"
_VARIABLES = {
    "PATH": "/usr/local/bin:/usr/bin:/bin",
    "HOME": "/nonexistent",
    "CI": "true",
    "GITHUB_ACTIONS": "true",
    "FORCE_COLOR": "1",
    "COLUMNS": "60",
    "TERM": "dumb",
    "LC_ALL": "C",
    "TZ": "Pacific/Chatham",
    "http_proxy": _DEAD_PROXY,
    "https_proxy": _DEAD_PROXY,
    "ORDINAL_CONFIG": "/nonexistent/venue.toml",
    "PYTEST_ADDOPTS": f"--color=no {os.environ.get('PYTEST_ADDOPTS', '')}",
}


def copy_python(directory: Path) -> str:
    """Return the path of this interpreter. One in the checkout or at home is copied, because those may be private."""
    program = Path(sys.executable).resolve()
    if os.getuid() != 0 or not (program.is_relative_to(ROOT) or program.is_relative_to(Path.home())):
        return str(program)
    shutil.copytree(program.parents[1], directory, symlinks=True)
    return str(directory / "bin" / program.name)


def copy_checkout(directory: Path) -> None:
    """Copy the tracked files with their uncommitted changes. Like a ZIP archive, the copy has no history."""
    for file in list_files():
        copy = directory / file.relative_to(ROOT)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, copy)


def create_tmpdir(parent: Path) -> Path:
    """Return a temporary directory with a long path that has a space. As on macOS, it is a symbolic link."""
    link = Path(str(parent / "temporary files").ljust(_TMPDIR_BYTES, "-"))
    target = parent / "private" / link.name
    target.mkdir(parents=True)
    link.symlink_to(target)
    return link


def become_stranger() -> None:
    """Give up root, and take a stranger's limits. It runs in the child process."""
    os.nice(10)
    os.umask(0o002)  # as on Ubuntu
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (_OPEN_FILES, hard_limit))
    if os.getuid() == 0:
        nobody = pwd.getpwnam("nobody")
        os.setgroups([])
        os.setgid(nobody.pw_gid)
        os.setuid(nobody.pw_uid)


@contextmanager
def occupy_default_ports() -> Iterator[None]:
    """Listen on the default ports, as a running demo does. At the end, exit with an error if one was contacted."""
    with ExitStack() as stack:
        listeners = []
        for port in DEFAULT_PORTS:
            with suppress(OSError):  # a real demo has it
                listeners.append(stack.enter_context(socket.create_server((HOST, port))))
        yield
        contacted, _, _ = select.select(listeners, [], [], 0)  # a connection stays queued, because none is accepted
        if ports := ", ".join(str(listener.getsockname()[1]) for listener in contacted):
            sys.exit(f"a test, or another program, has connected to the default port {ports}; give the test a free one")


def main() -> int:
    """Return the exit code of make."""
    with tempfile.TemporaryDirectory(prefix="ordinal-stranger-", dir="/tmp") as name:
        directory = Path(name)
        checkout = directory / "Zoë's projects" / "ordinal (1)"
        copy_checkout(checkout)
        python = copy_python(directory / "python")
        if exit_code := subprocess.call(["make", "test-subset", f"PYTHON={python}", "VENV=.venv"], cwd=checkout):
            return exit_code
        variables = _VARIABLES | {"TMPDIR": str(create_tmpdir(directory))}
        if os.getuid() == 0:
            subprocess.run(["chown", "-R", "nobody", directory], check=True)
        with occupy_default_ports():
            command = ["make", "test", f"TESTS={' '.join(sys.argv[1:])}"]
            return subprocess.call(command, cwd=checkout, env=variables, preexec_fn=become_stranger)


if __name__ == "__main__":
    sys.exit(main())
