"""The image builds, and its default command and the services of the compose files work in it."""

import json
import os
import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from ordinal.supervisor.nats_server import find_server
from tests.containers.compose_files import CLUSTER_COMPOSE, COMPOSE, IMAGE, Service, load_services
from tests.containers.namespaces import BASE, Containers, Image, build_image
from tests.kit.guide import Guide
from tests.kit.waiting import wait_until

pytestmark = [
    pytest.mark.soak,
    pytest.mark.skipif(
        os.geteuid() != 0 or not BASE.exists() or not all(map(shutil.which, ("buildah", "ip", "curl"))),
        reason="needs root, and what `make test-containers` installs",
    ),
]
_ORDER = {"client_order_id": "1", "symbol": "ALFA", "side": "buy", "quantity": "10", "price": "9.50"}


@pytest.fixture(scope="module")
def image(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Image]:
    storage = tmp_path_factory.mktemp("buildah")
    try:
        yield build_image(storage)
    finally:
        shutil.rmtree(storage)


def start_default_services(containers: Containers, services: dict[str, Service]) -> list[str]:
    """Do what `docker compose up --wait` does, and return the services that keep running."""
    names = [name for name, service in services.items() if "profiles" not in service]
    for name in names:
        containers.start(name)
    running = [name for name in names if not services[name].get("healthcheck", {}).get("disable")]
    for name in running:
        containers.wait_until_healthy(name)
    return running


def check_live_market(containers: Containers, published_by: str, inside: str) -> None:
    """The bots trade, a member can trade from outside, and commands need neither a config nor `--data`."""
    fetch = partial(containers.fetch, published_by)
    assert "<title>" in fetch("/")
    wait_until(lambda: json.loads(fetch("/api/v1/trades?symbol=BETA"))["trades"])
    order = json.loads(fetch("/api/v1/orders", "--header", "Authorization: Bearer acme", "--data", json.dumps(_ORDER)))
    assert order.get("status") == "new", order
    for line in ("status", "book BETA", "admin instrument halt ALFA", "ledger assets", "audit --jobs 1"):
        done = containers.execute(inside, "ordinal", *line.split())
        assert done.returncode == 0, (line, done.stdout, done.stderr)


def test_default_command_runs_a_live_market_and_continues_after_a_stop(image: Image, tmp_path: Path) -> None:
    with Containers(image, {"venue": {}}, tmp_path) as containers:
        containers.start("venue")
        containers.wait_until_healthy("venue")
        assert (image.config["User"], containers.execute("venue", "id", "-un").stdout) == ("10001", "ordinal\n")
        check_live_market(containers, "venue", "venue")
        assert containers.stop("venue") == 0
        containers.start("venue")
        containers.wait_until_healthy("venue")
        assert "continued from the log" in containers.read_log("venue")


def test_compose_services_run_a_live_market(image: Image, tmp_path: Path) -> None:
    services = load_services(COMPOSE)
    services["dropcopy"] |= {"depends_on": ["venue"], "environment": {}}  # SQLite, for lack of PostgreSQL's image
    with Containers(image, services, tmp_path) as containers:
        running = start_default_services(containers, services)
        check_live_market(containers, "venue", "venue")
        (daily_backup,) = Guide("docs/venue/backup.md").take("Back up every day", "shell")
        done = containers.execute(*daily_backup.removeprefix("docker exec ").split())
        assert done.returncode == 0, done.stderr
        containers.start("dropcopy")
        containers.wait_until_healthy("dropcopy")
        assert [name for name in ("dropcopy", *reversed(running)) if containers.stop(name) != 0] == []


def test_sandbox_service_runs_alone(image: Image, tmp_path: Path) -> None:
    with Containers(image, load_services(COMPOSE), tmp_path) as containers:
        containers.start("sandbox")
        containers.wait_until_healthy("sandbox")
        assert "<title>" in containers.fetch("sandbox", "/")
        assert containers.execute("sandbox", "ordinal", "sandbox", "orders").returncode == 0
        assert containers.stop("sandbox") == 0


def test_cluster_services_run_a_live_market(image: Image, tmp_path: Path) -> None:
    services = load_services(CLUSTER_COMPOSE)
    shutil.copy(find_server().path, image.root / "usr/bin/nats-server")  # in place of the NATS image
    for service in services.values():
        if service["image"].startswith("nats:"):
            service |= {"image": IMAGE, "entrypoint": ["nats-server"], "healthcheck": {"disable": True}}
    with Containers(image, services, tmp_path) as containers:
        start_default_services(containers, services)
        check_live_market(containers, "network", "n2")
