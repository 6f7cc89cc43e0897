"""The deployment of a running venue: its config without the entities (decision 122).

Each start stores it in the run directory. A command can then reach the venue even if the config or the credentials file
has since been edited or broken.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

import msgspec

from exchange.hosting.process_config import ProcessConfig
from exchange.streams.address import JETSTREAM
from ordinal.config.process_plan import OBSERVER, OPERATOR, nats_password, peer_config, run_dir
from ordinal.config.venue import Venue


@dataclass(frozen=True, slots=True)
class Deployment:
    """A venue's processes and nodes, and the data directory through which commands reach it.

    `venue` has no entities. Its only credentials are the NATS passwords of the operator and the observer.
    """

    venue: Venue
    data_dir: Path

    @property
    def observer(self) -> ProcessConfig:
        """The process config with which a command reads the log. `data_dir` is kept as it was given, for errors."""
        return replace(peer_config(self.venue, self.data_dir, OBSERVER), data_dir=str(self.data_dir))


_DECODER = msgspec.json.Decoder(Venue, dec_hook=lambda _, text: Path(text))


def admin_socket(data_dir: Path, monitor: str) -> Path:
    """Return the Unix socket on which a monitor serves the operator API."""
    return run_dir(data_dir) / f"{monitor}.api"


def sign_in_path(data_dir: Path, code_hash: str) -> Path:
    """Return the path of a sign-in code's marker file. The code with this hash is valid while that file exists."""
    return run_dir(data_dir) / f"{code_hash}.sign-in"


def deployment_path(data_dir: Path) -> Path:
    """Return the path of the stored deployment. It has no `.json` suffix, so it cannot clash with a process config."""
    return run_dir(data_dir) / "deployment"


def resolve_deployment(venue: Venue, data_dir: Path) -> Deployment:
    """Return the deployment that a config describes."""
    peers = (OPERATOR, OBSERVER) if venue.jetstream is not None else ()
    secrets = {f"{JETSTREAM}/{peer}": nats_password(venue, peer) for peer in peers}
    venue = replace(venue, password_hashes={}, tokens={}, secrets=secrets, credentials_file=None)
    venue = replace(venue, instruments=(), participants=(), accounts=(), sessions=(), assets=(), bot_instruments=())
    return Deployment(replace(venue, instrument_defaults=None, unstated_checks=frozenset()), data_dir)


def encode_deployment(deployment: Deployment) -> str:
    """Return the text of a deployment's file.

    It omits `data_dir`, so that a command run on a copy of the data directory is not directed to the original.
    """
    return msgspec.json.encode(deployment.venue, enc_hook=os.fspath).decode()


def load_deployment(data_dir: Path) -> Deployment | None:
    """Return the deployment of the latest start in a data directory or in its nodes' subdirectories, if any."""
    stored = max(_read_deployments(data_dir), key=lambda each: each[0], default=None)
    return None if stored is None else stored[1]


def _read_deployments(data_dir: Path) -> Iterator[tuple[int, Deployment]]:
    """Yield each readable deployment, with the time at which it was written."""
    directories = [data_dir]
    with suppress(OSError):
        directories += data_dir.iterdir()
    for directory in directories:
        path = deployment_path(directory)
        try:
            written, stored = path.stat().st_mtime_ns, _DECODER.decode(path.read_bytes())
        except OSError, ValueError:
            continue
        if directory == data_dir or directory.name in stored.nodes:
            yield written, Deployment(stored, directory)
