"""The function that a monitor sends to its child process with each query of the console (decision 176)."""

from exchange.hosting.process_config import ProcessConfig
from ordinal.web.console.log_queries import LogQuery


def answer_log_query(config: ProcessConfig, query: LogQuery) -> object:
    """Answer a query in the child process. The import is local, so that the monitor does not load its libraries."""
    from ordinal.web.console.run_log_query import run_query

    return run_query(config, query)
