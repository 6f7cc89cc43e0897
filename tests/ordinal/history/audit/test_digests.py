"""`ordinal audit` prints digests, and a later audit with `--verify` shows whether the log was rewritten."""

import asyncio
import json
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from exchange.copying.local_backup import verify_logs
from exchange.hosting.engine import open_local_history
from exchange.hosting.local_storage import find_unaccepted_damage
from exchange.records.codec import encode
from exchange.records.trading import trade_tape
from exchange.records.trading.order_entry import Side
from exchange.streams.access import Access
from exchange.streams.local.protocol.block import HEADER_SIZE, seal_block, split_blocks
from exchange.streams.local.storage.disk import DISK
from exchange.streams.local.storage.log_table import SegmentIndex
from exchange.streams.local.storage.segment import SEGMENT_HEADER_SIZE, encode_index, list_segments, load_index
from exchange.streams.retention import ARCHIVE, REMOVE
from ordinal.backup.manifest import hash_files
from ordinal.cli.app import run_command
from ordinal.config.loader import load_venue
from ordinal.errors import UnreachableError
from ordinal.history.audit.digests import DigestPlan, DigestReport, DigestRequest, load_digests
from tests.exchange.streams.local.storage import sealed_log
from tests.kit.configs import write_demo
from tests.kit.local_streams import client, sequencer, written_size
from tests.kit.logs import write_derived_log, write_log
from tests.kit.records import new_order
from tests.ordinal.backup.nights import edit_manifest
from tests.ordinal.history.audit.outsider import digest_export, run_reader, select_lines

pytestmark = pytest.mark.long

Command = Callable[..., tuple[int, str]]
SEGMENT = Path("data/venue/log/segment-00000001.log")
DATA = SEGMENT.parents[1]
ORDERS = [
    ("sym-1", f"orders/{name}/{name}-1", None, [encode(new_order("C1", side, quantity=40, price=1050))])
    for name, side in (("ACME", Side.SELL), ("BOLT", Side.BUY))
]


