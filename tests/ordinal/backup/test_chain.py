"""`ordinal backup --previous`. Each day has one segment, four orders, and their eight outputs and two checkpoints."""

import errno
import os
import re
import shutil
import zlib
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from exchange.hosting.engine import open_local_history
from exchange.hosting.local_storage import find_unaccepted_damage
from exchange.matching.matcher import Matcher
from exchange.records.codec import encode
from exchange.records.platform.checkpoints import Checkpoint, OutputEnd
from exchange.records.positions import Outputs
from exchange.streams.local.protocol.block import HEADER_SIZE
from exchange.streams.local.storage.disk import DISK
from exchange.streams.local.storage.log_table import SegmentIndex
from exchange.streams.local.storage.segment import (
    SEGMENT_HEADER_SIZE,
    SegmentBytes,
    encode_index,
    list_segments,
    load_index,
    read_blocks,
    write_archive,
)
from exchange.streams.retention import ARCHIVE, REMOVE
from ordinal.backup.manifest import hash_files
from ordinal.cli.app import run_command
from tests.kit.configs import write_demo
from tests.kit.records import position_quarantined
from tests.ordinal.backup.days import CHECKPOINTS, DATA, activate, apply_retention, list_checkpoints, run_day
from tests.ordinal.backup.nights import REMOVES
from tests.ordinal.history.audit.outsider import select_lines

pytestmark = pytest.mark.long

Command = Callable[[str], tuple[int, str]]
FIRST, SECOND = "log/segment-00000001.log", "log/segment-00000002.log"
ONE_DAY = 12
"""A day's outputs and checkpoints, and the two checkpoints from which its audit continues."""


@pytest.fixture
def ordinal(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Command:
    """Run a first day and take the backup `1`. Return a function that runs a command line."""

    def run(line: str) -> tuple[int, str]:
        capsys.readouterr()
        code = run_command(line.split() + ([] if line.startswith("audit") else ["--data", "data"]))
        return code, "".join(capsys.readouterr())

    monkeypatch.chdir(tmp_path)
    write_demo(tmp_path, REMOVES)
    run_day(activate(Matcher.version, 0))
    code, output = run("backup 1")
    assert code == 0, output
    return run


def back_up(ordinal: Command, number: int, exit_code: int = 0) -> str:
    code, output = ordinal(f"backup {number} --previous {number - 1}")
    assert code == exit_code, output
    return output


def count_compared(output: str) -> int:
    return int(re.findall(r"no difference in (\d+) records", output)[0])


def check_fails(ordinal: Command, number: int, error: str) -> None:
    before = hash_files(Path(str(number - 1)))
    code, output = ordinal(f"backup {number} --previous {number - 1}")
    assert (code, error in output, Path(f"{number}/manifest.json").exists()) == (1, True, False), output
    assert hash_files(Path(str(number - 1))) == before


@pytest.mark.parametrize("history", [ARCHIVE, REMOVE])
def test_last_of_five_backups_is_restored_alone(ordinal: Command, history: str) -> None:
    Path("whole/log").mkdir(parents=True)
    for day in range(2, 6):
        run_day()
        for segment in DATA.glob("log/*.log"):
            shutil.copy(segment, "whole/log")
        apply_retention(history, day - 1)  # with the checkpoints from which the audit continues
        output = back_up(ordinal, day)
        assert count_compared(output) == ONE_DAY
    digests = select_lines(output, "digest")
    assert (len(digests), digests) == (7, select_lines(ordinal("audit --data whole")[1], "digest"))
    oldest = Path("5", FIRST).with_suffix(".archive")
    assert oldest.stat().st_nlink == 4
    assert {file.stat().st_nlink for file in DATA.glob("log/*")} == {1}
    for directory in ("1", "2", "3", "4", "data"):
        shutil.rmtree(directory)
    assert (ordinal("audit 5")[0], ordinal("restore 5")[0]) == (0, 0)
    assert open_local_history(DATA).partitions["sym-1"].stream_ends["tape"] == 20
    run_day()
    assert "it continues the audit of 5" in back_up(ordinal, 6)


def test_workers_continue_the_audit(ordinal: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ordinal.history.audit.workers.MIN_RECORDS", 0)
    monkeypatch.setattr("ordinal.backup.commands.count_usable_cpus", lambda: 4)
    run_day()
    assert count_compared(back_up(ordinal, 2)) == ONE_DAY


class ForgingMatcher(Matcher):
    """Has the right state, and so the right checkpoints, but reports another ClOrdID."""

    def apply(self, *fields: Any) -> Outputs:
        return [(stream, re.sub(rb"\xa3C\d\d", b"\xa3BAD", payload)) for stream, payload in super().apply(*fields)]


def test_forged_output_before_the_latest_checkpoint_fails(ordinal: Command) -> None:
    run_day(matcher=ForgingMatcher)
    apply_retention(REMOVE, 1)
    check_fails(ordinal, 2, "tape[4] differs from sym-1")


def test_output_that_no_decoder_writes_fails(ordinal: Command) -> None:
    run_day(("sym-1", "market-data", b"forged"), orders=0)
    run_day()
    check_fails(ordinal, 2, "market-data[0] differs from the configured decoders")


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"digest": bytes(32)}, "a[2] differs from sym-1"),
        ({"digest": bytes(32), "version": "x"}, "a[2] differs from sym-1 (written by version x)"),
        ({"digest": bytes(32), "input_end": 23}, "a[2] differs from sym-1"),
        ({"input_end": 24}, "an input_end of at most 23"),
        ({"outputs": [OutputEnd("sym-1", "tape", 9, 0)]}, "an end of 8 for sym-1 tape, not 9"),
        ({"outputs": []}, "an end of 8 for sym-1 tape, not 0"),
        ({"contents_position": 0}, "a snapshot with this digest"),
        ({"input_end": "x"}, "a[2]: not a checkpoint"),
    ],
)
def test_forged_checkpoint_fails(ordinal: Command, changes: dict[str, Any], error: str) -> None:
    run_day()
    run_day(("command", CHECKPOINTS, encode(replace(list_checkpoints()[-1], **changes))), orders=0)
    check_fails(ordinal, 2, error)


