"""A member's FIX engine that costs little CPU time, and survives whatever the venue does.

It only counts while the venue works. `read_answers` parses what it has received afterwards.
"""

import asyncio
import re
import time
import zlib
from collections import Counter
from collections.abc import Iterator, Sequence

from tests.kit.load.client import ADMINISTRATIVE, REFILL_PARTS, TEST_REQUEST_ID, TEXT, LoadSession
from tests.kit.load.fix_text import PASSWORD, VENUE, frame, utc_timestamp

HEARTBEAT_S = 10
"""The least that docs/reference/fix.md advises."""
TEST_AFTER_S, GIVE_UP_AFTER_S = 1.2 * HEARTBEAT_S, 2.4 * HEARTBEAT_S
"""The silences after which QuickFIX sends a TestRequest(1), and disconnects."""
SYMBOL = "BTC/USD"
ACCEPTED = "accepted"
FILL, CANCELED, EXPIRED = b"F", b"4", b"C"
_BATCH = 100
_BEGIN = b"8=FIX.4.4\x01"
_EXEC_TYPE = re.compile(rb"\x01150=(.)")
_CL_ORD_ID, _REF_SEQ_NUM = re.compile(rb"\x0111=(\d+)\x01"), re.compile(rb"\x0145=(\d+)\x01")


def format_terms(side: int, price: int) -> bytes:
    """Return the fields in which the orders of an engine differ."""
    return b"44=%d\x0154=%d\x01" % (price, side)


