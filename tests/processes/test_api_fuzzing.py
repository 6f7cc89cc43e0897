"""Schemathesis generates requests for the operator API and the member API. None may cause a 5xx or a crash."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.running_venue import running_venue

pytestmark = pytest.mark.soak

NAMES = {
    "symbol": ["ALFA", "GAMA", "NEW"],
    "name": ["ACME", "NEW"],
    "comp_id": ["ACME-1", "ACME-DC", "NEW-1"],
    "order_id": ["sym-1-1", "sym-2-99999999999999999"],
    "trade_id": ["sym-1-1-T1", "sym-2-99999999999999999-T99999"],
}
"""Values for half of the path parameters, because a random name gets no further than a 404."""


def test_no_request_causes_a_server_error(tmp_path: Path) -> None:
    settings = "".join(f"[dictionaries.{key}]\nvalues = {json.dumps(values)}\n" for key, values in NAMES.items())
    settings += "[parameters]\n"
    settings += "".join(f'"path.{key}" = {{ dictionary = "{key}", probability = 0.5 }}\n' for key in NAMES)
    settings += '"query.wait_s" = 0.1\n'  # a reader of a quiet stream could otherwise wait for a minute
    (tmp_path / "schemathesis.toml").write_text(settings)
    config = write_demo(tmp_path, DISTANT_DAY_END, append="\n[limits]\nstall_timeout_ms = 120_000\n", clearing=True)
    with running_venue(tmp_path / "data", config) as venue:
        # In a single run, Schemathesis would learn the name of its token from the list, and revoke it.
        for paths, token in (
            ("^/api/v1/(member$|orders|fills|balances|positions|demo-tokens)", "acme"),
            ("^/api/v1/admin/(?!tokens/)", "demo"),
            ("^/api/v1/admin/tokens/", "demo"),
        ):
            command = [
                Path(sys.executable).with_name("schemathesis"), "run",
                f"http://{venue.host}:{venue.http_port}/api/v1/openapi.json", "--include-path-regex", paths,
                "--header", f"Authorization: Bearer {token}",
                "--checks", "not_a_server_error,response_schema_conformance",
                "--request-timeout", "120",  # the first query starts a child process, which has a low priority
                "--suppress-health-check", "all", "--no-shrink",
                "--phases", "coverage,fuzzing", "--max-examples", "300",
            ]  # fmt: skip
            done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=3_600, check=False)
            assert done.returncode == 0, done.stdout + done.stderr + venue.log_tail()
            assert "Unresolvable references" not in done.stdout
        venue.assert_no_events("process died")
        assert 'name="demo" role="administrator"' in venue.output("admin", "token", "list")
        assert "token:demo" in venue.output("admin", "commands")