def test_late_checkpoint_of_an_earlier_day_is_compared(ordinal: Command) -> None:
    run_day()
    back_up(ordinal, 2)
    late, stream = list_checkpoints()[0], "checkpoints/matcher/sym-1/b"
    run_day(("command", stream, encode(late)), orders=0)
    back_up(ordinal, 3)
    run_day(("command", stream, encode(replace(late, digest=bytes(32)))), orders=0)
    check_fails(ordinal, 4, "b[1] differs from sym-1")


def test_late_checkpoint_of_a_removed_day_is_not_proved(ordinal: Command) -> None:
    remove_second_day(ordinal)
    back_up(ordinal, 3)
    run_day(("command", "checkpoints/matcher/sym-1/b", encode(list_checkpoints()[1])), orders=0)
    run_day()
    assert "NOT PROVED: the audit of 4 began at the latest checkpoints" in back_up(ordinal, 4, exit_code=4)
    run_day()
    assert "it continues the audit of 4" in back_up(ordinal, 5)


def write_checkpoints(*checkpoints: Checkpoint) -> None:
    run_day(*(("command", CHECKPOINTS, encode(checkpoint)) for checkpoint in checkpoints), orders=0)


def upgrade(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Matcher, "version", "next")
    run_day(activate("next", list_checkpoints()[-1].input_end))


