"""The simulated load: members that send requests and track the responses."""

import asyncio
from collections.abc import Sequence

from gateway.fix.codec.fields import Fields, timestamp_text
from gateway.fix.dictionary.tags import POSS_RESEND
from gateway.fix.session.events import Event, RejectReceived
from tests.simulation.fix_client import FixClient, ReportBody, body_of
from tests.simulation.hosting import ACCOUNT, FRACTIONAL
from tests.simulation.world import MILLISECOND, SimulatedProcess


def is_mass_summary(report: ReportBody) -> bool:
    """Return whether this is a mass request summary, which the gateway builds from several partitions' results."""
    return any(tag in (b"531", b"912") for tag, _ in report)


class Member(FixClient):
    """The client side of an order-entry session.

    `desk`, if not empty, is sent as SenderSubID on every request. `cancel_on_disconnect` is requested at logon.
    Orders are for a random one of `symbols`, which may have repeats. If the last is one of `contracts`, half
    of the requests are orders in it that are likely to trade.
    `early_fills` lists fills that arrived before their order's acknowledgement.

    Requests are tracked by ID: `requested` are in the current store, `forgotten` were sent before the store was lost,
    `rejected` received a session-level Reject, and `unanswered` await a response.
    """

    REPORTS = frozenset((b"8", b"9", b"B", b"j", b"r"))

    def __init__(
        self,
        name: str,
        venue: str,
        process: SimulatedProcess,
        port: tuple[str, int],
        symbols: list[str],
        contracts: Sequence[str] = (),
    ) -> None:
        rng = process.world.rng
        self.early_fills: list[ReportBody] = []
        self.unanswered: dict[bytes, int] = {}
        self.requested: set[bytes] = set()
        self.forgotten: set[bytes] = set()
        self.rejected: set[bytes] = set()
        self.cancel_on_disconnect = rng.random() < 0.5
        self.desk = rng.choice((b"", b"", b"DESK-%b" % name.encode()))
        self._symbols = symbols
        self._trades_contract = symbols[-1] in contracts
        self._account_rate = 0.5 if name.startswith("ACME") else 0.05
        """The share of orders with ACME's account, which is rejected in those of other participants."""
        self._pause_ms = rng.choice((40, 100, 300))
        if self._trades_contract:
            self._pause_ms = rng.choice((60, 150, 300))  # trades take more work than rejects
        self._spread = rng.choice((2, 6))
        self._side = rng.choice((1, 2))
        self._is_aggressive = rng.random() < 0.5
        self._mass_request_rate = rng.choice((2, 2, 10))
        """Mass requests per 40 requests."""
        self._accepted: set[bytes] = set()
        self._live: list[tuple[bytes, str, int]] = []
        """Orders that may be live: (ClOrdID, symbol, side)."""
        super().__init__(name, venue, process, port, b"8013=Y\x01" if self.cancel_on_disconnect else b"")

    def _discard_volatile_state(self) -> None:
        super()._discard_volatile_state()
        self.forgotten |= self.requested
        self.requested.clear()
        self.unanswered.clear()
        self._request_ids: dict[int, bytes] = {}
        """The request ID of each MsgSeqNum sent."""

    @property
    def logon_lists(self) -> set[tuple[bytes, int]]:
        """(MassStatusReqID, order count) of each open-order list received after a logon."""
        return {(request, count) for request, count in self._complete_summaries() if request.startswith(b"LOGON-")}

    def is_solicited(self, report: ReportBody) -> bool:
        """Return whether a report concerns one of this member's requests or orders.

        The open-order list after a logon is unsolicited and does not count.
        """
        if any(tag == b"584" and text.startswith(b"LOGON-") for tag, text in report):
            return False
        return any(tag in (b"11", b"584") and text.startswith(self.name.encode()) for tag, text in report)

    @property
    def mass_summaries(self) -> set[tuple[bytes, int]]:
        """(request ID, order count) of each complete mass request summary in the store."""
        return self._complete_summaries() - self.logon_lists

    def _complete_summaries(self) -> set[tuple[bytes, int]]:
        answers = [dict(report) for report in self.stored_reports if is_mass_summary(report)]
        return {
            (_completed_request_id(answer), int(answer[b"533" if b"533" in answer else b"911"]))
            for answer in answers
            if not answer.get(b"58", b"").startswith(b"PARTIAL")
        }

    @property
    def is_idle(self) -> bool:
        """See FixClient."""
        return super().is_idle and not self.unanswered

    def _on_event(self, event: Event) -> None:
        super()._on_event(event)
        if isinstance(event, RejectReceived):
            requested = self._request_ids.get(int(event.fields[b"45"]), b"")
            self.rejected.add(requested)
            self.unanswered.pop(requested, None)

    def _on_message(self, number: int, fields: Fields) -> None:
        if b"148" in fields:  # News about a stall
            return
        report = body_of(fields)
        if fields.get(b"150") in (b"0", b"5"):
            self._accepted.add(fields[b"11"])
        elif fields.get(b"150") == b"F" and fields[b"11"] not in self._accepted and not self.has_miscounted:
            self.early_fills.append(report)
        self._store_report(number, report, fields.get(b"97") == b"Y")
        if not fields.get(b"58", b"").startswith(b"PARTIAL"):
            self.unanswered.pop(_completed_request_id(fields), None)

    # --- requests

    async def _work(self) -> None:
        while True:
            await asyncio.sleep(self._rng.random() * self._pause_ms / 500)
            self._run_timers()
            if not self.quiet and self.fix.established:
                for _ in range(self._rng.choice((1, 1, 2, 5))):
                    self._send_request()
            self._write()

    def _send_request(self) -> None:
        draw = self._rng.randrange(40)
        cl_ord_id = b"%b-%d" % (self.name.encode(), self.requests)
        awaited = cl_ord_id
        if draw < self._mass_request_rate:
            msg_type, body = self._mass_request(cl_ord_id)
        elif draw % 2 and self._trades_contract:
            msg_type, body = b"D", self._crossing_order(cl_ord_id)
        elif draw < 24 or not self._live:
            msg_type, body = b"D", self._order(cl_ord_id)
        else:
            # A request about the latest order may be in the same burst, and so finds it live and the throttle spent.
            order = self._rng.choice(self._live[-self._rng.choice((1, 12)) :])
            if draw < 28:
                # A status request names its order by the order's own ClOrdID, and is identified by tag 790.
                awaited = b"Q%d" % self.requests
                msg_type, body = b"H", b"790=%b\x0111=%b\x01%b" % (awaited, order[0], _instrument(*order[1:]))
            elif draw < 32:
                msg_type, body = b"G", self._replacement(cl_ord_id, *order)
            else:
                msg_type, body = b"F", self._request(cl_ord_id, *order) + b"38=1\x01"
        self.requested.add(awaited)
        self.unanswered[awaited] = self.process.world.now
        routed = b"50=%b\x01%b" % (self.desk, body) if self.desk else body
        self._request_ids[self._send(msg_type, routed)] = awaited

    def _mass_request(self, request_id: bytes) -> tuple[bytes, bytes]:
        """Build a mass status request, or a mass cancel for one instrument or all."""
        if self._rng.random() < 0.5:
            return b"AF", b"584=%b\x01585=7\x01" % request_id
        scope = b"7" if self._rng.random() < 0.5 else b"1\x0155=" + self._rng.choice(self._symbols).encode()
        return b"q", b"11=%b\x01530=%b\x0160=%b\x01" % (request_id, scope, self._time())

    def _order(self, cl_ord_id: bytes) -> bytes:
        rng = self._rng
        symbol, side = rng.choice(self._symbols), rng.choice((1, 2))
        self._live.append((cl_ord_id, symbol, side))
        account = b"1=%b\x01" % ACCOUNT.encode() if rng.random() < self._account_rate else b""
        poss_resend = rng.choice((b"",) * 7 + (POSS_RESEND,))
        terms, time_in_force = self._quantity_and_price(symbol, side), rng.choice((0, 0, 1, 1, 3, 4))
        if self.requests % 4 == 1:
            terms = self._add_timing(terms, side)
        else:
            terms = b"%b59=%d\x01" % (self._add_instruction(terms, side), time_in_force)
        return b"%b11=%b\x01%b%b60=%b\x01%b" % (
            poss_resend, cl_ord_id, account, _instrument(symbol, side), self._time(), terms,
        )  # fmt: skip

    def _crossing_order(self, cl_ord_id: bytes) -> bytes:
        """Build a small limit order in the busiest instrument that crosses the others of its kind.

        Most of a member's are on one side for a while, so that its position grows to a limit and is then closed.
        """
        rng, symbol = self._rng, self._symbols[-1]
        if rng.random() < 0.15:
            self._side = 3 - self._side
        self._live.append((cl_ord_id, symbol, self._side))
        price = rng.choice((b"10.00", b"10.01" if self._side == 1 else b"9.99"))
        fields = cl_ord_id, _instrument(symbol, self._side), self._time(), rng.randrange(1, 9), price
        return b"11=%b\x01%b60=%b\x0138=%d\x0140=2\x0144=%b\x01" % fields

    def _add_timing(self, terms: bytes, side: int) -> bytes:
        """Make an order a market, stop, at-the-opening, at-the-close or GTD order. Some phases reject it."""
        quantity = terms.partition(b"40=")[0]
        expiry = timestamp_text(self.now().wall + self._rng.randrange(20, 600) * MILLISECOND)
        good_till_date = b"%b59=6\x01126=%b\x01" % (terms, expiry)
        market, stop = quantity + b"40=1\x01", quantity + b"40=3\x0199=%b\x01" % (b"10.02" if side == 1 else b"9.98")
        for_auctions = market + b"59=7\x01", terms + b"59=7\x01", terms + b"59=2\x01"
        return self._rng.choice((good_till_date, good_till_date, market, market, stop, stop, *for_auctions))

    def _add_instruction(self, terms: bytes, side: int) -> bytes:
        """Make one order in four an iceberg, post-only or stop-limit order, or give it self-trade prevention."""
        stop_limit = terms.replace(b"\x0140=2\x01", b"\x0140=4\x0199=%b\x01" % (b"10.01" if side == 1 else b"9.99"))
        instructions = b"111=3\x01", b"18=6\x01", b"2964=2\x01", b"2964=100\x01"
        special = stop_limit, *(terms + instruction for instruction in instructions)
        return special[self.requests // 4 % len(special)] if self.requests % 4 == 3 else terms

    def _replacement(self, cl_ord_id: bytes, order: bytes, symbol: str, side: int) -> bytes:
        self._live.append((cl_ord_id, symbol, side))
        return self._request(cl_ord_id, order, symbol, side) + self._quantity_and_price(symbol, side)

    def _request(self, cl_ord_id: bytes, order: bytes, symbol: str, side: int) -> bytes:
        return b"11=%b\x0141=%b\x01%b60=%b\x01" % (cl_ord_id, order, _instrument(symbol, side), self._time())

    def _quantity_and_price(self, symbol: str, side: int) -> bytes:
        """Draw a quantity and a price around 10.00, with bids mostly below asks unless the member is aggressive."""
        middle = 1000 + (-self._spread if (side == 1) != self._is_aggressive else self._spread) // 2
        price = middle + self._rng.randrange(-self._spread, self._spread + 1)
        tenths = b".%d" % self._rng.randrange(10) if symbol == FRACTIONAL else b""
        return b"38=%d%b\x0140=2\x0144=%d.%02d\x01" % (self._rng.randrange(1, 20), tenths, price // 100, price % 100)

    def _time(self) -> bytes:
        return timestamp_text(self.now().wall)


def _completed_request_id(fields: Fields) -> bytes:
    """Return the ID of the request that a report completes, or empty bytes."""
    if b"584" in fields:
        return fields[b"584"] if b"912" in fields else b""
    return fields.get(b"790") or fields.get(b"379") or fields[b"11"]


def _instrument(symbol: str, side: int) -> bytes:
    return b"55=%b\x0154=%d\x01" % (symbol.encode(), side)
