"""The drivers that a process of decoders builds from its config."""

import os
from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from exchange.decoding.checkpoints.checkpointer import FROM_START, Checkpointer, ResumePoint
from exchange.hosting.process_config import Role
from exchange.hosting.run_decoders import _build_driver
from exchange.records.codec import encode
from exchange.records.trading.reference_data import LimitSet
from exchange.telemetry.status_socket import read_progress_mark
from ordinal.config.process_plan import plan_processes
from tests.kit.configs import demo_venue
from tests.kit.records import read_run


@pytest.fixture(autouse=True)
def without_checkpoints(monkeypatch: pytest.MonkeyPatch) -> None:
    async def open_empty(_: Checkpointer, version: str, since: int, resume: Callable[[ResumePoint], None]) -> None:
        resume(FROM_START)

    monkeypatch.setattr(Checkpointer, "open", open_empty)


@pytest.mark.parametrize("kind", ["matcher", "marketdata"])
async def test_a_decoder_shows_its_progress_within_a_delivery(kind: str, tmp_path: Path) -> None:
    config = next(iter(plan_processes(demo_venue(), tmp_path).values()))
    config.status_path.parent.mkdir(parents=True, exist_ok=True)
    config.status_path.touch()
    os.utime(config.status_path, ns=(0, 0))
    driver = _build_driver(config, Role.parse(f"{kind}:sym-1:a"), defaultdict(Mock))
    await driver.start()
    driver.on_records(read_run("refdata", [encode(LimitSet("remembered_trades", 10))]))
    assert read_progress_mark(config.status_path) > 0


@pytest.mark.parametrize(
    ("role", "level"),
    [
        ("matcher:sym-1:a", 0),
        ("transactor:clearing:a", 0),
        ("partitioner:sym-1:a", 2),
        ("clearer:sym-1:a", 2),
        ("risk:clearing:a", 2),
        ("marketdata:sym-1:a", 2),
    ],
)
async def test_only_matchers_and_transactors_read_the_live_edge(role: str, level: int, tmp_path: Path) -> None:
    config = replace(next(iter(plan_processes(demo_venue(), tmp_path).values())), settle_level=2)
    client = Mock()
    await _build_driver(config, Role.parse(role), defaultdict(lambda: client)).start()
    _partition, _reader, subscribed_level, _first = client.subscribe.call_args.args
    assert subscribed_level == level
