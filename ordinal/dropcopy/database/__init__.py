"""The schema, transactions and role locks, on SQLite and PostgreSQL."""
