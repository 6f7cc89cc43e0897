"""The submissions that wait, and the order among those that depend on each other.

Two submissions depend on each other if they share a *subject*, such as an account, a hold or a reference.
"""

from collections import OrderedDict, deque
from collections.abc import Iterable

import msgspec

from exchange.ledger.footprint import HOLD, Subject
from exchange.records.codec import encode
from exchange.records.ledger.operations import PlaceHold
from exchange.runtime.times import UtcNs

_MAX_PARTIES = 16
"""The maximum number of accounts that `WaitList.parties` keeps for one hold name.

One hold has only two accounts. More are listed only if several waiting submissions try to place a hold under that name.
"""


class WaitingSubmission(msgspec.Struct, array_like=True, gc=False):
    """A submission that has yet to execute, with its place in an operations stream. `number` is its arrival order."""

    number: int
    stream: str
    stream_position: int
    time: UtcNs
    payload: bytes
    subjects: list[Subject]
    recalls: list[tuple[str, str]] = []
    """The funds that are being recalled for this submission, each as (account, asset)."""
    lacking: tuple[str, str] | None = None
    """The (account, asset) in which the submission lacked funds when it was last tried."""
    predecessors: int = 0
    """The number of queues in which this submission is behind an earlier one. It joins one queue for each subject."""
    overtakes: Subject | None = None
    """The subject in whose queue this submission may overtake earlier ones. It is set only for a freeze.

    The subject is the account to freeze. Later submissions on that account still wait for the freeze.
    """


_decode = msgspec.msgpack.Decoder(tuple[int, list[WaitingSubmission], dict[str, list[str]]]).decode


class WaitList:
    """The waiting submissions, with a queue for each subject. A submission may execute once it has no predecessors.

    The time to add or remove a submission does not depend on the length of the list. It depends only on the number of
    the submission's subjects, and of the submissions that it overtakes.
    """

    def __init__(self) -> None:
        self.next_number = 1
        self.submissions: OrderedDict[int, WaitingSubmission] = OrderedDict()
        """The submissions by number. An OrderedDict finds its first item in constant time, even after many removals."""
        self.parties: dict[str, list[str]] = {}
        """The source and target accounts of the holds that waiting submissions will place, by the name of the hold."""
        self._queues: dict[Subject, deque[WaitingSubmission]] = {}

    def find_first(self, subject: Subject) -> WaitingSubmission | None:
        """Return the first submission in the queue for `subject`, or None if none is waiting."""
        return self._queues[subject][0] if subject in self._queues else None

    def count_predecessors(self, subjects: Iterable[Subject], overtakes: Subject | None) -> int:
        """Return the number of queues in which a new submission would have to wait."""
        return sum(subject in self._queues and subject != overtakes for subject in subjects)

    def add(self, submission: WaitingSubmission, placed: Iterable[PlaceHold] = ()) -> None:
        """Add a submission at the end of the list. `placed` has the holds that it will place."""
        self.submissions[submission.number] = submission
        self.next_number = submission.number + 1
        submission.predecessors = self.count_predecessors(submission.subjects, submission.overtakes)
        for subject in submission.subjects:
            self._queues.setdefault(subject, deque()).append(submission)
        for hold in placed:
            self.parties[hold.hold] = [*self.parties.get(hold.hold, ()), hold.source, hold.target][:_MAX_PARTIES]

    def remove(self, submission: WaitingSubmission) -> list[int]:
        """Remove a submission that has no predecessors. Return the numbers of the submissions that this unblocks."""
        del self.submissions[submission.number]
        ready = []
        for subject in submission.subjects:
            queue = self._queues[subject]
            was_first = queue[0] is submission
            queue.remove(submission)
            if not queue:
                del self._queues[subject]
                if subject[0] == HOLD:
                    self.parties.pop(subject[1], None)
            elif was_first and queue[0].overtakes != subject:
                queue[0].predecessors -= 1
                if not queue[0].predecessors:
                    ready.append(queue[0].number)
        return ready

    def encode(self) -> bytes:
        """Return the content of a snapshot part."""
        return encode((self.next_number, list(self.submissions.values()), self.parties))

    def restore(self, content: bytes) -> None:
        """Load a snapshot part into a new WaitList. Raises ValueError if the content has another format."""
        next_number, submissions, self.parties = _decode(content)
        for submission in submissions:
            self.add(submission)
        self.next_number = next_number
