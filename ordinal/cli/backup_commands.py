"""`ordinal backup`, `ordinal restore` and `ordinal move`."""

import shlex
import signal
import time
from pathlib import Path
from typing import Annotated

import typer

from exchange.record_text import time_text
from exchange.runtime.remedies import format_command
from exchange.streams.address import JETSTREAM
from exchange.telemetry.log import set_up_logging
from ordinal.admin.attribution import build_attribution
from ordinal.backup.commands import create_backup, list_changed_files, restore_backup
from ordinal.backup.manifest import CONFIG_DIR
from ordinal.backup.move import move_venue, prepare_move
from ordinal.cli.admin_target import By, Why
from ordinal.cli.parameters import Config, Data, PlainTcp, PortBase, print_notice, progress_bars
from ordinal.cli.venue_user import become_owner_of_backups, become_venue_user, check_new_disk
from ordinal.config.deployment import Deployment
from ordinal.config.loader import check_tls_files, load_venue
from ordinal.config.location import read_venue_key
from ordinal.config.process_plan import default_data_dir
from ordinal.errors import ConfigError, NotProvedError, UsageError
from ordinal.history.venue_log import name_venue
from ordinal.monitor.failed_start import forget_failed_start


def backup(
    config: Config,
    directory: Annotated[
        Path,
        typer.Argument(
            metavar="DIR", help="A new or empty directory for the backup, or with --add, the folder of backups."
        ),
    ],
    add: Annotated[
        bool,
        typer.Option("--add", help="Add a backup to the folder DIR, named after the time. Implies --previous DIR."),
    ] = False,
    previous: Annotated[
        Path | None,
        typer.Option(
            metavar="FOLDER",
            help="The folder of backups, or one backup. Copy and replay only what the newest usable one lacks.",
        ),
    ] = None,
    data: Data = None,
    port_base: PortBase = None,
) -> None:
    """Copy the log, the config and the credentials of a running or stopped venue, and audit the copy.

    Prints a digest of each partition's history, as `ordinal audit` does. With --add or --previous, unchanged files are
    hard links to an earlier backup. Each backup can still be restored without the others.

    With history = "remove", old backups are the only record of old trades: keep the first one, and then one at least
    every history_s. Otherwise the newest backup has all records, except those that a restore or damage has lost.

    Exits with 4 if the backup is complete, but prints a new NOT PROVED or INVARIANT VIOLATED.
    After an error, it removes its own files.

    Example: ordinal backup config/demo.toml --add /backups
    """
    if add:
        if previous is not None:
            raise UsageError("--previous: not allowed with --add, which continues the newest backup in DIR; omit it")
        # Without colons, which tar, rsync and docker would take for the end of a host's or a volume's name.
        previous, directory = directory, directory / time.strftime("%Y-%m-%dT%H%M%SZ", time.gmtime())
    become_owner_of_backups(config, data, directory, previous)
    venue = load_venue(config, port_base)
    with progress_bars() as progress:
        report = create_backup(venue, data or default_data_dir(config), directory, previous, progress, print_notice)
    print(*report.lines, sep="\n")
    if report.newly_unproved:
        raise NotProvedError([*report.newly_unproved, f"{directory}: is complete, and the next backup can continue it"])


def restore(
    config: Config,
    directory: Annotated[Path, typer.Argument(metavar="BACKUP", help="A directory that `ordinal backup` has written.")],
    data: Data = None,
    port_base: PortBase = None,
    by: By = None,
    why: Why = "",
) -> None:
    """Restore a backup into a data directory or a cluster that has no log. Everything later is recorded as lost.

    The next start halts every instrument, cancels every order, resets every session and enters safe mode. No id is
    issued again.

    Damaged files are repaired or rebuilt if possible. Exits with 4 if the backup is restored, but old records are
    still damaged.

    Example: ordinal restore config/demo.toml /backups/monday --why "disk failure"
    """
    attribution = build_attribution(by, why or "restored from a backup")
    check_new_disk(config, data)
    become_venue_user(config, data, needed=[directory])
    venue, data_dir = load_venue(config, port_base), data or default_data_dir(config)
    with progress_bars() as progress:
        manifest, notices, damaged, unfilled = restore_backup(venue, directory, data_dir, attribution, progress)
    forget_failed_start(data_dir)  # its advice may be to create a new venue
    for notice in notices:
        print_notice(notice)
    try:
        check_tls_files(venue)
    except ConfigError as error:
        print_notice(f"warning: {error.lines[0]}; a backup has no TLS files, so install them before the start")
    print(f"{name_venue(venue, data_dir)}: restored up to {time_text(manifest.last_time)}; later records are lost")
    print("The next start halts every instrument, cancels every order and resets every session.")
    print(f"The venue opens in safe mode. Once you have repaired it: {format_command('admin', 'leave-safe-mode')}")
    print(f"To reopen an instrument: {format_command('admin', 'instrument resume SYMBOL')}")
    changed = list_changed_files(venue, manifest)
    for file in changed:
        print(f"{file} has changed since the backup; the earlier one is in {directory / CONFIG_DIR}")
    for disk in unfilled:
        print_notice(_explain_unfilled(disk, is_needed=venue.settle_level > 1))
    if damaged:
        raise NotProvedError(map(_explain_damage, damaged))


def move(
    config: Annotated[Path, typer.Argument(metavar="OLD", help="The config under which the venue has run so far.")],
    to: Annotated[Path, typer.Option(metavar="NEW", help="The config under which it continues.")],
    prepare: Annotated[
        bool, typer.Option("--prepare", help="Only check NEW, copy, and verify the whole copy. The venue may trade.")
    ] = False,
    data: Data = None,
    to_data: Annotated[
        Path | None, typer.Option(metavar="DIR", help="The data directory of NEW, if that is for one host.")
    ] = None,
    port_base: PortBase = None,
    plain_tcp: PlainTcp = False,
) -> None:
    """Continue a venue under another config: on a cluster, on one host, or on a cluster of another size.

    Everything stays as it is, so to a member it looks like a restart. First copy the history with --prepare while the
    venue trades. Then stop the venue, and run the command without --prepare. It copies the rest, and retires the old
    log for good. The NATS servers of a cluster must be running, but not its nodes.

    If the command is interrupted, repeat it.

    Example: ordinal move venue.toml --to cluster.toml --prepare
    """
    if read_venue_key(to, "engine") != JETSTREAM:
        check_new_disk(to, to_data)
        become_venue_user(to, to_data, needed=[config])
    elif to_data is not None:
        raise UsageError(f"--to-data: not allowed, because the NATS servers of {to} store its log; omit it")
    else:
        become_venue_user(config, data, needed=[to])
    old = Deployment(load_venue(config, port_base), data or default_data_dir(config))
    new = Deployment(load_venue(to, port_base, plain_tcp=plain_tcp), to_data or default_data_dir(to))
    set_up_logging("move", "error")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that it says which venue can open
    with progress_bars() as progress:
        lines = (prepare_move if prepare else move_venue)(old, new, progress)
    print(*lines, sep="\n")


def _explain_unfilled(disk: Path, *, is_needed: bool) -> str:
    effect = "ONE STEP REMAINS: the venue needs" if is_needed else "warning: the log has no copy on"
    return f"{effect} its second disk, {disk}. Once that is mounted, run: {format_command('admin', 'fill-disk')}"


def _explain_damage(segment: Path) -> str:
    command = format_command("admin", f"accept-damage {shlex.quote(str(segment))} --why TEXT")
    return f"{segment}: has damaged old records; replace it with an intact copy, or start the venue and run: {command}"
