"""Debian's Prometheus, running on the files in config/monitoring."""

import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest

from tests.kit.configs import MONITORING, replace_once
from tests.kit.running_venue import http
from tests.kit.waiting import DEADLINE_S, wait_for, wait_until

RULES = (MONITORING / "alerts.yml").read_text()
_FIRING = 'ALERTS{alertstate="firing", alertname!~"Ordinal(DiskFilling|SlowSync|HighOrderLatency)"}'
"""The alerts that are left out describe the machine that runs the test."""
_POLL_S = 0.25


def require_prometheus() -> None:
    """Skip the test, or fail it in CI, if Prometheus is not installed."""
    if shutil.which("prometheus") is None or shutil.which("promtool") is None:
        report = pytest.fail if os.environ.get("CI") == "true" else pytest.skip
        report("Prometheus is not installed (Debian: apt-get install prometheus)")


class Prometheus:
    """A running server, with a copy of the shipped files in `directory`."""

    def __init__(self, directory: Path, port: int) -> None:
        self._directory, self._port = directory, port

    def call(self, path: str, **parameters: str) -> Any:
        status, body = http(self._port, f"/api/v1/{path}?{urlencode(parameters)}")
        assert status == 200, (parameters, body)
        return json.loads(body)["data"]

    def select(self, expression: str) -> list[dict[str, Any]]:
        return self.call("query", query=expression)["result"]

    def query(self, expression: str, label: str = "symbol") -> dict[str, float]:
        """Return the result by the values of one label."""
        rows = self.select(expression)
        found = {row["metric"].get(label, ""): float(row["value"][1]) for row in rows}
        assert len(found) == len(rows)
        return found

    def wait_for_data(self, expression: str) -> None:
        def read() -> tuple[str, list[str]]:
            return expression, [row["value"][1] for row in self.select(expression) if row["value"][1] != "NaN"]

        wait_until(read, lambda found: found[1])

    def shorten_rules(self, wait_s: int, *replacements: tuple[str, str]) -> None:
        """Load the shipped rules with this wait in each `for`, and with every occurrence of each text replaced."""
        rules = re.sub(r"for: \w+", f"for: {wait_s}s", RULES)
        for old, new in replacements:
            assert old in rules, f"the rules no longer say {old!r}"
            rules = rules.replace(old, new)
        (self._directory / "alerts.yml").write_text(rules)
        # Unlike SIGHUP, this returns once the rules are loaded.
        urlopen(f"http://127.0.0.1:{self._port}/-/reload", b"", DEADLINE_S).close()

    def list_rules(self) -> list[dict[str, Any]]:
        return [rule for group in self.call("rules")["groups"] for rule in group["rules"]]

    def list_past_alerts(self) -> set[str]:
        """Return every alert that has fired."""
        return self._name_alerts(f"last_over_time({_FIRING}[1h])")

    def wait_for_alerts(self, *expected: str) -> None:
        """Wait until exactly these alerts fire. Each is a name, followed by its labels that name the cause."""
        wait_until(lambda: self._name_alerts(_FIRING), lambda found: found == set(expected), _POLL_S)

    def _name_alerts(self, expression: str) -> set[str]:
        labels = ("alertname", "session", "check", "code", "symbol")
        alerts = (row["metric"] for row in self.select(expression))
        return {" ".join(alert[label] for label in labels if label in alert) for alert in alerts}


@contextmanager
def running_prometheus(directory: Path, port: int, monitor_port: int, ingester_port: int) -> Iterator[Prometheus]:
    """Run Prometheus with shorter intervals. The ingester is added to the shipped target, at which nothing answers."""
    shutil.copytree(MONITORING, directory)
    changes = {
        "prometheus.yml": [(": 5s", ": 1s"), (": 5s", ": 1s")],
        "targets.yml": [(":9080", f":{monitor_port}")],
        "dropcopy-targets.yml": [
            ("127.0.0.1:9180", "127.0.0.1:1"),
            ('# - targets: ["ingester.example.com:9180"]', f'- targets: ["127.0.0.1:{ingester_port}"]'),
        ],
    }
    for name, replacements in changes.items():
        (directory / name).write_text(replace_once((directory / name).read_text(), *replacements))
    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address=127.0.0.1:{port}"]
    options += ["--web.enable-lifecycle", "--log.level=warn"]
    with subprocess.Popen(["prometheus", *options], cwd=directory) as process:
        try:
            wait_for(lambda: http(port, "/-/ready")[0], 200)
            yield Prometheus(directory, port)
        finally:
            process.kill()
