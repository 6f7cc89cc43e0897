"""`ordinal audit`. The console script loads it without the other commands, whose imports would delay the workers."""

import json
from dataclasses import asdict
from pathlib import Path
from typing import Annotated

import typer

from exchange.copying.local_backup import find_misleading_file
from exchange.records.positions import End
from exchange.runtime.files import is_directory
from exchange.runtime.operating_system import count_usable_cpus
from exchange.runtime.reasons import reason_of
from exchange.streams.api import HistoryRemovedError, LogError, LogNotFoundError, Progress
from ordinal.backup.commands import load_backup
from ordinal.cli import completion
from ordinal.cli.invocation import invoke_alone
from ordinal.cli.parameters import Config, Data, Json, PortBase, print_notice, progress_bars
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import default_data_dir
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, NotProvedError, UsageError
from ordinal.history.audit.continuous_audit import follow_audit
from ordinal.history.audit.digests import DigestReport, DigestRequest, load_digests
from ordinal.history.audit.replay import (
    AuditedStream,
    DifferenceError,
    UnprovedRange,
    Violation,
    audit_venue,
    format_audit_result,
)
from ordinal.supervisor.data_directory import is_backup


def audit(
    config: Config,
    partition: Annotated[
        str | None, typer.Argument(metavar="PARTITION", help="Default: all.", autocompletion=completion.partitions)
    ] = None,
    from_checkpoint: Annotated[bool, typer.Option(help="Replay only from the latest checkpoints (faster).")] = False,
    follow: Annotated[
        bool, typer.Option(help="Start at the latest checkpoints and keep auditing records as they become durable.")
    ] = False,
    jobs: Annotated[
        int | None, typer.Option(min=1, help="Partitions to audit in parallel, without --follow. Default: one per CPU.")
    ] = None,
    verify: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="Fail unless each partition matches its digest from an earlier audit."),
    ] = None,
    continue_from: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="Trust the digests of an earlier audit, and hash only later records."),
    ] = None,
    as_json: Json = False,
    data: Data = None,
    port_base: PortBase = None,
) -> None:
    """Replay the input and compare the tape and every participant's stream with the log, byte for byte.

    Prints a digest of each partition's history. Publish the digests, so that a later rewrite of the log is evident.

    Exits with 1 at the first difference, for a damaged log, or if a matcher violates an invariant. Exits with 4 if the
    only output that the installed code does not reproduce is another version's. CONFIG may be a backup's directory.

    Example: ordinal audit config/demo.toml
    """
    with progress_bars() as progress:
        venue, data_dir, has_all_history = _find_audited_venue(config, data, port_base, progress, verifies=bool(verify))
    if follow and (verify or continue_from):
        raise UsageError("--follow: not allowed with --verify or --continue-from, because it computes no digests")
    from_checkpoint = from_checkpoint or not has_all_history
    request = DigestRequest(load_digests(verify), load_digests(continue_from))
    digests = DigestReport([], [], [], [])
    proved: dict[str, End] = {}
    unproved: list[UnprovedRange] = []
    violations: list[Violation] = []
    try:
        with progress_bars("following, no difference so far; press Ctrl-C to stop" if follow else "") as progress:
            if follow:
                audited, proved, violations = follow_audit(venue, data_dir, partition, progress)
            else:
                wanted = request if verify or continue_from or not from_checkpoint else None
                report = audit_venue(
                    venue, data_dir, partition, progress, from_checkpoint, jobs or count_usable_cpus(), wanted
                )
                audited, digests = report.streams, report.digests or digests
                unproved, violations = report.unproved, report.violations
    except DifferenceError as error:
        if as_json:
            print(json.dumps({"difference": error.difference}))
        raise
    except HistoryRemovedError as error:
        if from_checkpoint or follow:
            raise
        remedy = "pass --from-checkpoint, or audit a backup that has them"
        raise CheckFailedError(f"the first records are no longer in the log: {error}; {remedy}") from error
    if as_json:
        _print_json(audited, unproved, violations, digests)
    else:
        _print_audited(audited, digests, from_checkpoint or follow)
        for name, end in proved.items():
            print(f"{name}: no difference below position {end}")
    _raise_findings(violations, unproved)


def _raise_findings(violations: list[Violation], unproved: list[UnprovedRange]) -> None:
    """Raise the error for the most serious kind of finding, if there is any."""
    if violations:
        raise CheckFailedError(map(str, [*violations, *unproved]))
    if unproved:
        raise NotProvedError(map(str, unproved))


def _find_audited_venue(
    config: Path, data: Path | None, port_base: int | None, progress: Progress, *, verifies: bool
) -> tuple[Venue, Path, bool]:
    """Return the venue, its data directory, and False for a backup that lacks old records. Verify a backup's files."""
    if is_directory(config):
        if data is not None:
            raise UsageError(f"--data {data}: not allowed with the backup {config}, which has its own data; omit it")
        manifest = load_backup(config, progress)
        venue, data_dir = load_venue(config / manifest.config, port_base, is_backup=True), config
        has_all_history = manifest.has_all_history
    else:
        venue, data_dir = load_venue(config, port_base), data or default_data_dir(config)
        has_all_history = not is_backup(data_dir) or load_backup(data_dir, progress).has_all_history
    if venue.jetstream is None and (is_backup(data_dir) or verifies):
        _check_log_files(data_dir, progress)
    if not has_all_history:
        print_notice("the backup lacks old records, so only those since the latest checkpoints are checked")
    return venue, data_dir, has_all_history


def _check_log_files(data_dir: Path, progress: Progress) -> None:
    """Raise CheckFailedError if the files could show other readers another history than the one that is audited."""
    try:
        problem = find_misleading_file(data_dir, progress)
    except LogNotFoundError:
        return  # the audit reports it, with the remedy
    except LogError as error:
        raise CheckFailedError(reason_of(error)) from error
    if problem:
        raise CheckFailedError(problem)


def _print_json(
    audited: list[AuditedStream], unproved: list[UnprovedRange], violations: list[Violation], digests: DigestReport
) -> None:
    findings = {
        "difference": None,
        "streams": [asdict(entry) for entry in audited],
        "not_proved": [entry._asdict() for entry in unproved],
        "violations": [entry._asdict() for entry in violations],
    }
    print(json.dumps(findings | digests.to_json()))


def _print_audited(audited: list[AuditedStream], digests: DigestReport, quick: bool) -> None:
    for entry in audited:
        print(format_audit_result(entry))
    trusted_ends = {digest.partition: digest.end for digest in digests.trusted}
    for partition, end in trusted_ends.items():
        print(f"{partition}: the records below {end} are trusted, not verified")
    for partition, end, _ in digests.verified:
        if end == 0:
            continue
        records = f"from {trusted_ends[partition]} to {end}" if partition in trusted_ends else f"below {end}"
        print(f"{partition}: the records {records} match the published digest")
    verified_ends = {digest.partition: digest.end for digest in digests.verified}
    for partition, end, _ in digests.digests:
        if partition in verified_ends and verified_ends[partition] < end:
            print(f"{partition}: the records from {verified_ends[partition]} to {end} are in no published digest")
    for line in (*digests.digests, *(f"no digest: {reason}" for reason in digests.no_digest)):
        print(line)
    suffix = " since the latest checkpoints; earlier records were not checked" if quick else ""
    print(f"no difference in {sum(entry.equal for entry in audited)} records{suffix}")


def run_command(arguments: list[str]) -> int:
    """Run `ordinal`, whose first argument must be `audit`, and return the exit code."""
    return invoke_alone(audit, arguments)
