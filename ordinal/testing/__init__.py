"""A temporary sandbox for tests of FIX clients and bots (docs/testing/test-exchange.md)."""

from ordinal.testing.faults import DelayReports, Disconnect, RejectOrder, SkipReport
from ordinal.testing.messages import ReceivedMessage
from ordinal.testing.venue import TemporaryVenue

__all__ = ["DelayReports", "Disconnect", "ReceivedMessage", "RejectOrder", "SkipReport", "TemporaryVenue"]
