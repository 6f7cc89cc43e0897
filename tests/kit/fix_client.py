"""A raw FIX client on a real socket. The test controls its reads and sequence numbers."""

import asyncio
import contextlib
import re
import socket
import struct
import time

from tests.kit.waiting import DEADLINE_S

LOGON = "98=0|108=30|554=demo|"
_FRAME = re.compile(rb"8=(?:FIX\.4\.2|FIX\.4\.4|FIXT\.1\.1)\x019=(\d+)\x01(35=.*?\x01)10=(\d{3})\x01", re.DOTALL)
_VARYING = re.compile(r"\|(52|60|122)=\d{8}-\d\d:\d\d:\d\d\.\d{3}(?:\d{3})?(?=\|)")
_UTC_TRADE_DATE = re.compile(r"\|75=(\d{8})(?=\|60=\1)")
"""A fill's TradeDate varies like its TransactTime, so frames show it only if the two dates differ."""
_ACK_REQUEST = re.compile(r"35=1\|.*\|112=(TEST-\d+)\|")
_NUMBER = re.compile(r"\|34=(\d+)\|")


_opened: list[socket.socket] = []


def close_all() -> None:
    """Close sockets left open by a failed test, so that they do not fail the next one."""
    while _opened:
        _opened.pop().close()


def utc_now() -> str:
    """Return the current time as a UTCTimestamp."""
    return time.strftime("%Y%m%d-%H:%M:%S", time.gmtime())


def framed(body: str, begin_string: str = "FIX.4.4") -> bytes:
    """Frame a body that starts at 35= and uses `|` for SOH."""
    data = body.replace("|", "\x01").encode()
    data = b"8=%b\x019=%d\x01%b" % (begin_string.encode(), len(data), data)
    return data + b"10=%03d\x01" % (sum(data) % 256)


class FixClient:
    """One connection of a member. `number` is the MsgSeqNum(34) to be sent next."""

    def __init__(self, own: socket.socket, comp_id: str, number: int) -> None:
        self.socket = own
        self.comp_id = comp_id
        self.number = number
        self.begin_string = "FIX.4.4"
        self.target = "ORDINAL"
        self.received = b""
        """All bytes received. `frames` returns the complete messages."""
        self.ack_requests: list[str] = []
        """The TestReqID(112) of each TestRequest that has asked for an acknowledgement of reports."""
        self.shows_ack_requests = False
        """Whether `frames` returns those TestRequests. Their place depends on the machine's speed."""
        self._looked_at = 0
        self._found: list[str] = []

    @classmethod
    async def connect(
        cls,
        port: int,
        comp_id: str = "ACME-1",
        number: int = 1,
        receive_buffer: int | None = None,
        address: str = "127.0.0.1",
        host: str = "127.0.0.1",
    ) -> FixClient:
        own = socket.socket()
        own.bind((address, 0))
        _opened.append(own)
        own.setblocking(False)
        own.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if receive_buffer is not None:
            own.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer)
        try:
            await asyncio.get_running_loop().sock_connect(own, (host, port))
        except OSError:
            own.close()
            raise
        return cls(own, comp_id, number)

    def frame(self, msg_type: str, body: str = "") -> bytes:
        """Build a frame with the next MsgSeqNum."""
        data = framed(
            f"35={msg_type}|49={self.comp_id}|56={self.target}|34={self.number}|52={utc_now()}|{body}",
            self.begin_string,
        )
        self.number += 1
        return data

    async def send(self, data: bytes) -> None:
        async with asyncio.timeout(DEADLINE_S):
            await asyncio.get_running_loop().sock_sendall(self.socket, data)

    async def log_on(self, body: str = LOGON) -> None:
        await self.send(self.frame("A", body))

    async def order(self, cl_ord_id: str, terms: str) -> None:
        """Send a limit order. `terms` is side, quantity, symbol and price, as in `buy 10 ALFA 9.90`."""
        await self.send(self.order_frame(cl_ord_id, terms))

    def order_frame(self, cl_ord_id: str, terms: str, header: str = "") -> bytes:
        side, quantity, symbol, price = terms.split()
        return self.frame(
            "D",
            f"{header}11={cl_ord_id}|55={symbol}|54={1 if side == 'buy' else 2}|60={utc_now()}|38={quantity}|40=2|"
            f"44={price}|59=1|",
        )

    async def cancel(self, cl_ord_id: str, orig_cl_ord_id: str, side: str = "buy", symbol: str = "ALFA") -> None:
        number = 1 if side == "buy" else 2
        body = f"11={cl_ord_id}|41={orig_cl_ord_id}|55={symbol}|54={number}|60={utc_now()}|38=1|"
        await self.send(self.frame("F", body))

    async def _more(self) -> bool:
        data = await asyncio.get_running_loop().sock_recv(self.socket, 262_144)
        self.received += data
        self._found += self._whole()
        return bool(data)

    def _whole(self) -> list[str]:
        found = []
        for match in _FRAME.finditer(self.received, self._looked_at):
            assert match.start() == self._looked_at, "bytes between frames"
            self._looked_at = match.end()
            data = match.group()
            assert int(match[1]) == len(match[2])
            assert int(match[3]) == sum(data[: -len(b"10=000|")]) % 256
            text = match[2].decode("latin-1").replace("\x01", "|")
            assert f"|49={self.target}|56={self.comp_id}|" in text, "frame for another session"
            if ack_request := _ACK_REQUEST.match(text):
                self.ack_requests.append(ack_request[1])
            if self.shows_ack_requests or not ack_request:
                found.append(_VARYING.sub(r"|\1=T", _UTC_TRADE_DATE.sub("", text)))
        return found

    def last_received(self) -> int:
        """Return MsgSeqNum(34) of the last complete frame."""
        return int(re.findall(rb"\x0134=(\d+)\x01", self.received[: self._looked_at])[-1])

    async def frames(self, count: int) -> list[str]:
        """Read `count` frames. Tags 8, 9 and 10 are removed, and timestamps are replaced by T."""
        async with asyncio.timeout(DEADLINE_S):
            while len(self._found) < count:
                assert await self._more(), self._found[-3:]
        found, self._found = self._found[:count], self._found[count:]
        return found

    async def first_frame(self) -> str:
        """Peek at the next frame. Return an empty string if the connection closes first."""
        async with asyncio.timeout(DEADLINE_S):
            while not self._found and await self._more():
                pass
        return self._found[0] if self._found else ""

    async def until(self, last: str) -> list[str]:
        """Read frames up to and including the first that contains `last`."""
        looked_at = 0
        try:
            async with asyncio.timeout(DEADLINE_S):
                while True:
                    for index in range(looked_at, len(self._found)):
                        if last in self._found[index]:
                            return await self.frames(index + 1)
                    looked_at = len(self._found)
                    assert await self._more(), (last, self._found[-3:])
        except TimeoutError as timeout:
            timeout.add_note(f"{self.comp_id} waited for {last}. Its last unread frames are {self._found[-3:]}")
            raise

    async def until_closed(self) -> list[str]:
        """Read frames until the connection closes."""
        async with asyncio.timeout(DEADLINE_S):
            with contextlib.suppress(ConnectionResetError):
                while await self._more():
                    pass
        self.socket.close()
        return self._found

    async def heartbeat(self, reference: str) -> list[str]:
        """Send a TestRequest and read up to its Heartbeat, which shows that earlier input was processed."""
        await self.send(self.frame("1", f"112={reference}|"))
        return await self.until(f"|112={reference}|")

    async def acknowledge(self) -> None:
        """Answer the latest request for an acknowledgement that has been read."""
        await self.send(self.frame("0", f"112={self.ack_requests[-1]}|"))

    async def log_off(self, acknowledges: bool = False) -> list[str]:
        """Log out and close. Return the frames received before the Logout reply."""
        await self.send(self.frame("5"))
        found = await self.until("35=5|")
        if acknowledges and self.ack_requests:
            await self.acknowledge()
        self.close()
        return found[:-1]

    def close(self) -> None:
        self.socket.close()

    def vanish(self) -> None:
        """Close the connection with a TCP RST."""
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.socket.close()


