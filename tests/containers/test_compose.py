"""The compose files, the image and the systemd unit have valid commands, ports and healthchecks."""

import re
import shutil
import subprocess
from functools import partial
from pathlib import Path

import pytest
import yaml

from ordinal.cli import health_command
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import OPERATOR, default_data_dir
from ordinal.supervisor.nats_server import find_server
from tests.containers.compose_files import CLUSTER_COMPOSE, COMPOSE, IMAGE, list_ports, load_services
from tests.kit.configs import CLEARING_DEMO, CLUSTER, MONITORING
from tests.kit.ports import PORT_OFFSETS, free_port_base, list_cluster_port_options
from tests.kit.program import ORDINAL, ordinal
from tests.kit.running_venue import running_venue, wait_until_healthy
from tests.kit.waiting import DEADLINE_S, wait_for
from tests.tidy.sources import ROOT

UNIT = ROOT / "config" / "systemd" / "ordinal.service"
LISTENING = ["--host", "0.0.0.0", "--plain-tcp", "--allow-demo-credentials"]
SERVICES, CLUSTER_SERVICES = load_services(COMPOSE), load_services(CLUSTER_COMPOSE)


@pytest.mark.parametrize(("file", "builders"), [(COMPOSE, ["venue", "sandbox"]), (CLUSTER_COMPOSE, ["network"])])
def test_the_image_is_built_and_never_pulled(file: Path, builders: list[str]) -> None:
    own = {name: service for name, service in load_services(file).items() if service["image"] == IMAGE}
    assert [name for name, service in own.items() if "build" in service] == builders
    assert [it["pull_policy"] for it in own.values()] == ["build" if name in builders else "never" for name in own]


@pytest.mark.long
@pytest.mark.skipif(shutil.which("docker-compose") is None, reason="docker-compose is not installed")
@pytest.mark.parametrize("file", [COMPOSE, CLUSTER_COMPOSE])
def test_compose_accepts_the_file(file: Path) -> None:
    profiles = [f"--profile={name}" for name in ("dropcopy", "monitoring", "sandbox")]
    listed = subprocess.check_output(["docker-compose", "-f", file, *profiles, "config", "--services"], text=True)
    assert sorted(listed.split()) == sorted(load_services(file))


def test_every_service_that_keeps_running_has_a_healthcheck() -> None:
    def list_unchecked(services: dict[str, dict]) -> list[str]:
        return [name for name, service in services.items() if "test" not in service["healthcheck"]]

    assert list_unchecked(SERVICES) == []
    assert list_unchecked(CLUSTER_SERVICES) == ["config-n1", "config-n2", "config-n3"]


@pytest.mark.parametrize(("file", "targets"), [(COMPOSE, "venue:9080"), (CLUSTER_COMPOSE, "network:908[012]")])
def test_monitoring_profile_mounts_existing_files(file: Path, targets: str) -> None:
    mounts = {to: file.parent / source for source, to in re.findall(r"- \./(\S+):(\S+):ro", file.read_text())}
    assert (len(mounts), [path for path in mounts.values() if not path.exists()]) == (7 if file == COMPOSE else 6, [])
    assert re.search(rf'targets: \[("{targets}"(, )?)+\]', mounts["/etc/prometheus/targets.yml"].read_text())
    assert (
        "path: /etc/grafana/dashboards\n"
        in (mounts["/etc/grafana/provisioning/dashboards"] / "ordinal.yml").read_text()
    )
    assert (mounts["/etc/grafana/dashboards"] / "ordinal.json").exists()
    assert mounts["/etc/prometheus/prometheus.yml"] == MONITORING / "compose" / "prometheus.yml"


def test_only_the_prometheus_of_the_compose_files_has_a_token() -> None:
    own, shipped = (yaml.safe_load((MONITORING / name / "prometheus.yml").read_text()) for name in ("compose", ""))
    assert own["scrape_configs"][0].pop("authorization") == {"credentials": "demo"}
    assert own == shipped


def test_prometheus_scrapes_the_ingester_of_the_compose_file() -> None:
    targets = yaml.safe_load((MONITORING / "compose" / "dropcopy-targets.yml").read_text())
    assert targets == [{"targets": ["dropcopy:9180"], "labels": {"demo": "true"}}]
    assert SERVICES["dropcopy"]["command"][-2:] == ["--http", "0.0.0.0:9180"]
    assert SERVICES["dropcopy"]["healthcheck"]["test"] == build_healthcheck(9180)


