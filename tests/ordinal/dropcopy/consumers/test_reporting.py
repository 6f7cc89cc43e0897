"""The Parquet copy has each log row once, whatever happens to its files."""

import shutil
import sys
from datetime import UTC, datetime

import pytest
from pyarrow import parquet
from sqlalchemy import delete

from ordinal.dropcopy.consumers.loop import ConsumerLoop
from ordinal.dropcopy.consumers.reporting import ReportingConsumer, rebuild_reporting
from ordinal.dropcopy.consumers.retention import prune
from ordinal.dropcopy.database.schema import dropcopy_log
from ordinal.dropcopy.errors import InvalidInputError
from tests.kit.drive import watched_drive
from tests.kit.fix_client import framed
from tests.ordinal.dropcopy.rig import NOW, append, drain, ignore_progress, make_config, set_watermarks

FILL = framed("35=8|354=6|355=|17=NO|17=E1|150=F|55=ALFA|54=1|32=40|31=10.50|453=2|448=A|448=B|60=20260105-12:00:00|")


@pytest.fixture
def config(tmp_path, monkeypatch):
    monkeypatch.setattr("ordinal.dropcopy.consumers.reporting.FILE_ROWS", 3)
    return make_config(reporting={"directory": tmp_path / "copy"})


def copy(database, config, count):
    append(database, *[FILL] * count)
    return drain(database, ReportingConsumer(config), "reporting")


def read_files(config):
    return [parquet.read_table(file)["position"].to_pylist() for file in sorted(config.reporting.directory.iterdir())]


def test_file_is_durable_once_its_rows_count_as_copied(database, tmp_path_factory):
    root = tmp_path_factory.mktemp("drive")
    with watched_drive(root) as drive:
        copy(database, make_config(reporting={"directory": root / "copy"}), 1)
        remains = drive.fail_now().synced_names
    name = "copy/000000000001.parquet"
    assert remains == {name: (root / name).read_bytes()}


def test_row_has_the_raw_message_and_its_main_fields(database, config):
    copy(database, config, 1)
    assert parquet.read_table(config.reporting.directory / "000000000001.parquet").to_pylist() == [
        {
            "position": 1, "epoch": 1, "msg_seq_num": 1, "msg_type": "8", "raw": FILL,
            "received_at": datetime(2026, 1, 5, 12, tzinfo=UTC), "exec_id": "E1", "exec_type": "F", "order_id": None,
            "account": None, "symbol": "ALFA", "side": "1", "last_qty": "40", "last_px": "10.50",
            "transact_time": "20260105-12:00:00",
        }
    ]  # fmt: skip


@pytest.mark.parametrize("page_rows", [1, 2, 7])
def test_files_do_not_depend_on_page_size_or_rollbacks(database, config, page_rows, monkeypatch):
    monkeypatch.setattr("ordinal.dropcopy.consumers.loop.PAGE_ROWS", page_rows)

    class FailingBeforeCommit(ReportingConsumer):
        fail = False

        def process(self, *arguments):
            super().process(*arguments)
            self.fail = not self.fail
            if self.fail:
                raise InterruptedError

    append(database, *[FILL] * 7)
    with database.lock("reporting") as lock:
        loop = ConsumerLoop(lock, FailingBeforeCommit(config))
        for _ in range(0, 7, page_rows):
            with pytest.raises(InterruptedError):
                loop.step(NOW)
            loop.step(NOW)
    assert read_files(config) == [[1, 2, 3], [4, 5, 6], [7]]


def test_consumer_resumes_from_its_watermark_and_rebuild_restores_lost_files(database, config):
    copy(database, config, 4)
    shutil.rmtree(config.reporting.directory)
    assert copy(database, config, 1) == (5, None)
    assert read_files(config) == [[4, 5]]
    append(database, FILL)
    assert rebuild_reporting(database, config, ignore_progress) == 2
    assert read_files(config) == [[1, 2, 3], [4, 5]]


def test_files_survive_pruning_and_missing_log_rows(database, config):
    copy(database, config, 5)
    set_watermarks(database, trades=5)
    pruned = prune(database, config, NOW + 1, ignore_progress)
    assert pruned == (3, 4, "the newest row, rounded down to a whole reporting file")
    copy(database, config, 2)
    with database.write() as connection:
        connection.execute(delete(dropcopy_log).filter_by(position=5))
    assert rebuild_reporting(database, config, ignore_progress) == 1
    assert read_files(config) == [[1, 2, 3], [4, 5, 6], [7]]


def test_write_failure_stops_the_consumer_until_it_is_repaired(database, config):
    config.reporting.directory.touch()
    assert copy(database, config, 2) == (0, "REPORTING_WRITE_FAILED")
    config.reporting.directory.unlink()
    assert copy(database, config, 0) == (2, None)
    assert read_files(config) == [[1, 2]]


def test_missing_pyarrow_is_reported_with_its_remedy(config, monkeypatch):
    monkeypatch.setitem(sys.modules, "pyarrow", None)
    with pytest.raises(InvalidInputError, match=r"pip install --constraint constraints\.txt pyarrow"):
        ReportingConsumer(config)


def test_a_new_directory_is_private_and_an_existing_one_keeps_its_mode(database, config):
    directory = config.reporting.directory
    copy(database, config, 1)
    assert directory.stat().st_mode & 0o777 == 0o700
    directory.chmod(0o750)
    copy(database, config, 1)
    assert directory.stat().st_mode & 0o777 == 0o750