def numbers(frames: list[str]) -> list[int]:
    """Return MsgSeqNum(34) of each frame."""
    found = []
    for text in frames:
        match = _NUMBER.search(text)
        assert match is not None
        found.append(int(match[1]))
    return found


def values(frames: list[str], tag: int) -> list[str]:
    """Return the values of a tag in the frames that have it."""
    return [match for text in frames for match in re.findall(rf"\|{tag}=([^|]*)\|", text)]


def summarize_reports(frames: list[str]) -> list[tuple[str, str]]:
    """Return the ExecType(150) and the code in Text(58) of each report."""
    texts = [text.split(":")[0] if (text := "".join(values([frame], 58))) else "" for frame in frames]
    return list(zip(values(frames, 150), texts, strict=True))


async def trade_once(seller: FixClient, buyer: FixClient, number: int, symbol: str) -> None:
    """Execute one trade, and check that both sides get all their reports in order."""
    await seller.order(f"S{number}", f"sell 1 {symbol} 9.90")
    assert summarize_reports(await seller.frames(1)) == [("0", "")]
    await buyer.order(f"B{number}", f"buy 1 {symbol} 9.90")
    assert summarize_reports(await buyer.frames(2)) == [("0", ""), ("F", "")]
    assert summarize_reports(await seller.frames(1)) == [("F", "")]


async def until_open(port: int, comp_id: str, number: int, logon: str) -> tuple[FixClient, list[str]]:
    """Retry until a gateway answers the Logon. Return the client and the reply."""
    while True:
        with contextlib.suppress(OSError):
            client = await FixClient.connect(port, comp_id, number)
            with contextlib.suppress(OSError):  # the kernel took the connection for a gateway that was killed just then
                await client.log_on(logon)
                if await client.first_frame():
                    return client, await client.frames(1)
            client.close()
        await asyncio.sleep(0.05)
