"""Makes an `ordinal ledger` command safe to run again, even if its file was edited meanwhile (decision 159)."""

from datetime import UTC, datetime

from exchange.records.ledger.names import UNIX_USERS
from exchange.records.trading.entities import Token
from ordinal.api.ledger.operations import Submission, Wait, add_references, add_time
from ordinal.api.ledger.responses import Outcome
from ordinal.client.ledger import LedgerClient
from ordinal.errors import CheckFailedError
from ordinal.web.ledger_api.repeats import CONFLICT, Search, recognize, search_log, submit_unused

_SAMPLE = 20
_LISTED_CONFLICTS = 20
_OPERATOR = Token(name=UNIX_USERS, role="administrator")
_ADVICE = (
    "nothing was submitted. Look at those transactions first (`transaction ID`), because they may have paid these items"
    " already. An item without a reference is named by its position, so add new items at the end of the file"
)
_OWN_REFERENCES_ADVICE = (
    "nothing was submitted. To complete that token's batch, send it again with that token. Use another reference only"
    " if the operation should be executed twice"
)


async def submit_once(
    ledger: LedgerClient, items: list[Submission], prefix: str, wait: Wait, created_at: datetime | None
) -> list[Outcome]:
    """Submit the items whose references are unused, and return the first outcome of the others.

    Submit nothing and raise CheckFailedError in two cases:

    - A token with references of its own has executed an item. The ledger would do so again.
    - A reference of several was used for another operation. The file may have been edited, so that an item which was
      paid now has an unused reference.
    """
    batch, searched_at = add_time(add_references(items, prefix), created_at), datetime.now(UTC)
    searches = await _look_up(ledger, batch, [index for index, item in enumerate(items) if item.reference is None])
    outcomes, twins = await recognize(ledger, _OPERATOR, batch, searches)
    executed = [
        f"reference {it.reference!a}: {it.submitter} has executed the same operation with it, as transaction {it.id}"
        for it in twins.values()
    ]
    if executed:
        raise CheckFailedError([*_shorten(executed), _OWN_REFERENCES_ADVICE])
    conflicts = [
        f"[{index}] {CONFLICT}: transaction {it.transaction} used {batch[index].reference!a} for a different operation"
        for index, it in outcomes.items()
        if it.status == CONFLICT
    ]
    if conflicts and len(batch) > 1:
        raise CheckFailedError([*_shorten(conflicts), _ADVICE])
    return await submit_unused(lambda unused: ledger.submit_batch(unused, wait), batch, searches, outcomes, searched_at)


def _shorten(lines: list[str]) -> list[str]:
    more = [f"and {len(lines) - _LISTED_CONFLICTS} more"] if len(lines) > _LISTED_CONFLICTS else []
    return [*lines[:_LISTED_CONFLICTS], *more]


async def _look_up(ledger: LedgerClient, batch: list[Submission], numbered: list[int]) -> dict[int, Search]:
    """Search for each item's reference. `numbered` has the indexes of the items that the command has named.

    Each search reads the log, and a run uses all of its numbered references. So if the first ones, a sample of the rest
    and all other references are certainly unused, this is the first run, and the remaining searches are saved.
    """
    unused = Search([], is_complete=True)
    deferred = set(numbered[_SAMPLE:]) - set(numbered[:: -(len(numbered) // _SAMPLE + 1)])
    searches = {it: unused if it in deferred else await search_log(ledger, item) for it, item in enumerate(batch)}
    if any(search != unused for search in searches.values()):
        searches |= {index: await search_log(ledger, batch[index]) for index in sorted(deferred)}
    return searches
