"""`ordinal backup` and `ordinal restore`."""

from pathlib import Path
from typing import Annotated

import typer

from ordinal.admin.attribution import build_attribution
from ordinal.backup.commands import CONFIG_DIR, create_backup, list_changed_files, restore_backup, restore_cluster
from ordinal.cli.admin_target import By, Why
from ordinal.cli.parameters import Config, Data, PortBase, progress_bars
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
        typer.Option(metavar="BACKUP", help="An earlier backup of this venue. Copy and replay only what is new since."),
    ] = None,
    data: Data = None,
    port_base: PortBase = None,
) -> None:
    """Copy the log, the config and the credentials of a running or stopped venue, and audit the copy.

    Prints a digest of each partition's history, as `ordinal audit` does. With --previous, unchanged files are hard
    links to that backup. Each backup is still complete, and any can be deleted.

    Exits with 4 if the backup is complete, but its audit could not prove everything since the previous one.

    Example: ordinal backup config/demo.toml /backups/tuesday --previous /backups/monday
    """
    venue = load_venue(config, port_base)
    with progress_bars() as progress:
        report = create_backup(venue, data or default_data_dir(config), directory, progress, previous)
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

    Example: ordinal restore config/demo.toml /backups/monday --why "disk failure"
    """
    venue, data_dir = load_venue(config, port_base), data or default_data_dir(config)
    attribution = build_attribution(by, why or "restored from a backup")
    restore_venue = restore_cluster if venue.jetstream else restore_backup
    with progress_bars() as progress:
        manifest = restore_venue(venue, directory, data_dir, attribution, progress)
    print(f"{name_venue(venue, data_dir)}: restored up to {time_text(manifest.last_time)}; later records are lost")
    print("The next start halts every instrument, cancels every order and resets every session.")
    print(f"The venue opens in safe mode. Once you have repaired it: {format_command('admin', 'leave-safe-mode')}")
    print(f"To reopen an instrument: {format_command('admin', 'instrument resume SYMBOL')}")
    changed = list_changed_files(venue, manifest)
    for file in changed:
        print(f"{file} has changed since the backup; the earlier one is in {directory / CONFIG_DIR}")
