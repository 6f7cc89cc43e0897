"""CPUs are kept awake only while orders are arriving."""

import asyncio
from pathlib import Path

import pytest

from ordinal.exchange.hosting import cpu_wake_ups
from ordinal.exchange.hosting.cpu_wake_ups import POLL_MS, CpuLatencyGuard


def test_cpus_stay_awake_from_first_order_until_idle_timeout(tmp_path: Path) -> None:
    device = tmp_path / "device"
    device.touch()
    guard = CpuLatencyGuard(3 * POLL_MS, device)
    awake = []
    for count in (0, 0, 1, 5, 5, 5, 6, 6, 6, 6, 6, 7):
        guard.poll(count)
        awake.append(guard.awake)
    assert awake == [False, False, True, True, True, True, True, True, True, False, False, True]
    guard.release()
    assert not guard.awake
    assert device.read_bytes() == bytes(4)


async def test_timeout_below_poll_interval_disables_polling(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    device = tmp_path / "device"
    device.touch()
    monkeypatch.setattr(cpu_wake_ups, "DEVICE", device)
    tasks = [asyncio.create_task(cpu_wake_ups.keep_awake_while_busy(lambda: 0, quiet_ms)) for quiet_ms in (99, POLL_MS)]
    await asyncio.sleep(0)
    assert [task.done() for task in tasks] == [True, False]
    tasks[1].cancel()


def test_missing_device_raises(tmp_path: Path) -> None:
    guard = CpuLatencyGuard(1000, tmp_path / "none")
    with pytest.raises(FileNotFoundError):
        guard.poll(1)
    assert not guard.awake


def test_device_is_opened_only_once(tmp_path: Path) -> None:
    device = tmp_path / "device"
    device.touch()
    descriptors = Path("/dev/fd")
    before = len(list(descriptors.iterdir()))
    guard = CpuLatencyGuard(1000, device)
    for count in range(1, 10):
        guard.poll(count)
    assert len(list(descriptors.iterdir())) == before + 1
    guard.release()
    assert len(list(descriptors.iterdir())) == before
