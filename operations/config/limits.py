"""The keys of `[limits]`, with their defaults and constraints.

Each component defines its limits next to the code that enforces them (architecture, rule 15). They are collected here.
"""

from dataclasses import fields
from typing import Any

from exchange.decoding.limits import CheckpointLimits
from exchange.records.trading.reference_data import STALL_TIMEOUT_MS
from exchange.streams.limits import StreamLimits
from exchange.symbol_partition.matching import cl_ord_ids
from exchange.symbol_partition.order_rules import MAX_PAYLOAD_BYTES
from gateway.fix.limits import Limits as FixLimits
from gateway.sessions.credentials import LogonLimits

REMEMBERED_ORDERS = "remembered_orders"
"""A decoder limit, so it is delivered as a record and never as config (architecture, rule 1)."""

_STREAM_LIMITS = {limit.name: limit.default for limit in fields(StreamLimits)}
_DECODER_LIMITS = {limit.name: limit.default for limit in fields(CheckpointLimits)}
_MATCHER_LIMITS = {REMEMBERED_ORDERS: cl_ord_ids.REMEMBERED_ORDERS, STALL_TIMEOUT_MS: 3_000}
_FIX_LIMITS = {limit.name: limit.default for limit in fields(FixLimits)}
_GATEWAY_LIMITS = {limit.name: limit.default for limit in fields(LogonLimits)}
_GATEWAY_LIMITS |= {"in_flight_orders": 10_000, "cpus_awake_ms": 1_000}
_NODE_LIMITS = {"crashes_per_minute": 5, "hang_timeout_s": 15, "stop_grace_ms": 10_000, "stale_after_ms": 2_000}


def _merge(*sources: dict[str, Any]) -> dict[str, int]:
    merged: dict[str, int] = {}
    for source in sources:
        assert not merged.keys() & source.keys(), "one key would set two limits"
        merged |= source
    return merged


DEFAULTS: dict[str, int] = _merge(
    _STREAM_LIMITS, _DECODER_LIMITS, _MATCHER_LIMITS, _FIX_LIMITS, _GATEWAY_LIMITS, _NODE_LIMITS
)
"""The default of each `[limits]` key."""

ORDERED = (
    ("record_bytes", "block_bytes"),
    ("block_bytes", "frame_bytes"),
    ("block_bytes", "segment_bytes"),
    ("message_bytes", "record_bytes"),
    ("heart_bt_int_min_s", "heart_bt_int_max_s"),
)
"""Pairs of limits in which the first must not exceed the second."""

MINIMUMS = {STALL_TIMEOUT_MS: 300}
"""Minimum values above 1. A stall timeout near the heartbeat interval of 100 ms would keep admission closed."""

MAXIMUMS = {"identifier_bytes": MAX_PAYLOAD_BYTES // 64, "replay_loop_percent": 99}
"""Maximum values.

Three identifiers, at up to two encoded bytes per input byte, must fit in a matcher's input record together with a
drop-copy scope, which takes up to three quarters of it. Replays must leave some loop time to live sessions.
"""
