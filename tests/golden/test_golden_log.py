"""Every release can read, audit and continue the golden log (docs/internals/decoder-versions.md).

If a test here fails, change the code. The log is never regenerated.
"""

import hashlib
import json
import tarfile
from pathlib import Path

import pytest

from exchange.hosting.history import open_local_history
from exchange.records.codec import encode
from exchange.records.registry import decode_record
from tests.gateway.fix_client import values
from tests.operations.members import logged_on
from tests.operations.running_demo import ordinal, running_demo

ARCHIVE = Path(__file__).with_name("venue") / "log.tar.xz"
CONFIG = ARCHIVE.with_name("venue.toml")


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """Return a data directory with a copy of the golden log."""
    directory = tmp_path / "data"
    (directory / "log").mkdir(parents=True)
    with tarfile.open(ARCHIVE) as archive:
        for member in archive:  # extractall warns without a filter in Python 3.12, and 3.11.2 has no filters
            content = archive.extractfile(member)
            assert content is not None
            (directory / member.name).write_bytes(content.read())
    return directory


def test_archive_is_unchanged() -> None:
    digest = hashlib.sha256(ARCHIVE.read_bytes()).hexdigest()
    assert digest == "2ed96a850e8825b786504a718d848eb9c3fb493e2103eeae3e692432275a70d7"


def test_audit_proves_all_output(data: Path) -> None:
    audit = ordinal("audit", str(CONFIG), "--data", str(data), "--json")
    assert audit.returncode == 0, audit.stdout + audit.stderr
    streams = json.loads(audit.stdout)["streams"]
    assert {(entry["first"], entry["unwritten"]) for entry in streams} == {(0, 0)}
    outputs = [entry for entry in streams if entry["partition"] != "command"]
    assert {(entry["partition"], entry["stream"]): entry["equal"] for entry in outputs} == {
        ("sym-1", "tape"): 58,
        ("sym-1", "heartbeat"): 336,
        ("sym-1", "projection/sym-1/alfa"): 76,
        ("sym-2", "tape"): 16,
        ("sym-2", "heartbeat"): 336,
        ("user-1", "sym-1/*"): 336,
        ("user-1", "sym-1/*/desk"): 336,
        ("user-1", "sym-1/ACME"): 22,
        ("user-1", "sym-1/BOLT"): 38,
        ("user-1", "sym-1/BOLT/desk"): 30,
        ("user-1", "sym-2/*"): 336,
        ("user-1", "sym-2/*/desk"): 336,
        ("user-1", "sym-2/ACME"): 7,
        ("user-1", "sym-2/BOLT"): 11,
        ("user-1", "sym-2/BOLT/desk"): 7,
    }
    # The audit compares a checkpoint only if the installed version wrote it.
    assert sum(entry["equal"] + entry["other_versions"] for entry in streams if entry["partition"] == "command") == 31


def test_every_record_encodes_to_its_stored_bytes(data: Path) -> None:
    history = open_local_history(data)
    records = [record for partition in history.partitions for record in history.records(partition)]
    payloads = [record.payload for record in records if record.payload]  # a clock tick has no payload
    assert (len(records), len(payloads)) == (3498, 2826)
    assert len({decode_record(payload).kind for payload in payloads}) == 59
    for payload in payloads:
        assert encode(decode_record(payload)) == payload


async def test_resting_order_trades_after_a_restart(data: Path) -> None:
    # A scheduled reset would log the clients out if the test ran at that time.
    config = data.with_name("venue.toml")
    text = CONFIG.read_text().replace('session_reset = "sunday 17:00 UTC"\n', "")
    # The recorded config gives largest_order in lots.
    config.write_text(text.replace('"0.1"\nlargest_order = 1000000', '"0.1"\nlargest_order = 100000'))
    config.with_name("credentials.toml").write_text(CONFIG.with_name("credentials.toml").read_text())
    with running_demo(data, config) as venue:
        seller, buyer = await logged_on(venue, "ACME-1"), await logged_on(venue, "BOLT-1")
        await buyer.order("NEW", "buy 60 ALFA 10.60")
        fill = (await seller.until("|32=60|"))[-1:]
        expected = {11: "GTC", 31: "10.50", 14: "100", 151: "0", 39: "2", 57: "DESK", 128: "CLIENT"}
        assert {tag: values(fill, tag)[0] for tag in expected} == expected
        await seller.log_off()
        await buyer.log_off()
        assert venue.stop() == 0
    audit = ordinal("audit", str(config), "--data", str(data))
    assert audit.returncode == 0, audit.stdout + audit.stderr
