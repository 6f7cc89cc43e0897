"""The monitor process and its HTTP port: metrics, health, the public API and the web console."""
