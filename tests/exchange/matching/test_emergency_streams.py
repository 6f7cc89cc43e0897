"""The matcher treats the emergency streams like `operator`, and retention keeps them."""

from pathlib import Path

from exchange.hosting.process_config import build_retention
from exchange.records.codec import encode
from exchange.records.trading.operator_commands import InstrumentHalted
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import CommandRejected, decode_tape
from ordinal.config.process_plan import plan_processes
from tests.kit.configs import demo_venue
from tests.kit.symbol_partition import SymbolPartition

HALT = InstrumentHalted("ALFA", "user:jane", "news")


def test_halt_on_an_emergency_stream_is_ended_on_the_operator_stream() -> None:
    partition = SymbolPartition()
    partition.put("emergency/monitor", HALT)
    assert partition.matcher.halted_symbols == ["ALFA"]
    partition.resume()
    assert partition.matcher.halted_symbols == []


def test_quarantined_emergency_command_is_rejected_as_a_command() -> None:
    ((_, payload),) = SymbolPartition().matcher.reject_quarantined(9, "emergency/operator/2", 0, 0, 0, encode(HALT))
    reject = decode_tape(payload)
    assert (type(reject), reject.reject_reason) == (CommandRejected, RejectReason.QUARANTINED)


def test_retention_keeps_the_emergency_streams(tmp_path: Path) -> None:
    retention = build_retention(plan_processes(demo_venue(), tmp_path)["sequencer"])
    streams = ("emergency/monitor", "emergency/operator/2", "operator", "tape")
    assert [retention.is_permanent(stream) for stream in streams] == [True, True, True, False]
