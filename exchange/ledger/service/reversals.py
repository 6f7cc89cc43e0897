"""Completes reversals with the legs of their originals, because the transactor keeps no history."""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from ordinal.exchange.records.ledger.operations import Chain, Reversal, Submission


def find_original_ids(submissions: Sequence[Submission]) -> list[int]:
    """Return the ids of the transactions that the submissions reverse, also within chains."""
    ids = []
    for submission in submissions:
        operation = submission.operation
        if type(operation) is Reversal:
            ids.append(operation.transaction)
        elif type(operation) is Chain:
            ids.extend(chained.transaction for chained in operation.operations if isinstance(chained, Reversal))
    return ids


def replace_reversals(submission: Submission, reversals: Mapping[int, Reversal]) -> Submission:
    """Take each reversal from `reversals`. Legs from a caller are discarded, because the transactor trusts them."""
    match submission.operation:
        case Reversal(transaction=original):
            return replace(submission, operation=reversals[original])
        case Chain(operations=operations):
            chained = (reversals[each.transaction] if isinstance(each, Reversal) else each for each in operations)
            return replace(submission, operation=Chain(tuple(chained)))
    return submission
