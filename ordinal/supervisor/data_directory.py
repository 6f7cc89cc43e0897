"""Chooses a node's data directory, checks its file system, and checks that its data is this venue's.

An empty data directory may be the mount point of a missing disk, so a start must not simply begin a new log there
(decision 256). It needs a *permit*: a file with the venue's ID, which `ordinal create` or `ordinal init` writes. Only a
trial without an ID needs none.
"""

import fcntl
import os
import socket
import stat
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from exchange.hosting.creation import PERMIT_FILE, has_permit, remove_permit, save_permit
from exchange.hosting.local_storage import (
    SEQUENCERS,
    find_log_directories,
    has_data,
    list_further_sequencers,
)
from exchange.hosting.pending_commands import PendingCommands
from exchange.record_text import printable
from exchange.runtime.files import find_paths, make_directory, sync_directory, sync_file, write_private_file
from exchange.runtime.operating_system import unix_address
from exchange.runtime.reasons import is_temporary, system_reason_of
from exchange.runtime.remedies import format_command
from exchange.streams.address import JETSTREAM
from exchange.streams.api import LogNotFoundError
from exchange.streams.moving import MOVE_GUIDE
from ordinal.admin.maintenance.disks import check_not_moved, check_separate_disks, find_second_logs
from ordinal.config.deployment import deployment_path, encode_deployment, resolve_deployment, sign_in_path
from ordinal.config.location import read_venue_key
from ordinal.config.process_plan import (
    default_data_dir,
    explain_other_data_dir,
    list_sequencer_dirs,
    nats_store_dir,
    run_dir,
)
from ordinal.config.venue import Venue
from ordinal.config_paths import link_data_dir, place_data_dir
from ordinal.errors import CheckFailedError, CommandError, ConfigError, UsageError
from ordinal.history.venue_log import check_own_log
from ordinal.http.tokens import hash_token

_MARKER = "jetstream-engine"
"""An empty file in each data directory of a JetStream venue. The local engine is recognised by its log."""
BACKUP_MARKER = "ordinal-backup"
"""An empty file in each backup, even an incomplete one."""
RESTORE_MARKER = "restoring"
"""An empty file in a data directory from the beginning of a restore to its end."""
_USE_LOCAL_DISK = "choose a directory on a local disk, not a shared folder or network drive (in WSL, not under /mnt)"


def check_node(venue: Venue, node: str | None) -> None:
    """Raise UsageError unless `node` is a node of a JetStream venue, or None for a venue on the local engine."""
    if venue.jetstream is None and node is not None:
        raise UsageError(f"--node {node}: {venue.file} uses the local engine, which has no nodes; omit --node")
    if venue.jetstream is not None and node not in venue.nodes:
        problem = "--node: missing" if node is None else f"--node {node}: not a node of {venue.file}"
        raise UsageError(f"{problem}; allowed: {', '.join(venue.nodes)} (ordinal run-cluster starts them all)")


def is_backup(directory: Path) -> bool:
    """Return whether `ordinal backup` has written to a directory."""
    return os.path.isfile(directory / BACKUP_MARKER)


def check_outside_backups(data_dir: Path) -> None:
    """Raise UsageError if a data directory is a backup or lies inside one.

    That happens by default when a venue is started with the copy of the config that is in a backup.
    """
    if any(map(is_backup, (data_dir, *data_dir.resolve().parents))):
        raise UsageError(
            f"--data {data_dir}: is in a backup, and would issue ids again; use ordinal restore with another directory"
        )


def prepare_data_dir(venue: Venue, data: Path | None, node: str | None = None) -> Path:
    """Check and return the data directory, which is `data` or else the config's. Mark it if the engine is JetStream.

    The default directory has a subdirectory per node.

    Raises UsageError if the directory belongs to another venue or engine, is not the one that the config names, is in a
    backup, is partly restored, or is read-only. Also raises if a cluster's config does not fit its logs.
    """
    if data is None:
        if read_venue_key(venue.file, "data_dir"):
            return prepare_data_dir(venue, default_data_dir(venue.file), node)
        default = prepare_data_dir(venue, default_data_dir(venue.file))
        link_data_dir(venue.file)
        return default if node is None else prepare_data_dir(venue, default / node, node)
    check_named_data_dir(venue, data)
    check_outside_backups(data)
    remedy = f"choose another directory, and to keep the venue, use ordinal move ({MOVE_GUIDE})"
    if venue.jetstream is None:
        if os.path.exists(data / _MARKER):
            raise UsageError(f"--data {data}: belongs to the {JETSTREAM} engine, but {venue.file} uses local; {remedy}")
        if os.path.isfile(data / RESTORE_MARKER):
            raise UsageError(f"--data {data}: its restore was interrupted; repeat ordinal restore")
        check_own_log(venue, data)
        return data
    try:
        with suppress(LogNotFoundError):
            find_log_directories(data)
            raise UsageError(f"--data {data}: belongs to the local engine, but {venue.file} uses {JETSTREAM}; {remedy}")
        check_cluster_logs(venue, data, node)
        make_directory(data)
        (data / _MARKER).touch()
        sync_directory(data)
    except OSError as error:
        raise explain_unwritable(data, error) from error
    return data


