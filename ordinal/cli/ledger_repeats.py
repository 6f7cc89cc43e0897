"""Makes an `ordinal ledger` command safe to run again, however long ago it first ran (decision 159).

The log has the first use of each reference, even if the ledger has forgotten it.
"""

from datetime import datetime

import msgspec

from exchange.records.trading.entities import Token
from ordinal.api.errors import ApiError
from ordinal.api.ledger.operations import Submission, Wait, add_references, add_time
from ordinal.api.ledger.presenter import Presenter, explain_conflict
from ordinal.api.ledger.responses import Outcome, Transaction
from ordinal.client.ledger import LedgerClient
from ordinal.errors import CheckFailedError
from ordinal.web.ledger_api.converter import convert_batch

_SAMPLE = 20
_LISTED_CONFLICTS = 20
_CONFLICT = "reference_conflict"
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

    If a reference of several was used for another operation, submit nothing and raise CheckFailedError: the file may
    have been edited, so that an item which was paid now has an unused reference.
    """
    batch = add_references(items, prefix)
    uses = await _look_up(ledger, batch, [index for index, item in enumerate(items) if item.reference is None])
    outcomes = await _compare(ledger, batch, uses) if any(uses) else {}
    conflicts = [
        f"[{index}] {_CONFLICT}: transaction {it.transaction} used {batch[index].reference!a} for a different operation"
        for index, it in outcomes.items()
        if it.status == _CONFLICT
    ]
    if conflicts and len(batch) > 1:
        raise CheckFailedError([*_shorten(conflicts), _ADVICE])
    unused = [index for index in range(len(batch)) if index not in outcomes]
    if unused or not batch:  # the service explains that a batch must not be empty
        # An item whose history is gone may be as old as any other. With that time, the ledger rejects it if in doubt.
        times = (each.time for found in uses for each in found or () if each.shared_reference)
        oldest = created_at or min(times, default=None)
        timed = [add_time([batch[it]], oldest)[0] if uses[it] is None else batch[it] for it in unused]
        submitted = await ledger.submit_batch(timed, wait, created_at)
        outcomes |= zip(unused, submitted, strict=True)
    return [outcomes[index] for index in range(len(batch))]


def _shorten(lines: list[str]) -> list[str]:
    more = [f"and {len(lines) - _LISTED_CONFLICTS} more"] if len(lines) > _LISTED_CONFLICTS else []
    return [*lines[:_LISTED_CONFLICTS], *more]


async def _look_up(
    ledger: LedgerClient, batch: list[Submission], numbered: list[int]
) -> list[list[Transaction] | None]:
    """Return the uses of each item's reference. `numbered` has the indexes of the items that the command has named.

    Each lookup reads the log, and a run uses all of its numbered references. So if neither the first ones nor a sample
    of the rest are used, and no other reference is, this is the first run, and the remaining lookups are saved.
    """
    deferred = set(numbered[_SAMPLE:]) - set(numbered[:: -(len(numbered) // _SAMPLE + 1)])
    uses = [[] if it in deferred else await _find_uses(ledger, item.reference or "") for it, item in enumerate(batch)]
    if any(uses):
        for index in sorted(deferred):
            uses[index] = await _find_uses(ledger, batch[index].reference or "")
    return uses


async def _find_uses(ledger: LedgerClient, reference: str) -> list[Transaction] | None:
    """Return the first uses of a reference by any submitter, newest first, or None if the log cannot tell."""
    try:
        return await ledger.find_transactions(reference)
    except ApiError as error:
        if error.code not in ("history_removed", "history_damaged"):
            raise
        return None


async def _compare(
    ledger: LedgerClient, batch: list[Submission], uses: list[list[Transaction] | None]
) -> dict[int, Outcome]:
    """Return the outcome of each item whose reference was used, by index. Raises ApiError if any item is invalid.

    Raises CheckFailedError if a token with references of its own has executed an item. The ledger would do so again.
    """
    scales = {each.asset: each.scale for each in await ledger.list_assets()}
    operator = Token(name="operator", role="administrator")
    presenter, outcomes, executed = Presenter(scales, {}, operator), {}, []
    for index, record in enumerate(await convert_batch(batch, operator, scales)):
        if found := uses[index]:
            # As the service shows it, so that 10.5 and 10.50 are the same amount.
            operation = msgspec.json.decode(msgspec.json.encode(presenter.describe(record.operation)))
            shared = [each for each in found if each.shared_reference]
            if first := next((each for each in shared if each.operation == operation), None):
                outcomes[index] = Outcome(first.id, first.status, duplicate=True)
            elif shared:
                outcomes[index] = Outcome(shared[0].id, _CONFLICT, message=explain_conflict(shared[0].id))
            elif twin := next((each for each in found if each.operation == operation and each.status == "ok"), None):
                executed.append(
                    f"reference {twin.reference!a}: {twin.submitter} has executed the same operation with it, as "
                    f"transaction {twin.id}"
                )
    if executed:
        raise CheckFailedError([*_shorten(executed), _OWN_REFERENCES_ADVICE])
    return outcomes
