"""A change of a cluster's config is refused if it could cost the log. The stores are those of real servers."""

import asyncio
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from exchange.hosting.cluster_membership import derive_server_id, read_memberships
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.log_admin import SuspectedLogError, prepare_logs
from exchange.streams.jetstream.log_transfer import LogRestorer
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import RESTORER, nats_password, plan_processes
from ordinal.supervisor.data_directory import make_run_dir, write_deployment
from ordinal.supervisor.nats_server import write_server_config
from tests.kit.configs import PASSWORD_HASH
from tests.kit.nats_cluster import running_server, write_certificates
from tests.kit.ports import free_port_base
from tests.kit.program import ordinal
from tests.kit.running_venue import running_venue
from tests.kit.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.long

THREE, RENAMED, FIVE = ("n1", "n2", "n3"), ("n1", "n2", "n4"), ("n1", "n2", "n3", "n4", "n5")
PORT_OFFSETS = (1, *range(41, 46), *range(51, 56))
TLS = 'authorities = "authority.pem"\ncertificate = "nats.pem"\nkey = "nats.pem"'
KEEP_NAMES = "restore the [node] tables: a replaced host keeps its node's name, and a further node has no NATS server"
MOVE = (
    "To change the servers or the replicas, run `ordinal move OLD.toml --to NEW.toml` "
    "with a new jetstream.generation (docs/venue/move.md)"
)
MARKET = """
[partition.sym-1]
[partition.user-1]

[process.market]
node = "n1"
runs = ["gateway", "matcher:sym-1:a", "partitioner:sym-1:a", "clock:sym-1:a"]
order_entry_port = 9001

[[instrument]]
symbol = "ALFA"
tick = "0.01"
lot = "1"
largest_order = 1000

[[participant]]
name = "ACME"

[[session]]
comp_id = "ACME-1"
participant = "ACME"
purpose = "order_entry"
"""


