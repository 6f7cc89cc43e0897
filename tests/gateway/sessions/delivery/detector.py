"""A stall detector for two symbol partitions."""

from types import SimpleNamespace

from gateway.sessions.delivery.stall_detector import StallDetector

MS = 1_000_000


def make_detector() -> StallDetector:
    settings = SimpleNamespace(stall_timeout_ms=3_000, instruments={})
    return StallDetector({"sym-1": settings, "sym-2": settings})
