"""A temporary venue with scripted faults, for testing FIX clients (docs/members/test-exchange.md)."""

from ordinal.testing.faults import DelayReports, Disconnect, RejectOrder, SkipReport
from ordinal.testing.venue import TemporaryVenue

__all__ = ["DelayReports", "Disconnect", "RejectOrder", "SkipReport", "TemporaryVenue"]
