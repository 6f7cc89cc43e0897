"""The monitor process and `ordinal status`: health checks, metrics and the web console."""
