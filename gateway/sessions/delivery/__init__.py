"""Delivers reports from user partitions to sessions: live, as backlog or in a resend."""
