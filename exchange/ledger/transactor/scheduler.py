"""Decides when each submission executes (docs/internals/credit.md).

A submission normally executes at once. It waits in two cases: if it needs funds that must be recalled from credit
budgets, or if it depends on an earlier submission that is waiting.

The recall for a submission starts as soon as the submission arrives, even if that submission must also wait for an
earlier one. In a batch of payouts, all the recalls therefore run concurrently.
"""

from collections.abc import Callable
from heapq import heappop, heappush

from exchange.ledger.footprint import ACCOUNT, REFERENCE, Footprint, Subject
from exchange.ledger.transactor.allocator import Allocator
from exchange.ledger.transactor.ledger import SUBMISSIONS, FundsKey, Ledger
from exchange.ledger.transactor.wait_list import WaitingSubmission
from exchange.records.codec import try_decode
from exchange.records.ledger.operations import FreezeAccount, Submission, decode_submission, read_options
from exchange.runtime.times import UtcNs

MayWait = Callable[[FundsKey], bool]
"""Returns whether a submission that lacks the given funds may wait for their recall."""

Execute = Callable[[str, int, UtcNs, bytes, MayWait], FundsKey | None]
"""Tries to execute a submission, given its stream, its stream position, the time, its payload and a MayWait.

Normally it outputs the transaction and returns None. If funds must be recalled first, it changes nothing, and returns
the account and the asset of those funds.
"""


class Scheduler:
    """Executes submissions. Those that must wait are kept in the ledger's `wait_list`."""

    def __init__(self, ledger: Ledger, allocator: Allocator, execute: Execute) -> None:
        self._ledger = ledger
        self._allocator = allocator
        self._execute = execute

    def submit(self, stream: str, stream_position: int, now: UtcNs, payload: bytes) -> None:
        """Execute a submission, or make it wait."""
        wait_list = self._ledger.wait_list
        # First retry the oldest waiting submission, whose recall may have timed out. Clock ticks normally detect
        # timeouts. Checking here too keeps the wait list bounded if the ticks stop.
        if wait_list.submissions:
            self._attempt(next(iter(wait_list.submissions)), now)
            self._allocator.serve(now)
        submission = try_decode(decode_submission, payload) if wait_list.submissions else None
        lacking = None
        if submission is None or not self._must_wait(submission):
            lacking = self._execute(stream, stream_position, now, payload, _always)
            if lacking is None:
                return
        submission = submission or decode_submission(payload)
        footprint = self._trace(submission)
        subjects = list(footprint.subjects)
        waiting = WaitingSubmission(wait_list.next_number, stream, stream_position, now, payload, subjects)
        waiting.lacking, waiting.overtakes = lacking, _find_overtaken(submission)
        waiting.recalls = [key for key, amount in footprint.debits.items() if self._may_lack(key, amount)]
        if lacking is not None and lacking not in waiting.recalls:
            waiting.recalls.append(lacking)
        wait_list.add(waiting, footprint.placed)
        for key in waiting.recalls:
            self._allocator.earmark(key, waiting.number, now)
        self._allocator.serve(now)

    def on_recall(self, key: FundsKey, now: UtcNs) -> None:
        """Execute the account's first waiting submission, if it waits for these funds and their recall has ended."""
        first = self._ledger.wait_list.find_first((ACCOUNT, key[0]))
        if first is not None and first.lacking == key:
            self._attempt(first.number, now)

    def take_all(self) -> list[WaitingSubmission]:
        """Remove and return the waiting submissions, and drop their demands."""
        taken = list(self._ledger.wait_list.submissions.values())
        for waiting in taken:
            self._ledger.wait_list.remove(waiting)
        self._allocator.remove(SUBMISSIONS)
        return taken

    def _attempt(self, number: int, now: UtcNs) -> None:
        """Try to execute a submission that has no predecessors. Then try those that this unblocks, oldest first."""
        wait_list, ready = self._ledger.wait_list, [number]
        while ready:
            waiting = wait_list.submissions[heappop(ready)]
            if self._try_execute(waiting, now):
                for key in waiting.recalls:
                    self._allocator.release(key, waiting.number)
                for successor in wait_list.remove(waiting):
                    heappush(ready, successor)

    def _try_execute(self, waiting: WaitingSubmission, now: UtcNs) -> bool:
        def may_wait(key: FundsKey) -> bool:
            return not self._allocator.has_recalled(key, waiting.time, now)

        if waiting.lacking is not None and may_wait(waiting.lacking):
            return False
        waiting.lacking = key = self._execute(waiting.stream, waiting.stream_position, now, waiting.payload, may_wait)
        # If the submission lacks funds for which no recall is queued, queue one now. There was none because those funds
        # were still spare when the submission arrived.
        if key is not None and not self._allocator.is_earmarked(key):
            waiting.recalls.append(key)
            self._allocator.earmark(key, waiting.number, now)
        return key is None

    def _must_wait(self, submission: Submission) -> bool:
        """Return whether a new submission depends on one that waits."""
        subjects = self._trace(submission).subjects
        return self._ledger.wait_list.count_predecessors(subjects, _find_overtaken(submission)) > 0

    def _trace(self, submission: Submission) -> Footprint:
        footprint = Footprint(submission.operation, self._find_parties, self._ledger.state.assets)
        if submission.reference:
            footprint.subjects[REFERENCE, submission.reference] = None
        return footprint

    def _find_parties(self, name: str) -> list[str]:
        hold, placed = self._ledger.state.holds.get(name), self._ledger.wait_list.parties.get(name, [])
        return placed if hold is None else [hold.source, hold.target, *placed]

    def _may_lack(self, key: FundsKey, amount: int) -> bool:
        """Return whether a submission that starts to wait now may need a recall when its turn comes.

        The submission debits `amount` minor units from the account and asset in `key`.
        """
        state, (account, asset) = self._ledger.state, key
        if account not in state.budgets or asset not in state.assets:
            return False
        if self._ledger.wait_list.find_first((ACCOUNT, account)):
            return True  # other submissions are waiting on this account, and may use up its spare funds first
        total, held = state.accounts[account].balances.get(asset, (0, 0))
        return state.find_withdrawable(account, asset, int(total) - int(held) - amount) < 0


def _find_overtaken(submission: Submission) -> Subject | None:
    """Return the subject in whose queue a submission may overtake the waiting submissions, or None.

    Only a freeze may overtake, and only in the queue of its account. A freeze must also stop the payments that are
    still waiting to leave the account, so it has to execute before them. A freeze with the option `in_order` does not
    overtake.
    """
    if isinstance(submission.operation, FreezeAccount) and not read_options(submission).in_order:
        return ACCOUNT, submission.operation.account
    return None


def _always(key: FundsKey) -> bool:
    return True
