"""The compose files, with their anchors resolved."""

from pathlib import Path
from typing import Any

import yaml

from tests.tidy.sources import ROOT

COMPOSE = ROOT / "docker-compose.yml"
CLUSTER_COMPOSE = ROOT / "docker-compose.cluster.yml"
IMAGE = "ordinal-exchange"

Service = dict[str, Any]


def load_services(file: Path) -> dict[str, Service]:
    """Return the services of a compose file, by name."""
    return yaml.safe_load(file.read_text())["services"]


def list_ports(service: Service) -> list[int]:
    """Return the ports that a service publishes. Each must keep its number, and be published only on loopback."""
    parts = [entry.split(":") for entry in service.get("ports", ())]
    assert all((host, outer) == ("127.0.0.1", inner) for host, outer, inner in parts)
    return [int(inner) for _, _, inner in parts]