@pytest.mark.parametrize("disguise", ["earlier version", "earlier checkpoints", "negative end"])
def test_disguised_checkpoint_fails(ordinal: Command, monkeypatch: pytest.MonkeyPatch, disguise: str) -> None:
    run_day()
    upgrade(monkeypatch)
    first, takeover, last = list_checkpoints()
    forged = replace(first, input_end=last.input_end, outputs=last.outputs)  # a usable snapshot that lacks 8 orders
    if disguise == "earlier version":
        write_checkpoints(forged)
    else:  # a backward search that takes the stream for sorted stops at the cover
        cover = replace(first, input_end=-1) if disguise == "negative end" else first
        write_checkpoints(replace(forged, version="next"), cover, takeover)
    assert ordinal("audit --data data")[0] == 1
    check_fails(ordinal, 2, "a[3] differs from sym-1")


def test_replica_may_repeat_an_earlier_checkpoint(ordinal: Command) -> None:
    run_day()
    write_checkpoints(*list_checkpoints())  # as when it resumes before a damaged snapshot
    assert ordinal("audit --data data")[0] == 0
    back_up(ordinal, 2)
    run_day()
    assert count_compared(back_up(ordinal, 3)) >= ONE_DAY


@pytest.mark.parametrize(("version", "exit_code"), [("x", 4), (Matcher.version, 1)])
def test_state_behind_a_forged_activation_is_not_proved(ordinal: Command, version: str, exit_code: int) -> None:
    (first,) = list_checkpoints()
    run_day()
    last = list_checkpoints()[-1]
    end = last.input_end + 1
    write_checkpoints(replace(first, version=version, input_end=end, outputs=last.outputs))
    run_day(activate("x", end), activate(Matcher.version, end), orders=0)
    assert "a[2] differs from sym-1" in back_up(ordinal, 2, exit_code)


