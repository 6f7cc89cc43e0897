"""What must hold for a venue to continue under another config. A move checks it before it copies anything."""

from exchange.hosting.safe_mode_request import has_request
from exchange.records.partitions import COMMAND
from exchange.records.trading import plans
from exchange.reference.venue_state import VenueState
from exchange.streams.moving import MOVE_GUIDE, MovableHistory
from ordinal.admin.plans.writer import PlanLogFold
from ordinal.admin.start import rehearse_start
from ordinal.backup.move_places import list_directories
from ordinal.config.deployment import Deployment, load_deployment
from ordinal.config.errors import ConfigErrors
from ordinal.config.loader import check_tls_files
from ordinal.config.process_plan import list_committer_dirs
from ordinal.config.venue import Venue
from ordinal.errors import ConfigError, UsageError
from ordinal.history.venue_log import check_configured


def check_configs(old: Venue, new: Venue) -> None:
    """Raise ConfigError unless `new` describes the same venue as `old`."""
    errors, remedy = ConfigErrors(new.file), f"copy it from {old.file}"
    for key, before, after in (("id", old.id, new.id), ("comp_id", old.comp_id, new.comp_id)):
        if before != after:
            errors.add(f"venue.{key}", f'"{after}", but the venue has "{before}"; {remedy}')
    if new.jetstream is not None:
        used = 0 if old.jetstream is None else old.jetstream.generation
        if new.jetstream.generation <= used:
            problem = f"{new.jetstream.generation or 'missing'}, but a move begins a new generation"
            remedy = f"set a higher number than the venue has ever had, such as {used + 1}, before its servers start"
            errors.add("jetstream.generation", f"{problem}; {remedy} ({MOVE_GUIDE})")
    errors.raise_if_any()
    _check_credentials(old, new)
    if new.jetstream is None:  # each node of a cluster has files of its own
        check_tls_files(new)


def check_separate_directories(old: Deployment, new: Deployment) -> None:
    """Raise UsageError if the new config would put a log into a directory that the old venue uses."""
    if old.venue.nodes or new.venue.nodes:
        return
    used = {directory.resolve() for directory in list_directories(old)}
    if new.data_dir.resolve() == old.data_dir.resolve():
        raise UsageError(f"{old.data_dir}: is the data directory of both configs; choose another with --to-data")
    for directory in list_directories(new):
        if directory.resolve() in used:
            key = "--to-data" if directory == new.data_dir else f"durability.second_disk of {new.venue.file}"
            problem = f"has the log of {old.venue.file}, which the venue still needs"
            raise UsageError(f"{directory}: {problem}; leave it as it is, and choose another directory as {key}")


def _check_no_disk_omitted(old: Deployment) -> None:
    """Raise ConfigError if the config omits a second disk of the last start. The move would not retire that disk."""
    started = None if old.venue.nodes else load_deployment(old.data_dir)
    used = [] if started is None else list_committer_dirs(started.venue, old.data_dir)
    configured = {directory.resolve() for directory in list_committer_dirs(old.venue, old.data_dir)}
    if omitted := [directory for directory in used if directory.resolve() not in configured]:
        problem = f"missing, but the venue was last started with {omitted[0]}"
        remedy = "put it back or, if that disk is lost, first start the venue without it"
        raise ConfigError(f"{old.venue.file}: durability.second_disk: {problem}; {remedy}")


def _check_credentials(old: Venue, new: Venue) -> None:
    """Raise ConfigError if the new credentials file lacks or changes a token or a password of the old one."""
    errors = ConfigErrors(new.credentials_file or new.file)
    keys = [f"tokens.{token.name}" for sha256, token in old.tokens.items() if new.tokens.get(sha256) != token]
    keys += (f"passwords.{name}" for name, it in old.password_hashes.items() if new.password_hashes.get(name) != it)
    for key in keys:
        errors.add(key, f"missing or changed; copy it from {old.credentials_file}, and change it after the move")
    errors.raise_if_any()


def check_log_fits(old: Deployment, new: Venue, history: MovableHistory) -> None:
    """Raise UsageError unless the venue whose history this is can start under `new`. Raises LogError or OSError."""
    _check_no_disk_omitted(old)
    for venue in (old.venue, new):
        check_configured(venue.file, venue.partitions, history.partitions)
    state = PlanLogFold().extend(record.payload for record in history.stream_records(COMMAND, plans.STREAM))
    _check_has_started(old, state)
    rehearse_start(new, state)
    if floors := history.find_floors():
        errors, problem = ConfigErrors(new.file), "needs the whole history, but retention has removed a part"
        for committer in new.processes_running("committer"):
            errors.add(f"process.{committer.name}", f"a second disk {problem}; remove it")
        for kind, partition in new.decoder_pairs:
            if partition in floors and (kind, partition) not in old.venue.decoder_pairs:
                errors.add(f"{kind}:{partition}", f"a new decoder {problem}; remove it, or list the processes")
        errors.raise_if_any()


def _check_has_started(old: Deployment, state: VenueState) -> None:
    """Raise UsageError if the log is incomplete until the next start: the venue is new, or safe mode is pending."""
    remedy = "start the venue once, and repeat the move"
    if state.is_new:
        raise UsageError(f"{old.venue.file}: the venue has never opened; start the new config instead, or {remedy}")
    if state.safe_mode is None and has_request(old.data_dir):
        raise UsageError(f"{old.data_dir}: has a request for safe mode that is not in its log yet; {remedy}")
