"""The commands `status`, `book`, `tail` and `trace`."""