@pytest.fixture
def ordinal(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Command:
    """Write a venue with one trade, and its audit to `monday`. Return a function that runs a command line there."""

    def run(line: str) -> tuple[int, str]:
        code = run_command(line.split())
        return code, "".join(capsys.readouterr())

    monkeypatch.chdir(tmp_path)
    write_demo(tmp_path)
    asyncio.run(write_derived_log(tmp_path / DATA, ORDERS))
    code, output = run("audit")
    assert code == 0, output
    Path("monday").write_text(output)
    return run


def append_journal(*payloads: bytes) -> None:
    asyncio.run(write_log(DATA.absolute(), [("session", "ACME-1", None, list(payloads))]))


def test_outsider_computes_the_same_digests_from_a_backup_and_from_an_export(ordinal: Command) -> None:
    published = select_lines(Path("monday").read_text(), "digest")
    assert [line.split()[1] for line in published] == [
        "command", "session", "state", "sym-1", "sym-2", "user-1", "user-2",
    ]  # fmt: skip
    assert f"digest sym-1 13 {digest_export('sym-1', ordinal('tail sym-1 --raw')[1])}" in published
    assert ordinal("backup backup")[0] == 0
    output = run_reader(Path("backup")).stdout
    assert select_lines(output, "digest") == published
    assert [line.split()[2:] for line in select_lines(output, "volume")] == [["ALFA", "40"]]
    assert ordinal("audit backup --verify monday")[0] == 0


def test_longer_log_matches_earlier_digests(ordinal: Command) -> None:
    append_journal(b"later")
    code, tuesday = ordinal("audit --verify monday")
    assert (code, "sym-1: the records below 13 match the published digest\n" in tuesday) == (0, True)
    Path("both").write_text(tuesday + Path("monday").read_text())
    report = json.loads(ordinal("audit session --verify both --json")[1])
    assert [digest["end"] for digest in report["verified"]] == [0, 2]
    assert (report["digests"], report["no_digest"]) == (report["verified"][1:], [])
    continued = ordinal("audit --from-checkpoint --continue-from monday")[1]
    assert select_lines(continued, "digest") == select_lines(tuesday, "digest")
    assert select_lines(ordinal("audit --from-checkpoint")[1], "digest") == []


def test_trusted_records_are_not_reported_as_verified(ordinal: Command) -> None:
    append_journal(b"later")
    Path("tuesday").write_text(ordinal("audit")[1])
    append_journal(b"later", b"still later")
    Path("wednesday").write_text(ordinal("audit")[1])
    code, output = ordinal("audit --continue-from tuesday --verify wednesday")
    assert (code, select_lines(output, "sym-1:"), select_lines(output, "session:")) == (
        0,
        ["sym-1: the records below 13 are trusted, not verified"],
        [
            "session: the records below 2 are trusted, not verified",
            "session: the records from 2 to 3 match the published digest",
        ],
    )


def test_consistent_rewrite_passes_the_replay_but_not_the_digests(ordinal: Command) -> None:
    data = SEGMENT.read_bytes()[: written_size(SEGMENT)]
    forged = [
        seal_block(
            it.partition, it.epoch, it.first, it.sequencing_time, it.record_count, it.synced,
            block[HEADER_SIZE:].replace(b"\xa2C1", b"\xa2C2"),
        )
        for it, block, _ in split_blocks(data[SEGMENT_HEADER_SIZE:])
    ]  # fmt: skip
    SEGMENT.write_bytes(data[:SEGMENT_HEADER_SIZE] + b"".join(forged))
    assert ordinal("audit")[0] == 0
    code, output = ordinal("audit --verify monday")
    assert (code, output.splitlines()[0]) == (
        1,
        "sym-1: the records from 0 to 13 are not those of the published digest",
    )


def test_truncated_log_and_missing_partition_are_evident(ordinal: Command) -> None:
    shutil.copytree(DATA / "log", "older/log")
    append_journal(b"later")
    Path("tuesday").write_text(ordinal("audit")[1])
    for option in ("--verify", "--continue-from"):
        assert ordinal(f"audit session --data older {option} tuesday") == (
            1, "session: a digest covers the records below 2, but the log ends at 0\n",
        )  # fmt: skip
    Path("other").write_text(f"digest sym-3 5 {'0' * 64}\n")
    assert ordinal("audit --verify other") == (1, "sym-3: has a digest, but the log has no such partition\n")


def test_file_must_have_a_digest_of_every_partition(ordinal: Command) -> None:
    lines = select_lines(Path("monday").read_text(), "digest")
    Path("partial").write_text("\n".join(line for line in lines if line.split()[1] not in ("session", "sym-2")))
    assert ordinal("backup backup")[0] == 0
    for command in ("audit", "audit backup", "audit --from-checkpoint", "audit --continue-from monday"):
        code, output = ordinal(f"{command} --verify partial")
        assert (code, output.partition(";")[0]) == (1, "--verify: the file has no digest of session, sym-2")
    assert ordinal("audit sym-1 --verify partial")[0] == 0

    # The remedy for a partition that was added later. Repeated lines do no harm.
    Path("partial").write_text(Path("partial").read_text() + "\n" + Path("monday").read_text())
    assert ordinal("audit --verify partial") == ordinal("audit --verify monday")


def test_empty_digest_does_not_stand_for_a_partition_that_had_records(ordinal: Command) -> None:
    lines = [line for line in select_lines(Path("monday").read_text(), "digest") if " sym-1 " not in line]
    Path("empty").write_text("\n".join([*lines, f"digest sym-1 0 {digest_export('sym-1', '')}"]))
    for command in ("audit", "audit sym-1"):
        code, output = ordinal(f"{command} --verify empty")
        assert (code, output.partition(";")[0]) == (1, "--verify: the digest of sym-1 covers none of its 13 records")


def test_records_after_the_published_digests_are_named(ordinal: Command) -> None:
    append_journal(b"later")
    assert select_lines(ordinal("audit --verify monday")[1], "session:") == [
        "session: the records from 0 to 2 are in no published digest"
    ]


def test_contradicting_lines_fail(ordinal: Command) -> None:
    Path("both").write_text(Path("monday").read_text() + f"digest sym-1 13 {'0' * 64}\n")
    for option in ("--verify", "--continue-from"):
        assert ordinal(f"audit {option} both") == (
            1, "both: has two different digests of sym-1 that end at 13; ask their publisher which is right\n",
        )  # fmt: skip


def test_digests_of_another_venue_fail(ordinal: Command) -> None:
    asyncio.run(write_derived_log(Path("other").absolute(), ORDERS))
    code, output = ordinal("audit --data other --verify monday")
    assert (code, "are not those of the published digest" in output) == (1, True)


def forge_manifest() -> None:
    """Make the checksums of `backup` match its files, as its author can."""
    edit_manifest(Path("backup"), files=hash_files(Path("backup")))


def test_config_cannot_exempt_a_partition_from_the_replay(ordinal: Command) -> None:
    config = write_demo(Path("full"), clearing=True)
    asyncio.run(write_log(DATA.absolute(), [("clearing", "transactions", "a", [b"no cause"])], clearing=True))
    assert ordinal(f"audit {config} --data {DATA}")[0] == 1
    assert ordinal("audit") == (
        2, "venue.toml: partition.clearing: missing, but the log has this partition; add [partition.clearing] to the "
        "config\n",
    )  # fmt: skip
    assert ordinal("audit sym-1")[0] == 0


def test_second_copy_of_a_log_cannot_stand_in_for_the_one_that_is_restored(ordinal: Command) -> None:
    assert ordinal("backup backup")[0] == 0
    shutil.copytree("backup/log", "backup/sequencers/decoy/log")
    Path("backup/log/segment-00000001.log").unlink()
    asyncio.run(write_derived_log(Path("other").absolute(), []))
    shutil.copy("other/log/segment-00000001.log", "backup/log")
    forge_manifest()
    edit_manifest(Path("backup"), last_time=verify_logs(Path("backup"))[0])
    for command in ("audit backup", "audit backup --verify monday"):
        code, output = ordinal(command)
        assert (code, output.splitlines()[-1].partition(" too;")[0]) == (
            1,
            "backup/sequencers/decoy/log: has command, which backup/log has",
        )


def test_backup_cannot_link_to_a_log_that_a_restore_would_not_copy(ordinal: Command) -> None:
    assert ordinal("backup backup")[0] == 0
    Path("backup/log").rename("elsewhere")
    Path("backup/log").symlink_to("../elsewhere")
    forge_manifest()
    assert ordinal("audit backup --verify monday") == (1, "backup/log: is a link to a directory; use another backup\n")


def test_index_cannot_hide_records_from_exports(ordinal: Command) -> None:
    asyncio.run(fill_segments())
    assert ordinal("backup backup")[0] == 0
    for data_dir in (DATA, Path("backup")):
        segment = list_segments(DISK, data_dir / "log")[0]
        index, table = load_index(DISK, segment) or pytest.fail("the segment is not sealed")
        blocks, partitions, streams = index.to_fields()
        sym_1 = next(it for it in table.partitions.values() if it.name == "sym-1")
        hidden = next([sym_1.number, it.number] for it in sym_1.streams.values() if it.name == trade_tape.STREAM)
        forged = SegmentIndex.from_fields([blocks, partitions, [it for it in streams if it[:2] != hidden]])
        segment.index_path.write_bytes(encode_index(forged, table))
        assert list(open_local_history(data_dir).stream_records("sym-1", trade_tape.STREAM)) == []
    forge_manifest()
    for command in ("audit --verify monday", "audit backup"):
        code, output = ordinal(command)
        assert (code, "log/segment-00000001.index: does not match its segment" in output) == (1, True), output


def test_workers_compute_the_same_digests(ordinal: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    _, alone = ordinal("audit")
    monkeypatch.setattr("ordinal.history.audit.workers.MIN_RECORDS", 0)
    assert ordinal("audit --jobs 2") == (0, alone)


def test_digests_end_at_the_durable_end(ordinal: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    async def fetch_ends(*_: object) -> dict[str, int]:
        return {"sym-1": 7}

    async def fail(*_: object) -> None:
        raise UnreachableError("sequencer does not respond")

    monkeypatch.setattr("ordinal.history.audit.digests.fetch_durable_ends", fetch_ends)
    expected = f"digest sym-1 7 {digest_export('sym-1', ordinal('tail sym-1 --raw --to 7')[1])}"
    assert select_lines(ordinal("audit sym-1")[1], "digest") == [expected]
    monkeypatch.setattr("ordinal.history.audit.digests.fetch_durable_ends", fail)
    report = json.loads(ordinal("audit sym-1 --verify monday --json")[1])
    assert (report["digests"], len(report["verified"]), report["no_digest"]) == (
        [], 1, ["the durable ends are unknown: sequencer does not respond"],
    )  # fmt: skip


async def fill_segments(partition: str = "sym-1") -> None:
    """Seal two segments with malformed orders."""
    data, access = DATA.absolute(), (Access("writer", partition, ("*",), ("orders/*",)),)
    async with (
        sequencer(data, sealed_log.LIMITS, partitions=(partition,), access=access),
        client(data, "writer") as writer,
    ):
        publication = writer.publication(partition, "orders/A/1", None, from_end=True)
        await publication.wait_open()
        for _ in range(90):
            publication.stage([bytes(40_000)] * 2)
            await publication.wait_until_durable()


def digest_sym_1(request: DigestRequest) -> DigestReport:
    """Compute the digest without the replay, which would need a checkpoint."""
    plan = DigestPlan(load_venue(Path("venue.toml")), DATA, "sym-1", request)
    return plan.combine(task(lambda *_: None) for task in plan.tasks.values())


def test_damage_that_no_replay_reads_fails_the_audit_until_it_is_accepted(ordinal: Command) -> None:
    asyncio.run(fill_segments("session"))
    content = bytearray(SEGMENT.read_bytes())
    content[len(content) // 2] ^= 1
    SEGMENT.write_bytes(content)
    for line in ("audit", "audit session"):
        code, output = ordinal(line)
        assert (code, f"{SEGMENT}: damaged at log offset " in output) == (1, True), output
    find_unaccepted_damage(DATA.absolute(), SEGMENT.absolute()).accept()
    code, output = ordinal("audit session")
    assert (code, "no digest: session: " in output) == (0, True), output


def test_archives_keep_the_digests_and_removal_needs_a_later_one(ordinal: Command) -> None:
    asyncio.run(fill_segments())
    Path("tuesday").write_text(ordinal("audit")[1])
    asyncio.run(sealed_log.retain(DATA.absolute(), ARCHIVE, 2))
    code, output = ordinal("audit --verify tuesday")
    assert code == 0, output
    assert ordinal("backup backup")[0] == 0
    assert select_lines(run_reader(Path("backup")).stdout, "digest") == select_lines(output, "digest")

    asyncio.run(sealed_log.retain(DATA.absolute(), REMOVE, 2))
    published = load_digests(Path("tuesday"))
    assert digest_sym_1(DigestRequest(trusted=published)).digests == [it for it in published if it.partition == "sym-1"]
    report = digest_sym_1(DigestRequest())
    assert (report.digests, "removed from byte" in report.no_digest[0]) == ([], True)
    code, output = ordinal("audit sym-1 --from-checkpoint --verify tuesday")
    assert (code, output.endswith("or --continue-from a later digest\n")) == (1, True), output
    code, output = ordinal("audit sym-1")
    assert (code, output.endswith("pass --from-checkpoint, or audit a backup that has them\n")) == (1, True), output


@pytest.mark.parametrize(
    ("text", "options", "error"),
    [
        ("no difference\n", "--verify file", "file: has no digest"),
        (f"\ndigest sym-1 13 {'0' * 63}\n", "--verify file", "file: line 2 is malformed"),
        (f"digest sym-1 12 {'0' * 64}\n\u200bdigest sym-1 13 {'0' * 64}", "--verify file", "file: line 2 is malformed"),
        (f"digest sym-1 12 {'0' * 64}\n> Digest sym-1 13 {'0' * 64}", "--verify file", "file: line 2 is malformed"),
        ("", "--continue-from absent", "absent: no such file or directory"),
        (f"digest sym-1 13 {'0' * 64}", "sym-2 --verify file", "--verify: has no digest of sym-2"),
        (f"digest sym-1 12 {'0' * 64}", "sym-1 --verify file --continue-from monday", "--verify: the digest of"),
        ("", "sym-1 --verify monday --continue-from monday", "--verify: no digest ends after that of --continue-from"),
        ("", "--verify monday --follow", "--follow: not allowed with --verify"),
    ],
)
def test_request_that_would_verify_nothing_is_rejected(ordinal: Command, text: str, options: str, error: str) -> None:
    Path("file").write_text(text)
    code, output = ordinal(f"audit {options}")
    assert (code, output[: len(error)]) == (2, error)
