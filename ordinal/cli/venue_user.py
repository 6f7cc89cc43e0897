"""Makes root continue as the venue's user, before a command writes files that the venue must be able to use.

Each command that writes into a venue's directories calls this module first. The exception is a kill switch or a halt,
which must never be refused: it gives its one file to that user (exchange/hosting/pending_commands.py).
"""

import os
import pwd
import shlex
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

from exchange.runtime.files import find_paths, path_exists
from exchange.runtime.operating_system import find_user_name
from ordinal.cli.parameters import print_notice
from ordinal.config.deployment import deployment_path
from ordinal.config.process_plan import default_data_dir
from ordinal.errors import UsageError
from ordinal.supervisor.data_directory import is_backup

_ROOT = 0


def become_venue_user(config: Path, data: Path | None, needed: Iterable[Path] = ()) -> None:
    """If this process is root's, give it to the venue's user for good.

    Raises UsageError if that user cannot run this program, or cannot read the config or one of the `needed` paths.
    """
    if os.geteuid() != _ROOT:
        return
    data_dir = data or default_data_dir(config)
    owner = _find_owner(data_dir)
    if owner.st_uid == _ROOT:
        return
    name, groups = find_user_name(owner.st_uid), _list_groups(owner)
    if not _can_run_program(owner.st_uid, groups):
        if not os.path.lexists(data_dir):  # nobody has a venue there yet, so it will be root's
            return
        remedy = f"use an installation that user {name} can read, or give the directory to root"
        raise UsageError(f"{data_dir}: belongs to user {name}, as whom {sys.executable} cannot run; {remedy}")
    existing = list(filter(os.path.exists, (config, *needed)))
    os.setgroups(groups)
    os.setgid(groups[0])
    os.setuid(owner.st_uid)
    print_notice(f"continuing as user {name}, to whom {data_dir} belongs")
    for path in existing:
        if not os.access(path, os.R_OK):
            command = f"chown -R {name} {shlex.quote(str(path))}"
            remedy = f"put it in a directory that this user can enter, and run: {command}"
            raise UsageError(f"{path}: user {name} cannot read it; {remedy}")


def check_new_disk(config: Path, data: Path | None) -> None:
    """Raise UsageError if root is about to fill a directory of its own for another user's config.

    A disk that has just been mounted is root's, and the venue could not use what root writes there.
    """
    if os.geteuid() != _ROOT or not path_exists(config) or (uid := config.stat().st_uid) == _ROOT:
        return
    data_dir = data or default_data_dir(config)
    has_started_here = os.path.exists(deployment_path(data_dir))
    if _find_owner(data_dir).st_uid == _ROOT and not has_started_here:
        name = find_user_name(uid)
        command = f"install -d -o {name} -m 700 {shlex.quote(str(data_dir))}"
        remedy = f"run `{command}` or, if the venue runs as root, give root the config"
        raise UsageError(f"{data_dir}: belongs to root, but {config} to user {name}; {remedy}")


def become_owner_of_backups(config: Path, data: Path | None, backup: Path, previous: Path | None) -> None:
    """Do what `become_venue_user` does, if that user owns the place of a new backup and those that it may continue.

    Root may keep its backups out of the venue's reach, and only root can continue those.
    """
    if os.geteuid() != _ROOT:
        return
    earlier = [] if previous is None else filter(is_backup, (previous, *find_paths(previous, "*")))
    owner = _find_owner(data or default_data_dir(config))
    if all(_stat_nearest(path).st_uid == owner.st_uid for path in (backup, *earlier)):
        become_venue_user(config, data)


def _find_owner(data_dir: Path) -> os.stat_result:
    """Return the status of a file of the venue's user, who has last started it or else owns its directory.

    Links inside the directory are not followed, because its owner could point one at a file of root's.
    """
    started_by_nodes = find_paths(data_dir, str(deployment_path(Path("*"))))
    started = [deployment_path(data_dir), *started_by_nodes]
    for file in filter(os.path.exists, started):
        if file.resolve() == data_dir.resolve() / file.relative_to(data_dir):
            return file.stat()
    return _stat_nearest(data_dir)


def _stat_nearest(path: Path) -> os.stat_result:
    return next(filter(os.path.exists, (path, *path.absolute().parents))).stat()


def _list_groups(owner: os.stat_result) -> list[int]:
    """Return the groups of a file's owner, with the primary one first. A container's user may have no name."""
    try:
        user = pwd.getpwuid(owner.st_uid)
    except KeyError:
        return [owner.st_gid]
    return list(dict.fromkeys((user.pw_gid, *os.getgrouplist(user.pw_name, user.pw_gid))))


def _can_run_program(uid: int, groups: list[int]) -> bool:
    """Try it in a child process, because this one could not become root again, and has more modules to load."""
    command = [sys.executable, "-P", "-c", "import exchange, gateway, ordinal.errors"]
    try:
        done = subprocess.run(command, user=uid, group=groups[0], extra_groups=groups, capture_output=True, check=False)
    except OSError:
        return False
    return done.returncode == 0
