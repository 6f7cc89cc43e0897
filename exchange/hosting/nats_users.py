"""The permissions of a venue's NATS users, for the code that configures the servers. It does not import nats."""

from ordinal.exchange.streams.jetstream.permissions import SubjectPermissions, subject_permissions
from ordinal.exchange.streams.jetstream.subjects import Subjects

__all__ = ["SubjectPermissions", "Subjects", "subject_permissions"]
