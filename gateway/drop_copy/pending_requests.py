"""What a drop copy that reads projections has asked about orders, and is answered. Pure.

No projection has answers: they stand in the stream of the participant that was asked about, and are looked for there
from the question on until all have come. They end with the connection, like answers to requests for what was.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from exchange.records.kinds import Kind
from gateway.drop_copy.encoder import CopiedStream
from gateway.fix.codec.messages import Message
from gateway.sessions.mass_requests import MassRequests

_SESSION = 5
_QUESTION = slice(6, 8)
_MASS_STATUS_REPORTED = int(Kind.MASS_STATUS_REPORTED)
_ORDER_LISTED = int(Kind.ORDER_LISTED)
_KINDS = (int(Kind.ORDER_STATUS), int(Kind.STATUS_UNKNOWN), _ORDER_LISTED, _MASS_STATUS_REPORTED)


class AwaitedAnswers:
    """Of one session. A question is named by its session epoch and MsgSeqNum. `lists` adds up those on many orders."""

    def __init__(self, session: str, lists: MassRequests) -> None:
        self.read: dict[str, dict[str, int]] = {}
        """By participant that was asked about: up to where each of its streams was read."""
        self._session = session
        self._lists = lists
        self._open: set[tuple[int, int]] = set()

    def ask(self, question: tuple[int, int], participant: str, ends: Mapping[str, int]) -> None:
        """A question has been written; the participant's streams end there, before its answer."""
        self._open.add(question)
        self.read.setdefault(participant, dict(ends))

    def take(self, name: str, first: int, records: Sequence[tuple[Any, ...]]) -> tuple[list[Message], int]:
        """What records of a stream from position `first` on answer, and how many questions are answered by that."""
        stream, said, before = CopiedStream(name), list[Message](), len(self._open)
        self.read[name.partition("/")[2]][name] = first + len(records)
        for fields in records:
            if fields[0] not in _KINDS or fields[_SESSION] != self._session or fields[_QUESTION] not in self._open:
                continue
            if fields[0] == _MASS_STATUS_REPORTED:
                last = self._lists.take(stream.symbol_partition, fields, 0)
                if last is None:
                    continue
                said.append(last)
            else:
                said.append(stream.report(fields, self._session))
            if fields[0] != _ORDER_LISTED:
                self._open.remove(fields[_QUESTION])
        if not self._open:
            self.read.clear()
        return said, before - len(self._open)
