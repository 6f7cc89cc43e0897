"""The functions that a monitor sends to its child process with each query of the console (decision 176)."""

from collections.abc import Callable

from exchange.hosting.process_config import ProcessConfig
from ordinal.web.console.log_queries import LogQuery


def import_run_query() -> Callable[[ProcessConfig, LogQuery], object]:
    """Return the function that runs a query. The import is local, so that the monitor does not load its libraries."""
    from ordinal.web.console.run_log_query import run_query

    return run_query


def answer_log_query(config: ProcessConfig, query: LogQuery) -> object:
    """Answer a query in the child process."""
    return import_run_query()(config, query)
