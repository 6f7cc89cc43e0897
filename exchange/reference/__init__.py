"""What follows from reference data: the trading calendar, the schedule, sessions and drop-copy scopes."""
