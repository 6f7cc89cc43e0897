"""Compares the key results with the project's performance targets."""

from collections.abc import Mapping, Sequence
from typing import Any

from rich.table import Table

from bench.tables import table

RECOVERY_MS_CEILING = 2_000.0
RESTART_S_CEILING = 2.0
PARSE_TIMES_FLOOR, ENCODE_TIMES_FLOOR = 8.0, 12.0
CHECKPOINT_COST_PERCENT_CEILING = 5.0
CHECKPOINT_HOLD_MS_CEILING = 10.0
SLOWER_WITH_HISTORY_TIMES = 1.5
"""Each figure comes from a single kill, and varies by this factor between identical runs."""
MEMORY_GROWTH_PERCENT_CEILING = 10.0
CATCH_UP_FLOOR = 50_000
"""An acknowledgement and a fill for each of 25,000 orders/s: a slower replay would fall further behind."""
CATCH_UP_GROWTH_MIB_CEILING = 50.0
TIMES_DATABASE_FLOOR, TIMES_WASM_CEILING = 2.0, 5.0
CLEARING_LATENCY_PERCENT_CEILING = 10.0

Row = list[str | int | float]


def summary(parts: Mapping[str, Any]) -> Table:
    """Tabulate the targets whose parts were measured in this run."""
    rows: list[Row] = []
    if "codec" in parts:
        rows.append(_floor("parse, times simplefix", parts["codec"]["parse_times_simplefix"], PARSE_TIMES_FLOOR))
        rows.append(_floor("encode, times simplefix", parts["codec"]["encode_times_simplefix"], ENCODE_TIMES_FLOOR))
    if "recovery" in parts:
        rows += _recovery_rows(parts["recovery"])
    if "history" in parts:
        rows += _history_rows(parts["history"]["samples"])
    if "checkpoints" in parts:
        rows += _checkpoint_rows(parts["checkpoints"])
    if "catch_up" in parts:
        rows += _catch_up_rows(parts["catch_up"])
    if "memory" in parts:
        growth = max(parts["memory"]["growth_percent"].values())
        rows.append(_ceiling("largest growth of a process, %", growth, MEMORY_GROWTH_PERCENT_CEILING))
    return table("Summary", ["metric", "measured", "target", "met"], rows + _ledger_rows(parts))


def _ledger_rows(parts: Mapping[str, Any]) -> list[Row]:
    rows: list[Row] = []
    if "ledger" in parts:
        for name, times in parts["ledger"]["times_database"].items():
            rows.append(_floor(f"transfers/s, times {name}", times, TIMES_DATABASE_FLOOR))
        times = parts["ledger"]["native_times_wasm"]
        rows.append(_ceiling("transfers/s, native / WebAssembly", times, TIMES_WASM_CEILING))
    if "ledger_history" in parts:
        short, long = parts["ledger_history"]["samples"]
        slower, larger = (
            max(long[key][name] / value for name, value in short[key].items()) for key in ("restart_s", "resident_mib")
        )
        rows.append(_ceiling("ledger restart, long / short history", round(slower, 2), SLOWER_WITH_HISTORY_TIMES))
        growth = round(100 * (larger - 1), 1)
        rows.append(_ceiling("largest growth of a ledger process, %", growth, MEMORY_GROWTH_PERCENT_CEILING))
    if "clearing" in parts:
        for name, added in parts["clearing"]["added_percent"].items():
            label = f"order latency added by clearing, {name}, %"
            rows.append(_ceiling(label, added["median"], CLEARING_LATENCY_PERCENT_CEILING))
    return rows


def _recovery_rows(recovery: Mapping[str, Any]) -> list[Row]:
    recovery_ms = max(kill["first_report_of_a_later_order_ms"] for kill in recovery["sequencer_kills"])
    restart = max(recovery["restart_s"].values())
    return [
        _ceiling("trading resumed after kill -9 of the sequencer, ms", recovery_ms, RECOVERY_MS_CEILING),
        _ceiling("restart of a decoder, s", restart, RESTART_S_CEILING),
    ]


def _history_rows(samples: Sequence[Mapping[str, Any]]) -> list[Row]:
    recovery_ms = [sample["sequencer_kill"]["first_report_of_a_later_order_ms"] for sample in samples]
    restarts = [max(sample["restart_s"].values()) for sample in samples]
    after = f"after {samples[-1]['orders']:,} orders"
    return [
        _ceiling(f"trading resumed {after}, ms", max(recovery_ms), RECOVERY_MS_CEILING),
        _ceiling(f"restart of a decoder {after}, s", max(restarts), RESTART_S_CEILING),
        _ceiling(
            "restart time, long history / short history",
            round(restarts[-1] / restarts[0], 2),
            SLOWER_WITH_HISTORY_TIMES,
        ),
    ]


def _checkpoint_rows(checkpoints: Mapping[str, Any]) -> list[Row]:
    cost, hold = checkpoints["cost_percent"], checkpoints["hold_ms"]
    return [
        _ceiling("orders/s lost to checkpoints, %", cost["us_per_order"], CHECKPOINT_COST_PERCENT_CEILING),
        _ceiling("CPU added by checkpoints, %", cost["cpu_us_per_order"], CHECKPOINT_COST_PERCENT_CEILING),
        _ceiling("matcher pause per checkpoint, ms", max(hold["fork"], hold["batch"]), CHECKPOINT_HOLD_MS_CEILING),
    ]


def _catch_up_rows(catch_up: Mapping[str, Any]) -> list[Row]:
    results = catch_up.values()
    slower = max(result["live_during_us"]["p99"] / result["live_alone_us"]["p99"] for result in results)
    speed, growth = (
        min(result["reports_per_second"] for result in results),
        max(result["gateway_growth_mib"] for result in results),
    )
    return [
        _floor("catch-up, reports/s", speed, CATCH_UP_FLOOR),
        _ceiling("gateway memory growth, MiB", growth, CATCH_UP_GROWTH_MIB_CEILING),
        ["p99 of live sessions, during catch-up / before", round(slower, 2), "no target", ""],
    ]


def _floor(name: str, value: float, floor: float) -> Row:
    return [name, value, f">= {floor:,}", "yes" if value >= floor else "NO"]


def _ceiling(name: str, value: float, ceiling: float) -> Row:
    return [name, value, f"<= {ceiling:,}", "yes" if value <= ceiling else "NO"]
