"""CPUs are kept awake only while orders are arriving."""

import asyncio
from pathlib import Path

import psutil
import pytest

from exchange.hosting import cpu_wake_ups
from exchange.hosting.cpu_wake_ups import POLL_MS, CpuLatencyGuard


@pytest.fixture
def device(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    file = tmp_path / "device"
    file.touch()
    monkeypatch.setattr(cpu_wake_ups, "DEVICE", file)
    return file


def count_descriptors(device: Path) -> int:
    """Count how often this process has the device open. CPUs stay awake while it is."""
    return sum(file.path == str(device.resolve()) for file in psutil.Process().open_files())


def test_cpus_stay_awake_from_first_order_until_idle_timeout(device: Path) -> None:
    guard = CpuLatencyGuard(3 * POLL_MS)
    descriptors = []
    for count in (0, 0, 1, 5, 5, 5, 6, 6, 6, 6, 6, 7):
        guard.poll(count)
        descriptors.append(count_descriptors(device))
    assert descriptors == [0, 0, 1, 1, 1, 1, 1, 1, 1, 0, 0, 1]
    guard.release()
    assert count_descriptors(device) == 0
    assert device.read_bytes() == bytes(4)


@pytest.mark.usefixtures("device")
async def test_timeout_below_poll_interval_disables_polling() -> None:
    tasks = [asyncio.create_task(cpu_wake_ups.keep_awake_while_busy(lambda: 0, quiet_ms)) for quiet_ms in (99, POLL_MS)]
    await asyncio.sleep(0)
    assert [task.done() for task in tasks] == [True, False]
    tasks[1].cancel()


def test_missing_device_raises(device: Path) -> None:
    device.unlink()
    with pytest.raises(FileNotFoundError):
        CpuLatencyGuard(1000).poll(1)
