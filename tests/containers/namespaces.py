"""Builds the image with buildah, and runs compose services in Linux namespaces, without a container engine.

As under an engine, a container has the image's files, user and environment, its volumes, its own PID 1 and its own
address on a shared network. Its root is read-only. There is no restart policy, cgroup, seccomp filter or port mapping.
"""

import json
import os
import shlex
import signal
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple, Self

import psutil

from tests.containers.compose_files import IMAGE, Service
from tests.kit.waiting import DEADLINE_S, wait_until
from tests.tidy.sources import ROOT

BASE = ROOT / "build" / "base-image"
"""Debian from debootstrap, with Python. It replaces the Dockerfile's base image, so that no registry is needed."""
_CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
_UID = 10001
_SUBNET = "10.99.0"


def _run(*command: object) -> str:
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.strip()


class Image(NamedTuple):
    """A built image: its files, and the settings of its Dockerfile."""

    root: Path
    config: dict[str, Any]


def build_image(storage: Path) -> Image:
    """Build the Dockerfile on `BASE`. pip gets this machine's certificates and index."""
    buildah = ("buildah", "--root", storage / "images", "--runroot", storage / "run", "--storage-driver", "vfs")
    base = _run(*buildah, "from", "scratch")
    _run(*buildah, "add", base, BASE, "/")
    _run(*buildah, "add", base, _CERTIFICATES, _CERTIFICATES)
    variables = {"PATH": "/opt/python/bin:/usr/sbin:/usr/bin", "PIP_CERT": _CERTIFICATES}
    variables |= {name: os.environ[name] for name in ("PIP_INDEX_URL", "PIP_DEFAULT_TIMEOUT") if name in os.environ}
    _run(*buildah, "config", *(f"--env={name}={value}" for name, value in variables.items()), base)
    base_id = _run(*buildah, "commit", "--rm", "--format", "docker", base)
    _run(*buildah, "build", "--isolation", "chroot", "--format", "docker", "--from", base_id, "--tag", IMAGE, ROOT)
    config = json.loads(_run(*buildah, "inspect", "--type", "image", IMAGE))["Docker"]["config"]
    return Image(Path(_run(*buildah, "mount", _run(*buildah, "from", "--pull-never", IMAGE))), config)