@dataclass(frozen=True)
class Site:
    """A config, with the data directories of its nodes under `data/`.

    Without `is_checked`, server configs are written for any change, as release 1.5 did.
    """

    directory: Path
    port_base: int
    is_checked: bool = True

    @property
    def config(self) -> Path:
        return self.directory / "venue.toml"

    @property
    def data(self) -> Path:
        return self.directory / "data"

    def configure(
        self,
        servers: Sequence[str] = THREE,
        replicas: int = 3,
        jetstream: str = "",
        plain_nodes: Sequence[str] = (),
        name: str = "acme",
        secret: str = "1" * 32,
    ) -> None:
        text = f'[venue]\nname = "{name}"\ncomp_id = "ORDINAL"\nengine = "jetstream"\ncredentials = "secrets.toml"\n'
        text += f"trial = true\n[jetstream]\nreplicas = {replicas}\n{jetstream}\n"
        for node in (*servers, *plain_nodes):
            text += f'[node.{node}]\nhost = "127.0.0.1"\n'
            text += f"nats_port = 904{node[1]}\nroute_port = 905{node[1]}\n" if node in servers else ""
        self.config.write_text(text + MARKET)
        credentials = f'[secrets]\njetstream = "{secret}"\n[passwords]\nACME-1 = "{PASSWORD_HASH}"\n'
        (self.directory / "secrets.toml").write_text(credentials)

    def run(self, command: str, node: str | None, data: str | None = None) -> subprocess.CompletedProcess[str]:
        """Run a command for a node, by default on that node's own directory."""
        options = ("--data", str(self.data / (data or node or "")), "--port-base", str(self.port_base))
        return ordinal(command, str(self.config), *(["--node", node] if node else []), *options)

    def write_server_configs(self, *nodes: str) -> None:
        for node in nodes:
            if not self.is_checked:
                write_server_config(load_venue(self.config, self.port_base), node, self.data / node)
                continue
            done = self.run("nats-config", node)
            assert (done.returncode, done.stdout, done.stderr) == (0, f"{self.data / node}/nats.conf\n", "")

    def refuse(self, command: str, node: str | None, data: str | None = None) -> list[str]:
        """Run a command that must fail and leave every `nats.conf` as it is. Return its error, with short paths."""
        before = self._read_server_configs()
        done = self.run(command, node, data)
        assert (done.returncode, self._read_server_configs()) == (2, before), done.stderr
        return done.stderr.replace(f"{self.config}: ", "").replace(f"{self.data}/", "").splitlines()

    def _read_server_configs(self) -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in self.data.glob("*/nats.conf")}

    @contextmanager
    def serving(self, *nodes: str) -> Iterator[None]:
        """Run the servers of these nodes, once they have read their stores."""
        self.write_server_configs(*nodes)
        with ExitStack() as stack:
            for node in nodes:
                (log := self.data / node / "nats.log").write_text("")
                stack.enter_context(running_server(log.with_suffix(".conf")))
                wait_until(log.read_text, lambda text: "Server is ready" in text)
            yield

    def wait_for_logs(self, node: str, store: str = "nats") -> None:
        wait_until(lambda: list((self.data / node / store).glob("jetstream/*/streams/*/meta.inf")), lambda it: it[4:])

    def create_logs(self, *nodes: str) -> None:
        """Create the logs as the first start does, and wait until these nodes have them."""
        venue = load_venue(self.config, self.port_base)

        async def create() -> None:
            connection = Connection(plan_processes(venue, self.data)["indexer-n1"].jetstream, "indexer-n1")
            connection.start()
            try:
                async with asyncio.timeout(DEADLINE_S):
                    while True:
                        with suppress(ConnectionError, SuspectedLogError):
                            return await prepare_logs(connection, list(venue.partitions))
                        await asyncio.sleep(0.05)
            finally:
                await connection.close()

        asyncio.run(create())
        for node in nodes:
            self.wait_for_logs(node)

    def begin_restore(self) -> None:
        """Create the logs of the configured generation, as a restore does before it fills them."""
        venue = load_venue(self.config, self.port_base)
        indexer = plan_processes(venue, self.data)["indexer-n1"]

        async def begin() -> None:
            connection = Connection(replace(indexer.jetstream, password=nats_password(venue, RESTORER)), RESTORER)
            connection.start()
            try:
                await LogRestorer(connection, list(venue.partitions), DEADLINE_S).begin("backup", 1, 1024)
            finally:
                await connection.close()

        asyncio.run(begin())

    def copy_to(self, directory: Path) -> Site:
        """Return a copy with other ports."""
        shutil.copytree(self.directory, directory, dirs_exist_ok=True)
        return Site(directory, free_port_base(PORT_OFFSETS))


def create_site(directory: Path, servers: Sequence[str], replicas: int) -> Site:
    site = Site(directory, free_port_base(PORT_OFFSETS))
    site.configure(servers, replicas)
    with site.serving(*servers):
        site.create_logs(*servers)
    return site


@pytest.fixture(scope="module")
def stopped_sites(tmp_path_factory: pytest.TempPathFactory) -> dict[int, Site]:
    """Return clusters by their number of servers."""
    return {size: create_site(tmp_path_factory.mktemp("site"), THREE[:size], size) for size in (1, 3)}


@pytest.fixture
def single(stopped_sites: dict[int, Site], tmp_path: Path) -> Site:
    return stopped_sites[1].copy_to(tmp_path)


@pytest.fixture
def cluster(stopped_sites: dict[int, Site], tmp_path: Path) -> Site:
    return stopped_sites[3].copy_to(tmp_path)


@pytest.mark.parametrize(("command", "node"), [("nats-config", "n1"), ("run", "n1"), ("run-cluster", None)])
def test_one_server_cannot_become_three(single: Site, command: str, node: str | None) -> None:
    single.configure(THREE)
    assert single.refuse(command, node) == [
        f"node: the NATS servers would be n1, n2, n3, but n1/nats belongs to a single server; {KEEP_NAMES}",
        "jetstream.replicas: 3, but the logs in n1/nats have 1; set replicas = 1",
        MOVE,
    ]