@pytest.mark.long
@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
def test_systemd_accepts_the_units(tmp_path: Path) -> None:
    for unit in UNIT.parent.iterdir():
        text = unit.read_text().replace("/opt/ordinal/bin/ordinal", ORDINAL)
        (tmp_path / unit.name).write_text(text.replace("=nats-server", f"={find_server().path}"))
    (tmp_path / "ordinal.service.d").mkdir()
    (tmp_path / "node.conf").rename(tmp_path / "ordinal.service.d" / "node.conf")
    command = ["systemd-analyze", "verify", *filter(Path.is_file, tmp_path.iterdir())]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (result.returncode, [line for line in result.stderr.splitlines() if "ordinal" in line]) == (0, [])


def test_no_service_depends_on_the_order_in_which_docker_restarts_them() -> None:
    assert {(it["restart"], it.get("network_mode")) for it in SERVICES.values()} == {("unless-stopped", None)}


def test_one_container_runs_the_demo_on_its_volume_and_ports() -> None:
    processes = load_venue(CLEARING_DEMO).processes
    assert [name for name, service in SERVICES.items() if "profiles" not in service] == ["venue"]
    assert SERVICES["venue"]["command"] == ["run", "--bots", *LISTENING]
    assert SERVICES["venue"]["volumes"] == ["data:/data"]
    assert default_data_dir(Path("/config/venue.toml")) == Path("/data/venue")
    (exposed,) = re.findall(r"^EXPOSE (.*)$", (ROOT / "Dockerfile").read_text(), re.MULTILINE)
    ports = sorted(port for process in processes.values() for port in process.ports.values())
    assert sorted(map(int, exposed.split())) == list_ports(SERVICES["venue"]) == ports


def build_healthcheck(port: int) -> list[str]:
    """Return the venue's healthcheck for another port."""
    return [word.replace("/9080 ", f"/{port} ") for word in SERVICES["venue"]["healthcheck"]["test"]]


def is_healthy(port: int) -> bool:
    return subprocess.run(build_healthcheck(port)[1:], timeout=DEADLINE_S, check=False).returncode == 0


@pytest.mark.long
@pytest.mark.soak
def test_the_venue_continues_from_the_volume_of_separate_processes(tmp_path: Path) -> None:
    """Up to release 1.2, the compose file ran each process by itself."""
    config = shutil.copytree(CLEARING_DEMO.parent, tmp_path / "config")
    (config / "demo.toml").rename(config / "venue.toml")
    base, data = free_port_base(PORT_OFFSETS), str(tmp_path / "data" / "venue")
    running = {}
    with (tmp_path / "log").open("wb") as log:
        for name in load_venue(CLEARING_DEMO).processes:
            arguments = [ORDINAL, "process", name, "--port-base", str(base)]
            running[name] = subprocess.Popen(arguments, cwd=config, stdout=log, stderr=log)
    try:
        wait_for(partial(health_command.run_command, ["health", data, "sequencer"]), 0)
        assert ordinal("process", OPERATOR, "--port-base", str(base), cwd=config).returncode == 0
        wait_until_healthy(base + 80)
        for name in running:
            wait_for(partial(health_command.run_command, ["health", data, name]), 0)
    finally:
        for process in running.values():
            process.terminate()
        codes = {name: process.wait(DEADLINE_S) for name, process in running.items()}
    assert codes == dict.fromkeys(running, 0), (tmp_path / "log").read_text()
    assert ordinal("health", data, "sequencer").returncode == 3

    assert not is_healthy(base + 80)
    with running_venue(Path(data), config / "venue.toml", None, "--bots") as venue:
        assert "continued from the log" in venue.printed
        wait_for(partial(is_healthy, venue.http_port), True)
        with venue.paused("sequencer"):
            wait_for(partial(is_healthy, venue.http_port), False)


def test_cluster_file_publishes_every_port_and_runs_every_node(tmp_path: Path) -> None:
    venue = load_venue(CLUSTER)
    ports = [port for process in venue.processes.values() for port in process.ports.values()]
    assert list_ports(CLUSTER_SERVICES["network"]) == sorted(ports)
    for name, node in venue.nodes.items():
        writer, server, runner = (CLUSTER_SERVICES[f"{prefix}{name}"] for prefix in ("config-", "nats-", ""))
        assert writer["command"] == ["nats-config", "--node", name]
        assert server["command"] == ["--config", f"/data/cluster/{name}/nats.conf"]
        assert server["healthcheck"]["test"][-2:] == ["127.0.0.1", str(node.nats_port)]
        assert runner["command"] == ["run", "--node", name, *(["--bots"] if name == "n1" else []), *LISTENING]
        (monitor,) = (it for it in venue.processes_running("monitor") if it.node == name)
        assert runner["healthcheck"]["test"] == build_healthcheck(monitor.ports["http"])
    config = shutil.copytree(CLUSTER.parent, tmp_path / "config")
    written = ordinal("nats-config", str(config / "cluster.toml"), "--node", "n1", *list_cluster_port_options())
    assert (written.returncode, written.stdout) == (0, f"{tmp_path}/data/cluster/n1/nats.conf\n")