class Engine(LoadSession):
    """Sends Day orders whose ClOrdID is their MsgSeqNum. Times are those of `time.monotonic`.

    `failure` says why the session was dropped, and `reports` counts its ExecutionReports by ExecType(150).
    """

    def __init__(self, comp_id: str, keeps_input: bool = True) -> None:
        super().__init__(comp_id)
        self.reports: Counter[bytes] = Counter()
        self.orders: list[range] = []
        self.gate_closures = 0
        self.answered_at = self.reported_at = 0.0
        self._keeps_input = keeps_input
        self._input: list[bytes] = []
        self._terms: Sequence[bytes] = ()
        self._remaining = 0
        self._is_paused = self._is_testing = False
        self._sent_at = self._received_at = time.monotonic()
        self._cancel: asyncio.Future[bool] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Log on."""
        self._transport = transport
        transport.set_write_buffer_limits(0)  # an order is stamped only once the socket has taken the earlier ones
        self._send("A", f"98=0|108={HEARTBEAT_S}|141=Y|553={self.comp_id}|554={PASSWORD}|")

    def pause_writing(self) -> None:
        """Hold further orders back."""
        self._is_paused = True

    def resume_writing(self) -> None:
        """Send further orders."""
        self._is_paused = False
        asyncio.get_running_loop().call_soon(self._send_orders)

    def keep_alive(self) -> None:
        """Send a Heartbeat(0) or a TestRequest(1) if one is due, and give up on a silent venue."""
        if self.failure or self._closing:
            return
        now = time.monotonic()
        if now - self._received_at > GIVE_UP_AFTER_S:
            self._fail(f"the venue was silent for {GIVE_UP_AFTER_S:.0f} s")
        elif now - self._received_at > TEST_AFTER_S and not self._is_testing:
            self._is_testing = True
            self._send("1", "112=TEST|")
        elif now - self._sent_at >= HEARTBEAT_S:
            self._send("0", "")

    def start_orders(self, terms: Sequence[bytes], count: int, window: int) -> None:
        """Send `count` orders with each of `terms` in turn, and keep up to `window` of them unanswered."""
        self._terms, self._remaining, self.window = terms, count, window
        self._refill = max(1, window // REFILL_PARTS)
        self._send_orders()

    def stop_orders(self) -> None:
        """Send no further order."""
        self._remaining = 0

    @property
    def is_waiting(self) -> bool:
        """Whether it is connected, and has orders that are unsent or unanswered."""
        return not self.failure and (self._remaining > 0 or self.unanswered > 0)

    async def cancel(self, cl_ord_id: int) -> bool:
        """Request the cancel of a bid, and wait for the answer. Return False if the session is dropped instead."""
        if self.failure:
            return False
        self._cancel = asyncio.get_running_loop().create_future()
        self._send("F", f"11=C{self.next_out}|41={cl_ord_id}|54=1|55={SYMBOL}|60={utc_timestamp()}|")
        return await self._cancel

    def forget(self) -> None:
        """Start the counts again."""
        self.reports.clear()
        self.orders, self._input = [], []
        self.gate_closures = 0

    def read_answers(self) -> Iterator[tuple[int, str]]:
        """Yield the ClOrdID of each answer to an order, with ACCEPTED or the code of the reject."""
        for chunk in self._input:
            for message in chunk.split(_BEGIN):
                if b"\x01150=0\x01" in message:
                    yield int(_CL_ORD_ID.search(message)[1]), ACCEPTED
                elif b"\x01150=8\x01" in message:
                    yield int(_CL_ORD_ID.search(message)[1]), _read_code(message)
                elif b"\x01372=D\x01" in message:
                    kind = "business" if b"\x0135=j\x01" in message else "session"
                    yield int(_REF_SEQ_NUM.search(message)[1]), f"{_read_code(message)} ({kind})"

    def data_received(self, data: bytes) -> None:
        """Count the reports and the answers, and replace the answered orders."""
        now = time.monotonic()
        self._received_at, self._is_testing = now, False
        data = self._complete_messages(data)
        exec_types = _EXEC_TYPE.findall(data)
        answers = exec_types.count(b"0") + exec_types.count(b"8")
        if exec_types:
            self.reports.update(exec_types)
            self.reported_at = now
        if len(exec_types) != data.count(_BEGIN):
            answers += data.count(b"\x01372=D\x01")
            self._handle_administrative(data)
        if self._cancel and b"\x0111=C" in data:
            self._end_cancel(is_answered=True)
        if answers and self._keeps_input:
            self._input.append(data)
            self.unanswered -= answers
            self.answered_at = now
            if self.window - self.unanswered >= self._refill:
                self._send_orders()

    def _handle_administrative(self, data: bytes) -> None:
        self.gate_closures += data.count(b"\x01148=GATE_CLOSED\x01")
        for match in ADMINISTRATIVE.finditer(data):
            if match[1] == b"A" and not self.logged_on.done():
                self.logged_on.set_result(None)
            elif match[1] == b"1":
                self._send("0", f"112={TEST_REQUEST_ID.search(data, match.start())[1].decode()}|")
            elif match[1] == b"2":
                self._fail("ResendRequest")
            elif match[1] == b"5" and not self._closing:
                self._fail(f"Logout, {_read_code(data[match.start() :])}")

    def _send_orders(self) -> None:
        while not (self._is_paused or self.failure or self._closing):
            count = min(_BATCH, self._remaining, self.window - self.unanswered)
            if count <= 0:
                return
            now, numbers = utc_timestamp(), range(self.next_out, self.next_out + count)
            head = f"35=D|34=%d|49={self.comp_id}|52={now}|56={VENUE}|"
            template = f"{head}11=%d|38=0.01|40=2|%b55={SYMBOL}|60={now}|".replace("|", "\x01").encode()
            messages, terms = [], self._terms
            for index, number in enumerate(numbers, self._sent):
                body = template % (number, number, terms[index % len(terms)])
                message = b"8=FIX.4.4\x019=%d\x01%b" % (len(body), body)
                # The low half of Adler-32 is one more than the sum of a short text, and much faster than `sum`.
                messages.append(b"%b10=%03d\x01" % (message, (zlib.adler32(message) - 1) & 0xFF))
            self.orders.append(numbers)
            self.next_out += count
            self.unanswered += count
            self._sent += count
            self._remaining -= count
            self._write(b"".join(messages))

    def _send(self, msg_type: str, body: str) -> None:
        self.next_out += 1
        self._write(frame(msg_type, self.comp_id, self.next_out - 1, utc_timestamp(), body.replace("|", "\x01")))

    def _write(self, data: bytes) -> None:
        self._sent_at = time.monotonic()
        if not self._transport.is_closing():
            self._transport.write(data)

    def connection_lost(self, exc: Exception | None) -> None:
        """Note that the session was dropped, unless it has logged out."""
        if not self._closing:
            self._fail("closed without a Logout")

    def _fail(self, reason: str) -> None:
        self.failure = self.failure or reason
        self._transport.abort()
        self._end_cancel(is_answered=False)
        if not self.logged_on.done():
            self.logged_on.set_exception(ConnectionError(f"{self.comp_id}: {reason}"))

    def _end_cancel(self, is_answered: bool) -> None:
        if self._cancel and not self._cancel.done():
            self._cancel.set_result(is_answered)


def _read_code(message: bytes) -> str:
    text = TEXT.search(message)
    return text[1].decode().partition(":")[0] if text else "no text"