def test_store_alone_is_enough_for_a_refusal(single: Site) -> None:
    (single.data / "n1/nats.conf").unlink()
    single.configure(THREE, replicas=1)
    assert "n1/nats belongs to a single server" in single.refuse("run-cluster", None)[0]


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"servers": RENAMED}, "node: the NATS servers would be n1, n2, n4, but n1/nats belongs to the servers n1, n2"),
        ({"servers": RENAMED, "plain_nodes": ["n3"]}, "node: the NATS servers would be n1, n2, n4, but"),
        ({"servers": FIVE[:4]}, "node: the NATS servers would be n1, n2, n3, n4, but"),
        ({"servers": ["n1"], "replicas": 1}, "node: the NATS servers would be n1, but"),
        ({"servers": FIVE, "replicas": 5}, "jetstream.replicas: 5, but the logs in n1/nats have 3; set replicas = 3"),
        ({"replicas": 1}, "jetstream.replicas: 1, but the logs in n1/nats have 3; set replicas = 3"),
        ({"name": "other"}, 'venue.name: "other", but n1/nats has the logs of the venue "acme"; set name = "acme"'),
    ],
    ids=["renamed", "moved", "added", "removed", "more replicas", "fewer replicas", "venue name"],
)
def test_cluster_keeps_its_servers_replicas_and_name(cluster: Site, change: dict, expected: str) -> None:
    cluster.configure(**change)
    assert [line for line in cluster.refuse("nats-config", "n1") if line.startswith(expected)]


def test_store_stays_with_its_server(cluster: Site) -> None:
    assert cluster.refuse("nats-config", "n2", data="n1") == [
        "node.n2: n1/nats is the store of the server n1; keep that node's name, or correct --node or --data"
    ]


def test_own_servers_cannot_become_external(cluster: Site) -> None:
    cluster.configure((), jetstream='servers = ["nats://127.0.0.1:4222"]', plain_nodes=THREE)
    assert cluster.refuse("nats-config", None, data="n1")[0].startswith("jetstream.servers: names an external cluster")


def test_trial_notices_that_every_node_has_a_new_directory(single: Site) -> None:
    single.config.write_text(single.config.read_text().replace("n1", "m1"))
    assert single.refuse("run-cluster", None)[0].startswith("node.n1: has no NATS server, but n1/nats has logs")


def test_new_server_asks_a_single_server(single: Site) -> None:
    with single.serving("n1"):
        single.configure(THREE, replicas=1)
        assert single.refuse("nats-config", "n2") == [
            "node: the NATS servers would be n1, n2, n3, but the running venue has its logs on a single server; "
            + KEEP_NAMES,
            MOVE,
        ]


def test_new_server_asks_the_cluster(cluster: Site) -> None:
    cluster.configure(plain_nodes=["n5"])
    with cluster.serving("n1", "n2"):
        cluster.create_logs()  # waits for their leaders
        for servers, node in ((RENAMED, "n4"), (FIVE[:4], "n4"), (("n1", "n2", "n5"), "n5")):
            cluster.configure(servers)
            assert "but the running venue has its logs on the servers n1, n2, " in cluster.refuse("run", node)[0]
        cluster.configure(FIVE, replicas=5)
        expected = "jetstream.replicas: 5, but the logs of the running servers have 3; set replicas = 3"
        assert cluster.refuse("nats-config", "n5") == [expected, MOVE]

        cluster.configure()
        shutil.rmtree(cluster.data / "n3")
        with cluster.serving("n3"):  # a replaced host that has kept the name gets its copy
            cluster.wait_for_logs("n3")


def test_server_may_be_late_for_the_first_start(tmp_path: Path) -> None:
    site = Site(tmp_path, free_port_base(PORT_OFFSETS))
    site.configure(THREE, replicas=1)
    site.write_server_configs("n1")
    site.configure(FIVE[:4])  # nothing is fixed before there are logs
    with site.serving(*THREE):
        site.create_logs(*THREE)
        site.write_server_configs("n1", "n4")


