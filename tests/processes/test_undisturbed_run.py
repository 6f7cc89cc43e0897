"""Without faults, both replicas contribute to the trade tape, and the audit passes under any hash seed."""

from pathlib import Path

import pytest

from tests.kit.load.client import LoadClient
from tests.kit.load.config import COMP_IDS, CONFIG
from tests.kit.load.order_program import seeded_program
from tests.kit.load.report_check import check_run
from tests.kit.program import assert_audit_passes
from tests.kit.running_venue import running_venue
from tests.kit.waiting import DEADLINE_S
from tests.soak import scale_for_ci

pytestmark = pytest.mark.usefixtures("real_starts")

ORDERS, RATE = scale_for_ci(10_000), scale_for_ci(2_000)


@pytest.mark.long
async def test_both_replicas_append_to_the_tape_and_audit_passes(scratch: Path) -> None:
    program = seeded_program(ORDERS, len(COMP_IDS), 1)
    with running_venue(scratch / "data", CONFIG) as venue:
        pids = await venue.processes()
        seeds = [hash_seed_of(pids[name]) for name in ("matcher-a", "matcher-b")]
        assert seeds == [None, None], "each process has a hash seed of its own"
        client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
        client.load(program, window=0)
        await client.run_rate(program.turns, RATE, DEADLINE_S)
        check_run(client, program)
        await client.close()
        appended = (await venue.status("sequencer")).appended
        venue.stop()
        outputs = [assert_audit_passes(CONFIG, venue.data, hash_seed) for hash_seed in ("0", "1")]
    assert outputs[0] == outputs[1]
    for partition in ("sym-1", "sym-2"):
        by_tag = appended[partition]["tape"]
        assert min(by_tag["a"], by_tag["b"]) >= 0.2 * (by_tag["a"] + by_tag["b"]), appended


def hash_seed_of(pid: int) -> str | None:
    """Return a process's PYTHONHASHSEED, or None if it is unset and therefore random."""
    environment = Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
    return next(
        (entry.split(b"=", 1)[1].decode() for entry in environment if entry.startswith(b"PYTHONHASHSEED=")), None
    )
