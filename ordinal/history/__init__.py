"""Read-only access to the log of a venue, and the commands `book`, `tail`, `trace` and `messages`."""
