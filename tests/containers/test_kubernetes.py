"""The manifest of the container guide agrees with the image, and with the config that `ordinal init` writes."""

import re
from pathlib import Path

import yaml

from exchange.hosting.status_client import NODE
from ordinal.cli.app import run_command
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import default_data_dir
from tests.tidy.sources import ROOT

MANIFEST, CREATION = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/venue/containers.md").read_text(), re.DOTALL)
STATEFUL_SET, SERVICE = yaml.safe_load_all(MANIFEST)
POD = STATEFUL_SET["spec"]["template"]["spec"]
(CONTAINER,) = POD["containers"]
IMAGE = dict(re.findall(r"^([A-Z]+) (.*)$", (ROOT / "Dockerfile").read_text(), re.MULTILINE))
"""The last argument of each instruction of the Dockerfile."""


def test_image_has_a_numeric_user_that_owns_its_volume() -> None:
    assert IMAGE["USER"] == "10001"
    assert "useradd --system --uid 10001 ordinal" in (ROOT / "Dockerfile").read_text()


def test_volumes_are_where_the_image_looks() -> None:
    mounts = {mount["name"]: mount["mountPath"] for mount in CONTAINER["volumeMounts"]}
    assert mounts == {"config": IMAGE["WORKDIR"], "data": IMAGE["VOLUME"], "tmp": "/tmp"}
    data = default_data_dir(Path(mounts["config"], "venue.toml"))
    assert data.parent == Path(mounts["data"])
    assert CONTAINER["livenessProbe"]["exec"]["command"] == ["ordinal", "health", str(data), NODE]


def test_job_creates_the_venue_on_the_volume_of_the_pod() -> None:
    pod = yaml.safe_load(CREATION)["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    assert (container["args"], container["volumeMounts"]) == (["create"], CONTAINER["volumeMounts"][:2])
    assert (pod["securityContext"], pod["volumes"][0]) == (POD["securityContext"], POD["volumes"][0])
    (claim,) = STATEFUL_SET["spec"]["volumeClaimTemplates"]
    claim_name = f"{claim['metadata']['name']}-{STATEFUL_SET['metadata']['name']}-0"
    assert pod["volumes"][1] == {"name": "data", "persistentVolumeClaim": {"claimName": claim_name}}


def test_arguments_and_ports_suit_a_new_venue(tmp_path: Path) -> None:
    assert run_command(["init", str(tmp_path)]) == 0
    assert CONTAINER["args"] == ["run", "--host", "0.0.0.0", "--plain-tcp"]
    processes = load_venue(tmp_path / "venue.toml").processes.values()
    ports = {name: port for process in processes for name, port in process.ports.items()}
    served = sorted(entry["port"] for entry in SERVICE["spec"]["ports"])
    assert served == sorted(ports.values()) == sorted(map(int, IMAGE["EXPOSE"].split()))
    assert [CONTAINER[probe]["httpGet"] for probe in ("startupProbe", "readinessProbe")] == [
        {"path": "/health/live", "port": ports["http"]},
        {"path": "/health/ready", "port": ports["http"]},
    ]