def check_cluster_logs(venue: Venue, data_dir: Path, node: str | None = None) -> None:
    """Raise ConfigError if a cluster's config differs from its logs in the servers, the replicas or the venue name."""
    if venue.jetstream is not None:
        from ordinal.supervisor.cluster_changes import check_cluster_unchanged

        check_cluster_unchanged(venue, data_dir, node)


def check_named_data_dir(venue: Venue, data_dir: Path) -> None:
    """Raise UsageError if the config names another data directory. Commands would look for the venue there."""
    if problem := explain_other_data_dir(venue, data_dir):
        raise UsageError(f"--data {data_dir}: not allowed, because {problem}; omit --data, or change that key")


def prepare_start(venue: Venue, data: Path | None, node: str | None = None) -> Path:
    """Call `prepare_data_dir` for a start. Raise CheckFailedError if there is neither a log nor a permit to begin one.

    On one host, this is checked before anything is written, because the directory may be the mount point of a missing
    disk. A log on a second disk is not enough to start, because the missing disk may also hold a pending kill switch.

    A first start accepts its second disks, so it raises UsageError if one of them is not mounted.
    """
    data_dir = prepare_data_dir(venue, data, node)
    with suppress(OSError):  # the start reports a directory that cannot be used
        check_not_moved(venue, data_dir)
        _check_no_sequencer_dropped(venue, data_dir)
        if node == data_dir.name:
            _move_permit_to_node(venue, data_dir)
        if has_permit(data_dir, venue.id):
            check_separate_disks(venue, data_dir)
            _permit_new_logs(venue, data_dir)  # sequencers may have been added to the config since `init`
            # Do this last, because `samefile` raises if the permit has no hard link.
            if _locate_permit_link(venue).samefile(data_dir / PERMIT_FILE):
                _locate_permit_link(venue).unlink()
        elif venue.needs_permit and venue.jetstream is None and not has_data(data_dir, data_dir):
            raise CheckFailedError(_explain_no_log(venue, data_dir))
    return data_dir


def _check_no_sequencer_dropped(venue: Venue, data_dir: Path) -> None:
    """Raise ConfigError if the data directory has a log that no configured sequencer uses.

    The partitions of that log would otherwise start empty on another sequencer.
    """
    used = list_sequencer_dirs(venue, data_dir)
    for name in sorted(list_further_sequencers(data_dir)):
        if (directory := data_dir / SEQUENCERS / name) not in used:
            remedy = "restore that sequencer, and the `home` of its partitions"
            raise ConfigError(f"{venue.file}: process.{name}: missing or changed, but {directory} has a log; {remedy}")


def _move_permit_to_node(venue: Venue, node_dir: Path) -> None:
    """Move a permit from the parent directory into the node's own. `ordinal create` does not know the node."""
    if has_permit(node_dir.parent, venue.id):
        save_permit(node_dir, venue.id)
        remove_permit(node_dir.parent)


def _explain_no_log(venue: Venue, data_dir: Path) -> list[str]:
    return [
        f"{data_dir}: has no log of {venue.file}, and a start alone does not create one",
        "If the venue has run before, mount its disk or correct the data directory",
        "If that disk is lost, see docs/venue/storage.md, Recover from a lost disk",
        f"If it is a new venue, run this once: {format_command('create')}",
    ]


def _list_used_dirs(venue: Venue, data_dir: Path) -> list[Path]:
    """Return the sequencer directories, or in a cluster the NATS stores, that already have data."""
    if venue.jetstream is not None:
        stores = (nats_store_dir(venue, each) for each in (data_dir, *(data_dir / node for node in venue.nodes)))
        return [store for store in stores if any(find_paths(store, "jetstream/*/streams/*"))]
    return [each for each in list_sequencer_dirs(venue, data_dir) if has_data(data_dir, each)]


def _list_new_sequencer_dirs(venue: Venue, data_dir: Path) -> list[Path]:
    return [each for each in list_sequencer_dirs(venue, data_dir) if not has_data(data_dir, each)]


def _permit_new_logs(venue: Venue, data_dir: Path) -> None:
    """Write a permit for each sequencer that has never run, so that it can begin a log."""
    for directory in _list_new_sequencer_dirs(venue, data_dir):
        if not has_permit(directory, venue.id):
            save_permit(directory, venue.id)


def create_venue(venue: Venue, data: Path | None) -> Path:
    """Let the next start begin the logs of a new venue, or of a new sequencer. Return the data directory.

    Raises UsageError if a venue has run there or on a second disk, and the error of `explain_unwritable`.
    """
    data_dir = prepare_data_dir(venue, data)
    try:
        check_not_moved(venue, data_dir)
        used = _list_used_dirs(venue, data_dir)
        if not used:
            _check_no_copy_survives(venue, data_dir)
            _withdraw_default_permit(venue)
            save_permit(data_dir, venue.id)
        elif data_dir in used and _list_new_sequencer_dirs(venue, data_dir):
            _permit_new_logs(venue, data_dir)
        else:
            remedy = "start it, or choose another --data"
            raise UsageError(f"{used[0]}: a venue has run here, so nothing was changed; {remedy}")
    except OSError as error:
        raise explain_unwritable(data_dir, error) from error
    return data_dir


