"""Configured projections run as replica pairs and are audited like any other decoder."""

import json
from pathlib import Path

import pytest

from tests.kit.configs import PROJECTIONS, write_demo
from tests.kit.fix_client import trade_once
from tests.kit.program import ordinal
from tests.kit.running_venue import running_venue
from tests.ordinal.config.errors import config_errors


@pytest.mark.long
async def test_projections_filter_records_and_pass_the_audit(tmp_path: Path) -> None:
    config, data = write_demo(tmp_path, append=PROJECTIONS), tmp_path / "data"
    with running_venue(data, config) as venue:
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        for number, symbol in enumerate(("ALFA", "BETA", "GAMA", "ALFA")):
            await trade_once(acme, bolt, number, symbol)
        venue.wait_until_healthy()
        for member in (acme, bolt):
            await member.log_off()
        venue.stop()

    def read_projection(partition: str, stream: str) -> list[tuple[str, int]]:
        arguments = ("tail", str(config), partition, "--stream", stream, "--data", str(data), "--json")
        lines = [json.loads(line) for line in ordinal(*arguments).stdout.splitlines()]
        return [(line["payload"]["stream"], line["stream_position"]) for line in lines]

    assert read_projection("user-1", "projection/user-1/acme") == [
        ("sym-1/ACME", 0), ("sym-1/ACME", 1), ("sym-2/ACME", 2), ("sym-1/ACME", 3),
    ]  # fmt: skip
    assert read_projection("user-2", "projection/sym-2/trades") == [("tape", 0)]
    sources = [stream for stream, _ in read_projection("sym-1", "projection/sym-1/alfa")]
    assert sources == ["orders/ACME/ACME-1", "tape", "orders/BOLT/BOLT-1", "tape", "tape"] * 2
    audit = venue.run("audit")
    assert audit.returncode == 0, audit.stdout + audit.stderr
    assert {
        "sym-1 projection/sym-1/alfa: 10 records match the replay of sym-1",
        "user-1 projection/user-1/acme: 4 records match the replay of user-1",
        "user-2 projection/sym-2/trades: 1 records match the replay of sym-2",
    } <= set(audit.stdout.splitlines())


def test_projection_requires_one_filter_and_a_process(tmp_path: Path) -> None:
    alone = PROJECTIONS.split("[process")[0]
    assert config_errors(tmp_path, append=alone) == [
        f"venue.toml: projection.{name}: no process runs projection:{name}:a or b; add at least one replica"
        for name in ("alfa", "acme", "trades")
    ]
    assert config_errors(tmp_path, append=PROJECTIONS.replace('fills_of = "ACME"\n', "")) == [
        "venue.toml: projection.acme: needs one filter; allowed: instrument, fills_of, account or records"
    ]
    wrong = PROJECTIONS.replace('partition = "user-1"', 'partition = "user-1"\ninto = "sym-1"')
    assert config_errors(tmp_path, append=wrong) == [
        'venue.toml: projection.acme.into: "sym-1" is not allowed; allowed: user-1',
    ]