def test_new_generation_may_differ_in_everything_and_is_final_once_restored(cluster: Site) -> None:
    cluster.configure(["n1"], replicas=1, jetstream="generation = 7", name="other")
    with cluster.serving("n1"):
        cluster.begin_restore()
    cluster.configure()
    cluster.write_server_configs("n1")  # an interrupted restore can be abandoned

    shutil.copytree(cluster.data / "n1/nats", cluster.data / "n1/nats-8")
    assert cluster.refuse("nats-config", "n1") == [
        "jetstream.generation: 0, but n1/nats-8 has the logs of generation 8; "
        "set generation = 8, or a higher one to restore a backup"
    ]


def test_cluster_that_renamed_a_server_under_release_1_5_can_be_upgraded_and_repaired(cluster: Site) -> None:
    old = replace(cluster, is_checked=False)
    old.configure(RENAMED)
    with old.serving(*RENAMED):
        stores = [cluster.data / node / "nats" for node in ("n1", "n2")]
        wait_until(
            lambda: [read_memberships(store)["acme"].servers for store in stores],
            lambda found: all(derive_server_id("n4") in servers for servers in found),
        )
        cluster.write_server_configs(*RENAMED, *RENAMED)
    cluster.configure(("n1", "n2", "n5"))
    assert "would be n1, n2, n5" in cluster.refuse("nats-config", "n1")[0]
    shutil.rmtree(cluster.data / "n3")
    for repaired in (THREE, FIVE[:4]):
        cluster.configure(repaired)
        cluster.write_server_configs(*THREE)


def test_server_that_left_its_cluster_under_release_1_5_stays_alone(cluster: Site) -> None:
    cluster.configure(["n1"], replicas=1)
    replace(cluster, is_checked=False).write_server_configs("n1")
    cluster.write_server_configs("n1")
    cluster.configure()
    assert "n1/nats belongs to a single server" in cluster.refuse("nats-config", "n1")[0]


def test_lower_number_of_replicas_with_which_a_node_has_run_is_accepted(cluster: Site) -> None:
    cluster.configure(replicas=1)
    make_run_dir(cluster.data / "n1")
    write_deployment(load_venue(cluster.config), cluster.data / "n1")  # as a start of release 1.5 did
    cluster.write_server_configs("n1")


def trade(port: int, commands: str) -> str:
    done = ordinal("client", f"127.0.0.1:{port}", "--session", "ACME-1", "--password", "demo", stdin=commands)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_order_outlasts_refusals_and_every_harmless_change(tmp_path: Path) -> None:
    site = Site(tmp_path, 0)
    site.configure()
    with running_venue(site.data, site.config) as venue:
        trade(venue.order_entry_port, "sell ALFA 100 @ 10.50\n")
    site = replace(site, port_base=venue.port_base)
    site.configure(RENAMED)
    assert site.refuse("run-cluster", None)[-1] == MOVE

    write_certificates(tmp_path)
    site.configure(THREE[::-1], jetstream=TLS, plain_nodes=["n4"], secret="2" * 32)
    with site.config.open("a") as config:
        config.write('[process.gateway-4]\nnode = "n4"\nruns = ["gateway"]\norder_entry_port = 9011\n')
    shutil.rmtree(site.data / "n3/nats")
    with running_venue(site.data, site.config) as venue:  # on other ports
        assert "traded: buy 40 ALFA @ 10.50" in trade(venue.port_base + 11, "buy ALFA 40 @ 10.50\nbuy ALFA 1 @ 1\n")
        site.wait_for_logs("n3")

        site.configure(FIVE, replicas=5, jetstream=TLS, secret="2" * 32)
        applied = venue.run("apply", "--dry-run", "--port-base", str(venue.port_base))
        assert "warning: a start would refuse this config:" in applied.stderr
        site.configure(FIVE[:4], jetstream=TLS, secret="2" * 32)
        refusal = replace(site, port_base=venue.port_base).refuse("nats-config", "n4")
        assert "the running venue has its logs on the servers n1, n2, n3;" in refusal[0]
