"""Alembic's entry point. The caller provides the connection and commits its transaction."""

from alembic import context

context.configure(
    connection=context.config.attributes["connection"], version_table="dropcopy_version", transactional_ddl=True
)
context.run_migrations()
