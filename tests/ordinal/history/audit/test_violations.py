"""A bug that the replicas and the audit share changes no comparison, but violates an invariant."""

import asyncio
import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from exchange.hosting.decoders import DECODERS
from exchange.hosting.engine import open_local_history
from exchange.matching.matcher import Matcher
from exchange.matching.order_book import BookSide, Order
from exchange.records.codec import encode
from ordinal.cli.app import run_command
from ordinal.history.audit.continuous_audit import ContinuousAudit, DurableEnds
from ordinal.history.audit.matcher_replay import replay_matcher
from ordinal.history.audit.replay import log_ends, published_input_end
from ordinal.history.venue_log import observer_config
from tests.kit.configs import demo_venue, write_demo
from tests.kit.records import new_order
from tests.kit.symbol_partition import BUY, GTC
from tests.ordinal.backup.days import CHECKPOINTS, DATA, activate, list_checkpoints, run_day

AUDIT = ["audit", "--data", "data", "--jobs", "1"]
REASON = (
    "the level of ALFA at 1050 ticks has 41 lots, but its orders have 40 "
    "(invariant: price levels are sorted, and each equals the sum of its orders)"
)


@pytest.fixture(autouse=True)
def first_day(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run a day of four orders, with a book that miscounts the fifth order at a price."""
    original = BookSide.add

    def add(side: BookSide, order: Order) -> None:
        original(side, order)
        if order.level.lots == 25:
            order.level.lots += 1

    monkeypatch.setattr(BookSide, "add", add)
    monkeypatch.chdir(tmp_path)
    write_demo(tmp_path)
    run_day(activate(Matcher.version, 0))


def test_audit_reports_the_first_violation_and_compares_all_output(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command(AUDIT) == 0
    run_day()
    run_day()
    first, end, _ = (checkpoint.input_end for checkpoint in list_checkpoints())
    capsys.readouterr()
    assert run_command([*AUDIT, "--json"]) == 1
    printed = capsys.readouterr()
    report = json.loads(printed.out)
    assert report["violations"] == [{"partition": "sym-1", "first": first, "end": end, "reason": REASON}]
    assert [it["equal"] for it in report["streams"] if (it["partition"], it["stream"]) == ("sym-1", "tape")] == [12]
    assert f"INVARIANT VIOLATED: sym-1 between positions {first} and {end}: {REASON}; halt " in printed.err


@pytest.mark.parametrize("options", [[], ["--from-checkpoint"]])
def test_audit_checks_the_state_after_the_last_checkpoint(
    options: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    fifth = new_order("FIFTH", BUY, quantity=5, price=1050, time_in_force=GTC, msg_seq_num=99)
    run_day(("sym-1", "orders/ACME/ACME-1", encode(fifth)), orders=0)
    assert run_command([*AUDIT, *options]) == 1
    assert "has 26 lots, but its orders have 25" in capsys.readouterr().err


def follow(audit: ContinuousAudit) -> str | None:
    """Let a continuous audit catch up, and return its finding."""
    ends = log_ends(open_local_history(DATA))
    audit.advance(DurableEnds(ends, ends, {"sym-1": ends["sym-1"]}), lambda *_: None)  # each day is an epoch
    assert audit.audits["sym-1"].proved == ends["sym-1"]
    return audit.describe_fault("sym-1")


@pytest.fixture
def audit() -> ContinuousAudit:
    audit = ContinuousAudit(observer_config(demo_venue(), DATA.absolute()), ["sym-1"], DECODERS, ["sym-1"])
    assert follow(audit) is None
    return audit


def test_continuous_audit_reports_a_violation_and_continues(audit: ContinuousAudit) -> None:
    run_day()
    for _ in range(2):
        run_day()
        assert REASON in str(follow(audit))


def test_continuous_audit_checks_even_if_it_is_ahead_of_each_checkpoint(audit: ContinuousAudit) -> None:
    matcher = replay_matcher(open_local_history(DATA), "sym-1", list_checkpoints()[0].input_end, lambda *_: None)

    def enter(name: str) -> int:
        """Append an order and its output without a checkpoint, and return its position."""
        order = encode(new_order(name, BUY, quantity=5, price=1050, time_in_force=GTC, msg_seq_num=99))
        run_day(("sym-1", "orders/ACME/ACME-1", order), orders=0)
        *_, record = open_local_history(DATA).stream_records("sym-1", "orders/ACME/ACME-1")
        run_day(*((*destination, payload) for destination, payload in matcher.apply(*record)), orders=0)
        return record.position

    position = enter("FIFTH")
    assert follow(audit) is None
    run_day(("command", CHECKPOINTS, encode(replace(list_checkpoints()[0], input_end=position))), orders=0)
    enter("SIXTH")
    assert "has 26 lots, but its orders have 25" in str(follow(audit))


def test_follow_ends_with_a_violation_and_prints_it(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    async def trade_and_poll(*_: object) -> tuple[None, None]:
        await asyncio.to_thread(run_day)
        return None, None

    def read_ends(*_: object) -> DurableEnds:
        ends = log_ends(open_local_history(DATA))
        return DurableEnds(ends, ends, {"sym-1": ends["sym-1"]})

    monkeypatch.setattr("ordinal.history.audit.continuous_audit._poll_twice", trade_and_poll)
    monkeypatch.setattr("ordinal.history.audit.continuous_audit.merge_durable_ends", read_ends)
    assert run_command([*AUDIT, "--follow", "--json"]) == 1
    assert [it["reason"] for it in json.loads(capsys.readouterr().out.splitlines()[-1])["violations"]] == [REASON]


def test_violation_prevents_no_backup_restore_or_activation(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command(["backup", "1", "--data", "data"]) == 0
    run_day()
    for arguments in (["2", "--previous", "1"], ["full"]):
        assert run_command(["backup", *arguments, "--data", "data"]) == 4
        assert REASON in capsys.readouterr().err
    assert run_command(["restore", "2", "--data", "restored"]) == 0
    takeover = published_input_end(open_local_history(DATA), demo_venue().decoders["matcher"], "sym-1")
    assert takeover == list_checkpoints()[-1].input_end
