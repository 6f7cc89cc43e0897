"""The monitor's HTTP port: access control, the operator endpoints and the web console."""
