"""Processors are kept awake while orders come, and no longer."""

import asyncio
from pathlib import Path

import pytest

from exchange.hosting import cpu_wake_ups
from exchange.hosting.cpu_wake_ups import LOOK_MS, WakeUps


def test_processors_are_awake_from_the_first_order_until_it_has_been_quiet_for_so_long(tmp_path: Path) -> None:
    device = tmp_path / "device"
    device.touch()
    wake_ups = WakeUps(3 * LOOK_MS, device)
    awake = []
    for count in (0, 0, 1, 5, 5, 5, 6, 6, 6, 6, 6, 7):
        wake_ups.look(count)
        awake.append(wake_ups.awake)
    assert awake == [False, False, True, True, True, True, True, True, True, False, False, True]
    wake_ups.release()
    assert not wake_ups.awake
    assert device.read_bytes() == bytes(4)


async def test_nobody_looks_when_the_time_is_shorter_than_a_look(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    device = tmp_path / "device"
    device.touch()
    monkeypatch.setattr(cpu_wake_ups, "DEVICE", device)
    looking = [
        asyncio.create_task(cpu_wake_ups.keep_awake_while_busy(lambda: 0, quiet_ms)) for quiet_ms in (99, LOOK_MS)
    ]
    await asyncio.sleep(0)
    assert [task.done() for task in looking] == [True, False]
    looking[1].cancel()


def test_a_device_that_is_not_to_be_had_is_told(tmp_path: Path) -> None:
    wake_ups = WakeUps(1000, tmp_path / "none")
    with pytest.raises(FileNotFoundError):
        wake_ups.look(1)
    assert not wake_ups.awake


def test_a_device_is_held_by_one_descriptor(tmp_path: Path) -> None:
    device = tmp_path / "device"
    device.touch()
    descriptors = Path("/proc/self/fd")
    before = len(list(descriptors.iterdir()))
    wake_ups = WakeUps(1000, device)
    for count in range(1, 10):
        wake_ups.look(count)
    assert len(list(descriptors.iterdir())) == before + 1
    wake_ups.release()
    assert len(list(descriptors.iterdir())) == before
