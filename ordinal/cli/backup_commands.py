"""`ordinal backup` and `ordinal restore`."""

import shlex
from pathlib import Path
from typing import Annotated

import typer

from ordinal.admin.attribution import build_attribution
from ordinal.backup.commands import create_backup, list_changed_files, restore_backup
from ordinal.backup.manifest import CONFIG_DIR
from ordinal.cli.admin_target import By, Why
from ordinal.cli.parameters import Config, Data, PortBase, print_notice, progress_bars
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import default_data_dir
from ordinal.errors import NotProvedError
from ordinal.exchange.record_text import time_text
from ordinal.history.venue_log import name_venue
from ordinal.runtime.remedies import format_command


def backup(
    config: Config,
    directory: Annotated[Path, typer.Argument(metavar="DIR", help="A new or empty directory for the backup.")],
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

    Prints a digest of each partition's history, as `ordinal audit` does. With --previous, unchanged files are hard
    links to an earlier backup. Each backup can still be restored without the others.

    With history = "remove", old backups are the only record of old trades: keep the first one, and then one at least
    every history_s. Otherwise the newest backup has all records, except those that a restore or damage has lost.

    Exits with 4 if the backup is complete, but prints a new NOT PROVED or INVARIANT VIOLATED.
    After an error, it removes its own files.

    Example: ordinal backup config/demo.toml /backups/tuesday --previous /backups
    """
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
    venue, data_dir = load_venue(config, port_base), data or default_data_dir(config)
    attribution = build_attribution(by, why or "restored from a backup")
    with progress_bars() as progress:
        manifest, notices, damaged = restore_backup(venue, directory, data_dir, attribution, progress)
    for notice in notices:
        print_notice(notice)
    print(f"{name_venue(venue, data_dir)}: restored up to {time_text(manifest.last_time)}; later records are lost")
    print("The next start halts every instrument, cancels every order and resets every session.")
    print(f"The venue opens in safe mode. Once you have repaired it: {format_command('admin', 'leave-safe-mode')}")
    print(f"To reopen an instrument: {format_command('admin', 'instrument resume SYMBOL')}")
    changed = list_changed_files(venue, manifest)
    for file in changed:
        print(f"{file} has changed since the backup; the earlier one is in {directory / CONFIG_DIR}")
    if damaged:
        raise NotProvedError(map(_explain_damage, damaged))


def _explain_damage(segment: Path) -> str:
    command = format_command("admin", f"accept-damage {shlex.quote(str(segment))} --why TEXT")
    return f"{segment}: has damaged old records; replace it with an intact copy, or start the venue and run: {command}"
