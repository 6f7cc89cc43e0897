"""Finds the venue for the commands that must work without a valid config: `status`, kill switches and halts."""

from contextlib import suppress
from pathlib import Path

from exchange.hosting.local_storage import load_retirement
from exchange.streams.api import LogError
from ordinal.config.deployment import Deployment, load_deployment, resolve_deployment
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import default_data_dir
from ordinal.config.venue import Venue
from ordinal.errors import ConfigError


def find_deployment(config: Path, data: Path | None, port_base: int | None) -> Deployment:
    """Return the deployment that was last started in the data directory, or else the config's.

    The config serves a machine that runs no node of a cluster, which includes the host that a venue has left.
    Raises ConfigError if it is needed and invalid.
    """
    data_dir = data or default_data_dir(config)
    stored = load_deployment(data_dir)
    if stored is not None and not _is_meant_elsewhere(stored, config, data, port_base):
        return stored
    try:
        return resolve_deployment(load_venue(config, port_base), data_dir)
    except ConfigError as error:
        hint = f"{data_dir}: no venue was started here; pass the data directory of the running venue with --data"
        raise (error if stored else ConfigError([*error.lines, hint])) from None


def _is_meant_elsewhere(stored: Deployment, config: Path, data: Path | None, port_base: int | None) -> bool:
    """Return whether a command is for another place than the last start in its data directory. Never raises."""
    if stored.venue.nodes and port_base not in (None, stored.venue.port_base):
        return True
    with suppress(ConfigError, LogError, OSError):
        if load_retirement(stored.data_dir):
            return True
        # The two configs of a move may name the same data directory. An edit of the running one changes nothing.
        if data is None and config.resolve() != stored.venue.file.resolve():
            return _find_generation(load_venue(config)) != _find_generation(stored.venue)
    return False


def _find_generation(venue: Venue) -> int | None:
    return None if venue.jetstream is None else venue.jetstream.generation
