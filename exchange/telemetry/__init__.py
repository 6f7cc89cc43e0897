"""Process telemetry: structured logging and the status socket."""
