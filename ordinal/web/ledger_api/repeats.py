"""Recognizes a repeated submission by searching the log for its reference (decision 159).

The log has the first use of each reference, even if the ledger has forgotten it. The service searches for submissions
without `created_at`. The command line uses the same steps, with further checks between them.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from exchange.ledger.service.errors import OutcomeUnknownError
from exchange.ledger.service.service import LedgerService
from exchange.record_text import to_datetime
from exchange.records.ledger.names import UNIX_USERS
from exchange.records.trading.entities import Token
from ordinal.api.errors import ApiError
from ordinal.api.ledger.operations import Submission, add_time
from ordinal.api.ledger.presenter import Presenter, explain_conflict
from ordinal.api.ledger.responses import Outcome, Transaction
from ordinal.client.ledger import LedgerClient
from ordinal.web.ledger_api.converter import convert_batch

CONFLICT = "reference_conflict"

_TOO_OLD = "too_old"
_ANY_AGE = datetime.fromtimestamp(0, UTC)
"""With this time, the ledger executes an operation only if it has never forgotten a reference."""
_TIME_REMEDY = "send created_at (--created-at), the time of the first attempt"
_UNDECIDED = (
    "the ledger has forgotten old references, and the log's old transactions are removed or damaged, so this may have"
    f" been executed already; {_TIME_REMEDY}"
)

Send = Callable[[list[Submission]], Awaitable[list[Outcome]]]
"""Passes submissions to the ledger, and returns their outcomes. Raises ApiError."""


class Search(NamedTuple):
    """The first uses of a reference, newest first. Unless `is_complete`, the log has lost others that may exist."""

    uses: list[Transaction]
    is_complete: bool


class Recognized(NamedTuple):
    """What the log says about a batch, by the index of each item."""

    outcomes: dict[int, Outcome]
    """The outcome of each item whose reference is used."""
    twins: dict[int, Transaction]
    """The transactions that have executed other items with their references, but in another set of references."""


async def search_log(ledger: LedgerClient, submission: Submission) -> Search:
    """Return the uses of a submission's reference that the client's token may see. Raises ApiError."""
    uses: list[Transaction] = []
    cursor: str | None = ""
    while cursor is not None:
        try:
            page = await ledger.list_uses(submission.reference or "", cursor)
        except ApiError as error:
            if error.code not in ("history_removed", "history_damaged"):
                raise
            return Search(uses, is_complete=False)
        uses += page.items
        cursor = page.next
    return Search(uses, is_complete=True)


async def recognize(
    ledger: LedgerClient, token: Token, batch: Sequence[Submission], searches: Mapping[int, Search]
) -> Recognized:
    """Compare the items with the uses of their references. Raises ApiError if there is a use and an item is invalid."""
    found = Recognized({}, {})
    if not any(search.uses for search in searches.values()):
        return found
    scales = {each.asset: each.scale for each in await ledger.list_assets()}
    presenter, records = Presenter(scales, {}, token), await convert_batch(batch, token, scales)
    shares = token.shared_references or token.name.startswith(UNIX_USERS)
    for index, (uses, _) in sorted(searches.items()):
        # As the service shows it, so that 10.5 and 10.50 are the same amount.
        operation = uses and msgspec.json.decode(msgspec.json.encode(presenter.describe(records[index].operation)))
        own = [each for each in uses if each.submitter == token.name or (shares and each.shared_reference)]
        if first := next((each for each in own if each.operation == operation), None):
            found.outcomes[index] = Outcome(first.id, first.status, duplicate=True)
        elif own:
            found.outcomes[index] = Outcome(own[0].id, CONFLICT, message=explain_conflict(own[0].id))
        elif twin := next((each for each in uses if each.operation == operation and each.status == "ok"), None):
            found.twins[index] = twin
    return found


async def submit_unused(
    send: Send,
    batch: Sequence[Submission],
    searches: Mapping[int, Search],
    known: Mapping[int, Outcome],
    searched_at: datetime | None,
) -> list[Outcome]:
    """Submit the items that have no `known` outcome, and return the outcomes of all.

    An item without a time gets `searched_at`, up to which its reference was unused. The ledger then covers the time
    since. If its search was incomplete, the item may be of any age, and the ledger rejects it if in doubt.
    """
    outcomes, unused = dict(known), {index: item for index, item in enumerate(batch) if index not in known}
    untimed = {index for index in unused.keys() & searches.keys() if unused[index].created_at is None}
    for index in untimed:
        unused[index] = replace(unused[index], created_at=searched_at if searches[index].is_complete else _ANY_AGE)
    if unused or not batch:  # the service explains that a batch must not be empty
        for index, outcome in zip(unused, await send(list(unused.values())), strict=True):
            is_undecided = outcome.status == _TOO_OLD and index in untimed and not searches[index].is_complete
            outcomes[index] = replace(outcome, message=_UNDECIDED) if is_undecided else outcome
    return [outcomes[index] for index in range(len(batch))]


async def submit_at_most_once(
    service: LedgerService, ledger: LedgerClient, token: Token, batch: list[Submission], send: Send
) -> list[Outcome]:
    """Submit a request's batch, but no item again whose reference the ledger has forgotten. Raises ApiError.

    `ledger` must query `service` as `token`.
    """

    async def search_and_submit(items: list[Submission]) -> list[Outcome]:
        # The search covers every transaction up to the view's latest. The added time makes up for the rounding.
        searched_at = None if service.time is None else to_datetime(service.time) + timedelta(microseconds=1)
        searches = await _search_untimed(ledger, items, service.limits.ledger_timeout_ms)
        known = (await recognize(ledger, token, items, searches)).outcomes
        return await submit_unused(send, items, searches, known, searched_at)

    untimed = sum(map(_is_untimed, batch))
    if not untimed:
        return await send(batch)
    if service.has_seen_too_old or untimed < len(batch):
        return await search_and_submit(batch)
    # Only the transactor knows whether it has forgotten a reference. Until it says so, save the searches. This needs a
    # batch without times, because an item with a time would overtake the rejected ones.
    outcomes = await send(add_time(batch, _ANY_AGE))
    if late := [index for index, outcome in enumerate(outcomes) if outcome.status == _TOO_OLD]:
        try:
            for index, outcome in zip(late, await search_and_submit([batch[it] for it in late]), strict=True):
                outcomes[index] = outcome
        except ApiError as error:
            if len(late) == len(batch):
                raise
            # Any other error would say that nothing was executed.
            raise OutcomeUnknownError(f"a part of the batch has failed with {error.code}") from error
    return outcomes


def _is_untimed(submission: Submission) -> bool:
    return submission.created_at is None and submission.reference is not None


async def _search_untimed(ledger: LedgerClient, batch: list[Submission], timeout_ms: int) -> dict[int, Search]:
    try:
        async with asyncio.timeout(timeout_ms / 1000):
            return {index: await search_log(ledger, item) for index, item in enumerate(batch) if _is_untimed(item)}
    except TimeoutError:
        problem = f"created_at is missing, and the search of the log took over {timeout_ms} ms (ledger_timeout_ms)"
        raise ApiError("query_timeout", f"{problem}; nothing was executed; {_TIME_REMEDY}, or fewer items") from None
