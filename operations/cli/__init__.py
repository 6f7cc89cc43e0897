"""The `ordinal` command line."""