def _check_no_copy_survives(venue: Venue, data_dir: Path) -> None:
    """Raise UsageError if a second disk has a log. A start would recover it, but without safe mode."""
    if copies := find_second_logs(venue, data_dir).with_log:
        raise UsageError(
            f"{copies[0].resolve()}: has a copy of a log, so nothing was changed; mount the first disk, or if that is "
            f"lost, run `{format_command('admin', 'fill-disk')}`. For a new venue, move the copy away first"
        )


def create_default_venue(venue: Venue) -> None:
    """Call `create_venue` for the default directory, in a way that a later `create_venue` can undo.

    The operator may later mount a disk over that directory, which hides the permit. Whenever that disk was missing, the
    permit would reappear, and a start would open an empty venue. So the permit gets a hard link beside the config,
    through which it can still be emptied.
    """
    data_dir = create_venue(venue, None)
    with suppress(OSError):  # the link fails if the directory is already on a disk of its own
        _locate_permit_link(venue).hardlink_to(data_dir / PERMIT_FILE)
        sync_directory(venue.file.parent)


def _withdraw_default_permit(venue: Venue) -> None:
    """Empty the permit that `init` has left in the default directory, so that no empty venue can start there."""
    for path in (place_data_dir(venue.file) / PERMIT_FILE, _locate_permit_link(venue)):
        with suppress(OSError), path.open("r+b") as permit:  # it may be absent, or read-only
            permit.truncate()
            sync_file(permit.fileno())
    with suppress(OSError):
        _locate_permit_link(venue).unlink()


def _locate_permit_link(venue: Venue) -> Path:
    return venue.file.with_name(f".{venue.file.stem}.{PERMIT_FILE}")


def make_run_dir(data_dir: Path) -> Path:
    """Create a data directory and its directory of sockets and locks, and return the latter.

    Raises CommandError if it is not writable, or if its file system lacks something that a venue needs.
    """
    directory = run_dir(data_dir)
    try:
        data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        directory.mkdir(mode=0o700, exist_ok=True)
        with _ignore_temporary_errors():
            _check_file_system(data_dir)
        make_directory(data_dir)
    except OSError as error:
        raise explain_unwritable(data_dir, error) from error
    return directory


def explain_unwritable(data_dir: Path, error: OSError) -> CommandError:
    """Build the error for a data directory that cannot be written."""
    problem = f"--data {data_dir}: {error.strerror}"
    if is_temporary(error):  # another directory would be another venue
        return CheckFailedError(f"{problem}; free or repair the disk or the host, and start again")
    return UsageError(f"{problem}; choose a writable directory")


@contextmanager
def _ignore_temporary_errors() -> Iterator[None]:
    """Ignore temporary errors, such as a full disk, which do not show that a file system is unsuitable."""
    try:
        yield
    except OSError as error:
        if not is_temporary(error):
            raise


def _check_file_system(data_dir: Path) -> None:
    @contextmanager
    def require(ability: str) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            if is_temporary(error):
                raise
            problem = f"its file system cannot {ability} ({system_reason_of(error)})"
            raise UsageError(f"--data {data_dir}: {problem}; {_USE_LOCAL_DISK}") from error

    with tempfile.NamedTemporaryFile(dir=run_dir(data_dir), prefix="probe-") as file:
        path = Path(f"{file.name}.sock")
        with require("hold a Unix socket"), socket.socket(socket.AF_UNIX) as probe, unix_address(path) as address:
            probe.bind(address)
        try:
            # The directory will have passwords, and access to its sockets gives the operator's rights.
            with require("keep files private"):
                path.chmod(0o600)
                if (mode := stat.S_IMODE(path.stat().st_mode)) & (stat.S_IRWXG | stat.S_IRWXO):
                    raise PermissionError(f"mode 0600 becomes {mode:04o}")
        finally:
            path.unlink()
        with require("lock a file"):
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    with require("sync a directory"):
        sync_directory(data_dir)


def write_deployment(venue: Venue, data_dir: Path) -> None:
    """Store the deployment that is being started, and reserve disk space for pending commands.

    A kill switch or halt that is given during an outage needs both. The deployment's file is private, because it has a
    cluster's passwords.
    """
    deployment = resolve_deployment(replace(venue, file=Path(printable(str(venue.file.absolute())))), data_dir)
    make_directory(data_dir)
    write_private_file(deployment_path(data_dir), encode_deployment(deployment))
    if not venue.nodes:
        PendingCommands(data_dir).reserve()


def replace_sign_in_code(data_dir: Path, code: str | None) -> None:
    """Make `code` the console's only valid sign-in code. It is stored as an empty file that is named by its hash."""
    for path in find_paths(run_dir(data_dir), sign_in_path(data_dir, "*").name):
        path.unlink(missing_ok=True)
    if code is not None:
        write_private_file(sign_in_path(data_dir, hash_token(code)), "")
