"""The places between which the tests move a venue, and the command that does it."""

import re
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from exchange.streams.api import History
from ordinal.config.loader import load_venue
from ordinal.history.venue_log import observer_config, read_log
from ordinal.supervisor.nats_server import find_server
from tests.kit.ports import CLUSTER_PORT_OFFSETS, free_port_base, is_free
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue
from tests.kit.servers import check_server_allowed
from tests.kit.waiting import wait_until

_HOST_KEYS = re.compile(r"^(host|layout|settle_level|second_disk|history(?= = .archive)) = .*\n", re.MULTILINE)


class Place(NamedTuple):
    """A config with its data directory. All places of one venue have the same port base."""

    config: Path
    data: Path
    port_base: int

    @property
    def is_cluster(self) -> bool:
        return 'engine = "jetstream"' in self.config.read_text()

    def beside(self, name: str, text: str) -> Place:
        """Return a place whose config has this text, and shares the credentials file."""
        config = self.config.with_name(f"{name}.toml")
        if "\ncredentials = " not in text:
            text = text.replace("[venue]\n", f'[venue]\ncredentials = "{self.config.stem}.credentials.toml"\n', 1)
        config.write_text(text)
        return Place(config, self.data.with_name(name), self.port_base)

    def as_host(self, name: str) -> Place:
        """Return another data directory for this config of one host. Its second disk is named after it too."""
        return self.beside(name, self.config.read_text().replace(f"{self.data}-", f"{self.data.with_name(name)}-"))

    def as_cluster(self, name: str, nodes: int, generation: int = 1) -> Place:
        """Return the cluster that this config of one host becomes, with a server on each node."""
        text = _HOST_KEYS.sub("", self.config.read_text()).replace("[venue]\n", '[venue]\nengine = "jetstream"\n', 1)
        text += f"\n[jetstream]\ngeneration = {generation}\nreplicas = {nodes}\n"
        text += "".join(f'[node.n{number}]\nhost = "127.0.0.1"\n' for number in range(1, nodes + 1))
        place = self.beside(name, text)
        credentials = place.config.with_name(re.findall('\ncredentials = "(.*)"', place.config.read_text())[0])
        if "[secrets]" not in credentials.read_text():
            credentials.write_text(f'{credentials.read_text()}\n[secrets]\njetstream = "{"5" * 64}"\n')
        return place

    def run(self, command: str, *arguments: str, **options: object) -> subprocess.CompletedProcess[str]:
        """Run a command on the venue in this place."""
        target = ("--data", str(self.data), *(("--port-base", str(self.port_base)) if self.is_cluster else ()))
        return ordinal(command, str(self.config), *arguments, *target, **options)  # type: ignore[arg-type]

    def read(self) -> History:
        return read_log(observer_config(load_venue(self.config, self.port_base), self.data))

    @contextmanager
    def running(self) -> Iterator[RunningVenue]:
        """Run the venue, and in a cluster also its servers."""
        with RunningVenue(self.data, self.config, port_base=self.port_base) as venue:
            venue.wait_for_banner()
            yield venue

    @contextmanager
    def running_servers(self) -> Iterator[None]:
        """Run only the NATS servers of a cluster."""
        check_server_allowed("NATS")
        nodes = load_venue(self.config, self.port_base).server_nodes
        with ExitStack() as stack:
            for name in nodes:
                directory = self.data / name
                written = self._replace(data=directory).run("nats-config", "--node", name)
                assert written.returncode == 0, written.stderr
                options = ("--config", written.stdout.strip(), "--log", directory / "nats.log")
                server = subprocess.Popen([find_server().path, *options])
                stack.callback(server.wait)
                stack.callback(server.kill)
            wait_until(lambda: not any(is_free(node.nats_port or 0) for node in nodes.values()))
            yield


def choose_place(config: Path, data: Path) -> Place:
    """Return a venue's first place, with ports that a cluster can use too."""
    return Place(config, data, free_port_base(CLUSTER_PORT_OFFSETS))


def list_move_arguments(old: Place, new: Place, *options: str) -> list[str]:
    to_data = () if new.is_cluster else ("--to-data", str(new.data))
    places = (str(old.config), "--to", str(new.config), "--data", str(old.data), *to_data)
    return ["move", *places, "--port-base", str(old.port_base), *options]


def try_move(old: Place, new: Place, *options: str) -> subprocess.CompletedProcess[str]:
    return ordinal(*list_move_arguments(old, new, *options))


def move(old: Place, new: Place, *options: str) -> str:
    """Run a move that must succeed, and return its stdout."""
    done = try_move(old, new, *options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
