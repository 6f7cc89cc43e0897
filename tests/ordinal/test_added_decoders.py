"""New decoders and a new partition kind need only the declarations that CONTRIBUTING.md lists."""

import shutil
from pathlib import Path

import pytest

from tests.kit.configs import write_demo
from tests.kit.program import checkout, ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import wait_for
from tests.ordinal import relay_decoder

pytestmark = pytest.mark.long

SPECS = """
from exchange.matching.relay_decoder import Relay

DECODERS = (
    DecoderSpec(
        kind="exporter", factory=lambda source: Relay("exporter", "tape", ("vault", f"exports/{source}")),
        input=PartitionKind.SYMBOL, outputs=(OutputStreams("exports/{source}", into=PartitionKind.VAULT),),
    ),
    DecoderSpec(
        kind="indexer", factory=lambda source: Relay("indexer", "exports/sym-1", (source, "index")),
        input=PartitionKind.VAULT, outputs=(OutputStreams("index"),),
        read_level=ReadLevel.SEQUENCED, snapshot_mode=SnapshotMode.FORKED,
    ),
    DecoderSpec(
        kind="mirror", factory=lambda source: Relay("mirror", "tape", (source, "mirror")),
        input=PartitionKind.SYMBOL, outputs=(OutputStreams("mirror"),), required=False,
    ),
"""
PARTITION = '[partition.vault]\nhome = "sequencer"\n'
PROCESSES = """
[process.vault]
runs = ["exporter:sym-1:a", "exporter:sym-2:a", "indexer:vault:a"]
[process.mirror]
runs = ["mirror:sym-1:a"]
[process.auditor]
runs = ["auditor:vault"]
[limits]
crashes_per_minute = 1
"""


@pytest.fixture(scope="module")
def sources(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = checkout(
        tmp_path_factory.mktemp("sources"),
        ("exchange/hosting/decoders.py", "\nDECODERS = (\n", SPECS),
        ("exchange/records/partitions.py", "    BUILT_IN =", '    VAULT = ("vault",), Ticks.NONE\n    BUILT_IN ='),
    )
    shutil.copy(relay_decoder.__file__, directory / "exchange/matching")
    return directory


def wait_for_metrics(venue: RunningVenue, *samples: str) -> None:
    wait_for(lambda: set(samples) - set(venue.http("/metrics")[1].splitlines()), set())


@pytest.mark.parametrize(
    ("tables", "errors"),
    [
        (PARTITION, [
            "partition.sym-1: no process runs exporter:sym-1:a or b; add at least one replica",
            "partition.sym-2: no process runs exporter:sym-2:a or b; add at least one replica",
            "partition.vault: no process runs indexer:vault:a or b; add at least one replica",
        ]),
        ('[process.x]\nruns = ["mirror:user-1:a"]', ['process.x.runs: "user-1" is not allowed; allowed: sym-1, sym-2']),
        ('[process.x]\nruns = ["exporter:sym-1:a"]', [
            "process.x.runs: exporter:sym-1:a has no partition for its output; add one, or remove the role",
        ]),
    ],
    ids=["missing roles", "wrong input", "no output partition"],
)  # fmt: skip
def test_config_checks_follow_from_the_specs(tmp_path: Path, sources: Path, tables: str, errors: list[str]) -> None:
    config = write_demo(tmp_path, append=tables)
    assert ordinal("audit", str(config), sources=sources).stderr.splitlines() == [f"{config}: {it}" for it in errors]


async def test_added_decoders_are_hosted_monitored_and_audited(tmp_path: Path, sources: Path) -> None:
    config, data = write_demo(tmp_path, append=PARTITION + PROCESSES), tmp_path / "data"
    with running_venue(data, config, sources) as venue:
        client = await venue.logged_on("ACME-1")
        await client.order("A1", "buy 10 ALFA 9.90")
        await client.frames(1)
        client.close()
        wait_for_metrics(
            venue,
            'ordinal_records_appended_total{partition="vault",tag="a",writer="exporter"} 1.0',
            'ordinal_records_appended_total{partition="vault",tag="a",writer="indexer"} 1.0',
            'ordinal_records_appended_total{partition="sym-1",tag="a",writer="mirror"} 1.0',
        )
        venue.wait_until_healthy()
        status = venue.report("status", sources=sources)
        assert [(row["name"], row["partition"]) for row in status["decoders"][-5:]] == [
            ("exporter", "sym-1"), ("exporter", "sym-2"), ("indexer", "vault"), ("mirror", "sym-1"),
            ("auditor", "vault"),
        ]  # fmt: skip
        for process, health in (("mirror", "degraded"), ("vault", "failed")):
            venue.kill(process)
            down = f'ordinal_process_up{{process="{process}"}} 0.0'
            wait_for_metrics(venue, down, f'ordinal_health{{status="{health}"}} 1.0')
    audit = venue.run("audit", sources=sources)
    assert audit.returncode == 0, audit.stderr
    assert [line for line in audit.stdout.splitlines() if line.startswith("vault") or " mirror:" in line] == [
        "sym-1 mirror: 1 records match the replay of sym-1",
        "vault exports/sym-1: 1 records match the replay of sym-1",
        "vault exports/sym-2: 0 records match the replay of sym-2",
        "vault index: 1 records match the replay of vault",
    ]