class Containers:
    """The containers of one compose project. As a context manager, it kills them and removes the network on exit."""

    def __init__(self, image: Image, services: dict[str, Service], directory: Path) -> None:
        self._image, self._services, self._directory = image, services, directory
        self._addresses = {name: f"{_SUBNET}.{number}" for number, name in enumerate(services, 2)}
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._namespaces: list[str] = []
        hosts = {"localhost": "127.0.0.1"} | self._addresses
        (directory / "hosts").write_text("".join(f"{address} {name}\n" for name, address in hosts.items()))

    def __enter__(self) -> Self:
        self._host = self._add_namespace("host")
        _run("ip", "-n", self._host, "link", "add", "br0", "up", "type", "bridge")
        _run("ip", "-n", self._host, "address", "add", f"{_SUBNET}.1/24", "dev", "br0")
        return self

    def __exit__(self, *_: object) -> None:
        for process in self._processes.values():
            with suppress(psutil.NoSuchProcess):
                if process.poll() is None:
                    for init in psutil.Process(process.pid).children():
                        init.kill()  # which ends every process in its namespace
            process.wait()
        for namespace in self._namespaces:
            _run("ip", "netns", "delete", namespace)

    def _add_namespace(self, name: str) -> str:
        namespace = f"ordinal-{os.getpid()}-{name}"
        if namespace not in self._namespaces:
            _run("ip", "netns", "add", namespace)
            self._namespaces.append(namespace)
            _run("ip", "-n", namespace, "link", "set", "lo", "up")
            if name in self._services and self._services[name].get("network_mode") != "none":
                link = f"veth{len(self._namespaces)}"
                _run("ip", "-n", self._host, "link", "add", link, "type", "veth", "peer", "eth0", "netns", namespace)
                _run("ip", "-n", self._host, "link", "set", link, "up", "master", "br0")
                _run("ip", "-n", namespace, "address", "add", f"{self._addresses[name]}/24", "dev", "eth0")
                _run("ip", "-n", namespace, "link", "set", "eth0", "up")
        return namespace

    def _create_volume(self, name: str) -> Path:
        volume = self._directory / f"volume-{name}"
        volume.mkdir(mode=0o700, exist_ok=True)
        os.chown(volume, _UID, _UID)
        return volume

    def _with_environment(self, name: str, command: list[str]) -> list[str]:
        own = [f"{key}={value}" for key, value in self._services[name].get("environment", {}).items()]
        return [f"--setuid={_UID}", f"--setgid={_UID}", "env", "-i", *self._image.config["Env"], *own, *command]

    def start(self, name: str) -> None:
        """Start a service after its dependencies, unless it was started before."""
        if name in self._processes:
            return
        service, root, config = self._services[name], self._image.root, self._image.config
        dependencies = service.get("depends_on", {})
        for other in dependencies:
            self.start(other)
            if isinstance(dependencies, dict) and dependencies[other]["condition"] == "service_completed_successfully":
                assert self._processes[other].wait(DEADLINE_S) == 0, self.read_log(other)
        _, _, owner = service.get("network_mode", "").partition("service:")
        if owner:
            self.start(owner)
        (volume,) = [entry.removesuffix(":/data") for entry in service.get("volumes", [f"anonymous-{name}"])]
        default = [] if "entrypoint" in service else config["Cmd"]
        command = [*service.get("entrypoint", config["Entrypoint"]), *service.get("command", default)]
        script = (
            ("mount", "--bind", "-o", "ro", root, root),
            ("mount", "--bind", self._create_volume(volume), root / "data"),
            ("mount", "--bind", self._directory / "hosts", root / "etc/hosts"),
            ("mount", "--rbind", "/dev", root / "dev"),
            ("mount", "-t", "proc", "proc", root / "proc"),
            ("mount", "-t", "tmpfs", "tmpfs", root / "tmp"),
            (
                "exec",
                "unshare",
                f"--root={root}",
                f"--wd={config['WorkingDir']}",
                *self._with_environment(name, command),
            ),
        )
        lines = "\n".join(shlex.join(map(str, line)) for line in script)
        isolated = ("ip", "netns", "exec", self._add_namespace(owner or name), "unshare", "--mount", "--pid", "--fork")
        with (self._directory / f"{name}.log").open("ab") as log:
            self._processes[name] = subprocess.Popen(
                [*isolated, "sh", "-ec", lines], stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def _find_pid(self, name: str) -> int:
        """Return the host's pid of a container's PID 1, once that has entered the image."""

        def find() -> list[int]:
            assert self._processes[name].poll() is None, self.read_log(name)
            return [it.pid for it in psutil.Process(self._processes[name].pid).children() if it.uids().real == _UID]

        return wait_until(find, bool)[0]

    def execute(self, name: str, *command: str) -> subprocess.CompletedProcess[str]:
        """Run a command in a container, like `docker compose exec`."""
        entered = ("nsenter", f"--target={self._find_pid(name)}", "--mount", "--net", "--pid", "--root", "--wd")
        arguments = [*entered, *self._with_environment(name, list(command))]
        return subprocess.run(arguments, capture_output=True, text=True, timeout=DEADLINE_S, check=False)

    def wait_until_healthy(self, name: str) -> None:
        """Poll the healthcheck of a service, or else that of the image."""
        _, *command = (
            self._services[name].get("healthcheck", {}).get("test") or self._image.config["Healthcheck"]["Test"]
        )
        wait_until(lambda: self.execute(name, *command), lambda done: done.returncode == 0)

    def fetch(self, name: str, path: str, *options: str) -> str:
        """Request a path from a service's HTTP port, from outside the containers. `options` are those of curl."""
        url = f"http://{self._addresses[name]}:9080{path}"
        return _run("ip", "netns", "exec", self._host, "curl", "--silent", "--show-error", *options, url)

    def stop(self, name: str) -> int:
        """Send SIGTERM to a container's PID 1, and return its exit code."""
        os.kill(self._find_pid(name), signal.SIGTERM)
        code = self._processes[name].wait(DEADLINE_S)
        del self._processes[name]
        return code

    def read_log(self, name: str) -> str:
        """Return a container's output."""
        return (self._directory / f"{name}.log").read_text()