def test_late_checkpoint_of_an_earlier_version_is_not_proved(ordinal: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    upgrade(monkeypatch)
    back_up(ordinal, 2)
    write_checkpoints(replace(list_checkpoints()[0], input_end=1))
    back_up(ordinal, 3, exit_code=4)


def test_quarantine_of_an_audited_order_fails(ordinal: Command) -> None:
    run_day(("command", "operator", encode(position_quarantined("matcher", position=6))))
    check_fails(ordinal, 2, "tape[0] differs from sym-1")


def test_chain_passes_an_upgrade_and_repeats_what_is_not_proved(
    ordinal: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    run_day(matcher=ForgingMatcher)  # as the next version sees the rules of this one
    first, end = (checkpoint.input_end for checkpoint in list_checkpoints())
    upgrade(monkeypatch)
    (unproved,) = lines = sorted({*select_lines(back_up(ordinal, 2, exit_code=4), "NOT")})  # stderr repeats them
    assert unproved.startswith(f"NOT PROVED: sym-1 positions {first} to {end - 1}: ")
    run_day()
    output = back_up(ordinal, 3)
    assert (select_lines(output, "NOT"), count_compared(output)) == (lines, ONE_DAY)


def test_added_partition_does_not_need_the_old_records_of_others(ordinal: Command, tmp_path: Path) -> None:
    remove_second_day(ordinal)
    back_up(ordinal, 3)
    write_demo(tmp_path, REMOVES, append="\n[partition.sym-3]\n", layout="single")
    run_day(symbols="sym-3", added=("sym-3",))
    output = back_up(ordinal, 4)
    assert (count_compared(output), "digest sym-3 15 " in output) == (ONE_DAY, True)


def test_records_that_no_backup_has_are_reported(ordinal: Command) -> None:
    run_day()
    run_day()
    apply_retention(REMOVE, 2)
    notice = "NOT PROVED: the audit of 2 began at the latest checkpoints"
    assert notice in back_up(ordinal, 2, exit_code=4)
    run_day()
    output = back_up(ordinal, 3)
    assert (count_compared(output), "digest sym-1" in output, "no digest: sym-1" in output) == (ONE_DAY, False, True)
    assert notice in output


def test_removal_that_the_config_does_not_allow_is_reported(ordinal: Command, tmp_path: Path) -> None:
    write_demo(tmp_path)
    remove_second_day(ordinal)
    assert "3 lacks old records that 2 has" in back_up(ordinal, 3, exit_code=4)


@pytest.mark.parametrize("needed", ["snapshots", "reference data"])
def test_removal_of_what_a_start_needs_fails(ordinal: Command, needed: str) -> None:
    run_day()
    back_up(ordinal, 2)
    if needed == "snapshots":
        apply_retention(REMOVE, 2)
    else:
        segment = list_segments(DISK, DATA / "log")[0]
        blocks = [(SEGMENT_HEADER_SIZE + offset, block) for offset, _, block in read_blocks(DISK, segment, 0)]
        kept = [(start, start + len(block)) for start, block in blocks if b"ALFA" not in block]
        write_archive(DISK, SegmentBytes(DISK, segment.path), segment.archive_path, [(0, SEGMENT_HEADER_SIZE), *kept])
        segment.path.unlink()
    check_fails(ordinal, 3, "a venue could not start from this backup")


def test_silent_damage_of_a_linked_file_is_found(ordinal: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ordinal.backup.chain.CHECK_EVERY", 3)
    file = Path("1", FIRST)
    times = file.stat().st_atime_ns, file.stat().st_mtime_ns
    for number in (2, 3):
        run_day()
        back_up(ordinal, number)
    file.write_bytes(file.read_bytes().replace(b"\xa2C5", b"\xa2X5", 1))
    os.utime(file, ns=times)
    outputs = (ordinal(f"backup {number} --previous {number - 1}")[1] for number in (4, 5, 6))
    assert any(f"{FIRST}: does not match its checksum" in output for output in outputs)


def remove_second_day(ordinal: Command) -> None:
    """Take the backup `2`, run a third day and remove the earlier ones. The first stays, for its reference data."""
    run_day()
    back_up(ordinal, 2)
    run_day()
    apply_retention(REMOVE, 2)


def test_segment_that_was_put_back_is_reported(ordinal: Command) -> None:
    remove_second_day(ordinal)
    back_up(ordinal, 3)
    for file in Path("2/log").glob("segment-00000002.*"):
        shutil.copy(file, DATA / "log")
    notice = f"NOT PROVED: 4/{SECOND}: has old records that the previous backup lacks"
    assert (notice in back_up(ordinal, 4, exit_code=4), notice in back_up(ordinal, 5)) == (True, True)
    assert ordinal("audit 4")[0] == 0


def test_log_that_was_recovered_in_other_segments_continues_the_chain(ordinal: Command) -> None:
    with (DATA / FIRST).open("ab") as joined:  # as a committer on a second disk has it
        joined.write((DATA / SECOND).read_bytes()[SEGMENT_HEADER_SIZE:])
    (DATA / SECOND).unlink()
    (DATA / FIRST).with_suffix(".index").unlink()
    run_day()
    assert (count_compared(back_up(ordinal, 2)), ordinal("audit 2")[0]) == (ONE_DAY, 0)


@pytest.mark.parametrize("archived", [0, 1])
def test_rewritten_old_order_fails(ordinal: Command, archived: int) -> None:
    run_day()
    segment = list_segments(DISK, DATA / "log")[0]
    block = next(block for _, _, block in read_blocks(DISK, segment, 0) if b"\xa2C5" in block)
    segment.path.write_bytes(segment.path.read_bytes().replace(block, reseal(block.replace(b"\xa2C5", b"\xa2X5"))))
    apply_retention(ARCHIVE, archived)
    check_fails(ordinal, 2, f"1/{FIRST}: the venue's log has another block at log offset ")


def reseal(block: bytes) -> bytes:
    header, body = block[: HEADER_SIZE - 4], block[HEADER_SIZE:]
    return header + zlib.crc32(header + body).to_bytes(4, "little") + body


def test_damage_fails_until_it_is_accepted(ordinal: Command) -> None:
    run_day()
    (DATA / FIRST).write_bytes((DATA / FIRST).read_bytes().replace(b"\xa2C5", b"\xa2X5", 1))
    check_fails(ordinal, 2, "damaged at log offset")
    find_unaccepted_damage(DATA, DATA / FIRST).accept()
    assert count_compared(back_up(ordinal, 2)) == ONE_DAY
    back_up(ordinal, 3)
    assert ordinal("audit 3")[0] == 0
    next(DATA.glob("log/*.lost-*")).unlink()
    check_fails(ordinal, 4, "damaged at log offset")


@pytest.mark.parametrize(("number", "error"), [(1, "has another index"), (2, "does not match its segment")])
def test_forged_index_fails(ordinal: Command, number: int, error: str) -> None:
    remove_second_day(ordinal)
    segment = list_segments(DISK, DATA / "log")[number]
    index, table = load_index(DISK, segment) or pytest.fail("the segment is not sealed")
    blocks, partitions, streams = index.to_fields()
    segment.index_path.write_bytes(encode_index(SegmentIndex.from_fields([blocks, partitions, streams[1:]]), table))
    check_fails(ordinal, 3, error)


@pytest.mark.parametrize(
    ("name", "content", "error"),
    [
        ("manifest.json", None, "1: the backup is incomplete"),
        (FIRST, None, f"1/{FIRST}: missing"),
        (FIRST, b"longer" * 2000, f"1/{FIRST}: does not match its checksum"),
        ("audit.json", b"{}", "1/audit.json: does not match its checksum"),
    ],
    ids=["incomplete", "missing", "replaced", "audit"],
)
def test_damaged_previous_backup_is_refused(ordinal: Command, name: str, content: bytes | None, error: str) -> None:
    Path("1", name).unlink()
    if content is not None:
        Path("1", name).write_bytes(content)
    check_fails(ordinal, 2, error)
    assert not Path("2").exists()


def test_backup_of_another_history_is_refused(ordinal: Command, tmp_path: Path) -> None:
    def check_refused(previous: int, error: str = "is of another venue, or of a history that a restore") -> None:
        code, output = ordinal(f"backup new --previous {previous}")
        assert (code, error in output, Path("new").exists()) == (2, True, False), output

    run_day()
    back_up(ordinal, 2)
    shutil.rmtree(DATA)
    assert ordinal("restore 1")[0] == 0
    for _ in range(3):  # until the new history is the longer one
        check_refused(2)
        run_day()
    shutil.rmtree(DATA)
    run_day(activate(Matcher.version, 0))
    check_refused(1)
    write_demo(tmp_path, ('name = "demo"', 'name = "other"'))
    check_refused(1, 'is a backup of "demo", not of "other"')


def test_backup_is_not_written_into_the_previous_one(ordinal: Command) -> None:
    assert [ordinal(f"backup {target} --previous 1")[0] for target in ("1", "1/log/2")] == [2, 2]
    assert ordinal("audit 1")[0] == 0


def test_files_are_copied_to_another_file_system(ordinal: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise OSError(errno.EXDEV, "Invalid cross-device link")

    run_day()
    monkeypatch.setattr(os, "link", refuse)
    assert (count_compared(back_up(ordinal, 2)), ordinal("audit 2")[0]) == (ONE_DAY, 0)


def test_live_file_is_not_linked_through_the_previous_backup(ordinal: Command) -> None:
    (DATA / FIRST).unlink()
    (DATA / FIRST).hardlink_to(Path("1", FIRST))
    back_up(ordinal, 2)
    assert [Path("2", name).stat().st_nlink for name in (FIRST, SECOND)] == [1, 2]


def test_each_step_reports_its_progress(ordinal: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    steps: dict[str, tuple[int, int]] = {}
    bars = nullcontext(lambda step, done, total: steps.update({step: (done, total)}))
    monkeypatch.setattr("ordinal.cli.backup_commands.progress_bars", lambda: bars)
    run_day()
    back_up(ordinal, 2)
    shutil.rmtree(DATA)
    assert ordinal("restore 2")[0] == 0
    assert [steps[it] for it in ("copying", "checking blocks", "sym-1", "restoring")] == [
        (2, 2),
        (3, 3),
        (8, 8),
        (5, 5),
    ]
