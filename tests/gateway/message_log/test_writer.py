"""When a gateway writes the logs of many sessions."""

import threading
from pathlib import Path

import pytest

from gateway.message_log.writer import MessageLog, MessageLogLimits
from tests.kit.waiting import until


async def test_many_logs_take_turns_and_progress_counts_only_what_is_written(tmp_path: Path) -> None:
    logs = MessageLog(tmp_path, "gateway-1", MessageLogLimits(message_log_free_bytes=1))
    targets = [logs.select_log(f"S{number:02}", "order_entry") for number in range(60)]
    for target in targets * 2:
        logs.enqueue(target, b"head", b"data")
    await until(lambda: logs.processed_bytes > 0)
    assert logs.processed_bytes in (16 * 8, 32 * 8, 48 * 8)
    written = {path.parent.name: path.read_bytes() for path in tmp_path.rglob("*.fixlog")}
    assert {written[f"S{number:02}"] for number in range(logs.processed_bytes // 8)} == {b"headdata" * 2}
    await logs.close()
    assert (logs.processed_bytes, len(list(tmp_path.rglob("*.fixlog")))) == (960, 60)


async def test_log_continues_after_an_unexpected_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_: object) -> None:
        raise RuntimeError("can't start new thread")

    logs = MessageLog(tmp_path, "gateway-1", MessageLogLimits(message_log_free_bytes=1))
    target = logs.select_log("ACME-1", "order_entry")
    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", fail)
        logs.enqueue(target, b"head", b"1")
        await until(lambda: logs.processed_bytes == 5)
    logs.enqueue(target, b"head", b"2")
    await logs.close()
    assert next(tmp_path.rglob("*.fixlog")).read_bytes().endswith(b"head2")
