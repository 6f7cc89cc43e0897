"""The load: members who trade, and wait for their answers."""

import asyncio

from gateway.fix.codec.fields import Fields, timestamp_text
from gateway.fix.dictionary.tags import POSS_RESEND
from gateway.fix.session.events import Event, RejectReceived
from tests.simulation.fix_client import FixClient, Told, body_of
from tests.simulation.hosting import ACCOUNT
from tests.simulation.world import SimulatedProcess


def is_made(report: Told) -> bool:
    """Whether this answers a mass request, and is made by a gateway from what several partitions have said."""
    return any(tag in (b"531", b"912") for tag, _ in report)


class Member(FixClient):
    """An order-entry session's other end.

    `desk` is named in all that it sends, unless it is empty.
    `early` are the fills that came before their orders were accepted. With `cancels` its orders go when it is
    disconnected.
    `asked` is what its store knows that it has asked for, `forgotten` what it asked for before, `rejected` what the
    venue took for no request. `unanswered` has those that it waits for.
    """

    REPORTS = frozenset((b"8", b"9", b"B", b"j", b"r"))

    def __init__(
        self, name: str, venue: str, process: SimulatedProcess, port: tuple[str, int], symbols: list[str]
    ) -> None:
        choice = process.world.choice
        self.early: list[Told] = []
        self.unanswered: dict[bytes, int] = {}
        self.asked: set[bytes] = set()
        self.forgotten: set[bytes] = set()
        self.rejected: set[bytes] = set()
        self.cancels = choice.random() < 0.5
        self.desk = choice.choice((b"", b"", b"DESK-%b" % name.encode()))
        self._symbols = symbols
        self._pause_ms = choice.choice((40, 100, 300))
        self._spread = choice.choice((2, 6))
        self._sweeps = choice.choice((2, 2, 10))
        """How many of 40 requests are about many orders."""
        self._accepted: set[bytes] = set()
        self._live: list[tuple[bytes, str, int]] = []
        """Orders that may be live: (ClOrdID, symbol, side)."""
        super().__init__(name, venue, process, port, b"8013=Y\x01" if self.cancels else b"")

    def _forget(self) -> None:
        super()._forget()
        self.forgotten |= self.asked
        self.asked.clear()
        self.unanswered.clear()
        self._numbers: dict[int, bytes] = {}
        """MsgSeqNum to what the answer will name."""

    @property
    def listed(self) -> set[tuple[bytes, int]]:
        """What it was told of its live orders behind its logons: under which id, and how many they were."""
        return {(request, count) for request, count in self._whole_answers() if request.startswith(b"LOGON-")}

    def asked_for(self, report: Told) -> bool:
        """Whether this answers something that it has asked for, or tells of an order that it has entered.

        For the list behind a logon nobody has asked.
        """
        if any(tag == b"584" and text.startswith(b"LOGON-") for tag, text in report):
            return False
        return any(tag in (b"11", b"584") and text.startswith(self.name.encode()) for tag, text in report)

    @property
    def mass_answers(self) -> set[tuple[bytes, int]]:
        """Requests on many orders and how many those were, by the whole answers in its record."""
        return self._whole_answers() - self.listed

    def _whole_answers(self) -> set[tuple[bytes, int]]:
        answers = [dict(report) for report in self.record if is_made(report)]
        return {
            (_answered(answer), int(answer[b"533" if b"533" in answer else b"911"]))
            for answer in answers
            if not answer.get(b"58", b"").startswith(b"PARTIAL")
        }

    @property
    def is_content(self) -> bool:
        """See FixClient."""
        return super().is_content and not self.unanswered

    def _take(self, event: Event) -> None:
        super()._take(event)
        if isinstance(event, RejectReceived):
            asked = self._numbers.get(int(event.fields[b"45"]), b"")
            self.rejected.add(asked)
            self.unanswered.pop(asked, None)

    def _hear(self, number: int, fields: Fields) -> None:
        if b"148" in fields:  # News about a stall
            return
        report = body_of(fields)
        if fields.get(b"150") in (b"0", b"5"):
            self._accepted.add(fields[b"11"])
        elif fields.get(b"150") == b"F" and fields[b"11"] not in self._accepted:
            self.early.append(report)
        self._note(number, report, fields.get(b"97") == b"Y")
        if not fields.get(b"58", b"").startswith(b"PARTIAL"):
            self.unanswered.pop(_answered(fields), None)

    # --- what it asks for

    async def _work(self) -> None:
        while True:
            await asyncio.sleep(self._choice.random() * self._pause_ms / 500)
            self._pass_time()
            if not self.quiet and self.fix.established:
                for _ in range(self._choice.choice((1, 1, 2, 5))):
                    self._ask()
            self._write()

    def _ask(self) -> None:
        draw = self._choice.randrange(40)
        cl_ord_id = b"%b-%d" % (self.name.encode(), self.requests)
        awaited = cl_ord_id
        if draw < self._sweeps:
            msg_type, body = self._sweep(cl_ord_id)
        elif draw < 24 or not self._live:
            msg_type, body = b"D", self._order(cl_ord_id)
        else:
            order = self._choice.choice(self._live[-12:])
            if draw < 28:
                # A status request names its order by the order's own ClOrdID, and is told apart by 790.
                awaited = b"Q%d" % self.requests
                msg_type, body = b"H", b"790=%b\x0111=%b\x01%b" % (awaited, order[0], _instrument(*order[1:]))
            elif draw < 32:
                msg_type, body = b"G", self._replacement(cl_ord_id, *order)
            else:
                msg_type, body = b"F", self._request(cl_ord_id, *order) + b"38=1\x01"
        self.asked.add(awaited)
        self.unanswered[awaited] = self.process.world.now
        routed = b"50=%b\x01%b" % (self.desk, body) if self.desk else body
        self._numbers[self._send(msg_type, routed)] = awaited

    def _sweep(self, request_id: bytes) -> tuple[bytes, bytes]:
        """A mass status request, or a mass cancel of everything or of one instrument."""
        if self._choice.random() < 0.5:
            return b"AF", b"584=%b\x01585=7\x01" % request_id
        scope = b"7" if self._choice.random() < 0.5 else b"1\x0155=" + self._choice.choice(self._symbols).encode()
        return b"q", b"11=%b\x01530=%b\x0160=%b\x01" % (request_id, scope, self._time())

    def _order(self, cl_ord_id: bytes) -> bytes:
        choice = self._choice
        symbol, side = choice.choice(self._symbols), choice.choice((1, 2))
        self._live.append((cl_ord_id, symbol, side))
        account = choice.choice((b"", b"1=%b\x01" % ACCOUNT.encode()))
        may_be_known = choice.choice((b"",) * 7 + (POSS_RESEND,))
        return b"%b11=%b\x01%b%b60=%b\x01%b59=%d\x01" % (
            may_be_known, cl_ord_id, account, _instrument(symbol, side), self._time(), self._terms(side),
            choice.choice((0, 0, 1, 1, 3, 4)),
        )  # fmt: skip

    def _replacement(self, cl_ord_id: bytes, order: bytes, symbol: str, side: int) -> bytes:
        self._live.append((cl_ord_id, symbol, side))
        return self._request(cl_ord_id, order, symbol, side) + self._terms(side)

    def _request(self, cl_ord_id: bytes, order: bytes, symbol: str, side: int) -> bytes:
        return b"11=%b\x0141=%b\x01%b60=%b\x01" % (cl_ord_id, order, _instrument(symbol, side), self._time())

    def _terms(self, side: int) -> bytes:
        """A quantity and a price around 10.00, bids mostly below asks."""
        middle = 1000 + (-self._spread if side == 1 else self._spread) // 2
        price = middle + self._choice.randrange(-self._spread, self._spread + 1)
        return b"38=%d\x0140=2\x0144=%d.%02d\x01" % (self._choice.randrange(1, 20), price // 100, price % 100)

    def _time(self) -> bytes:
        return timestamp_text(self.now().wall)


def _answered(fields: Fields) -> bytes:
    """What a report answers, if it answers anything."""
    if b"584" in fields:
        return fields[b"584"] if b"912" in fields else b""
    return fields.get(b"790") or fields.get(b"379") or fields[b"11"]


def _instrument(symbol: str, side: int) -> bytes:
    return b"55=%b\x0154=%d\x01" % (symbol.encode(), side)
