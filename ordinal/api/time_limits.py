"""The seconds for which a route may read the log, including its waits for turns. Every client must wait longer."""

MEMBER_QUERY_TIMEOUT_S = 25
"""For a page of a member's statement, of older trades or of candles. The released member clients wait for 30 s."""
PAGE_TIMEOUT_S = 60
"""For a consumer's page, in addition to its `wait_s`. The first page must also open the log."""
QUERY_TIMEOUT_S = 600
"""For all queries of one request to the operator service, and for a statement of the ledger API."""
