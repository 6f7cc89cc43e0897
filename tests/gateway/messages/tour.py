"""A trading day on all three ports that provokes every kind of application message, in one version and dialect."""

import re
from functools import cache

import uvloop
from msgspec import structs

from exchange.records.codec import Payload, encode
from exchange.records.trading.clock import TICK_PAYLOAD
from exchange.records.trading.operator_commands import (
    CancelOnBehalf,
    CloseOut,
    InstrumentHalted,
    KillScope,
)
from exchange.records.trading.order_entry import Side
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import LimitSet
from gateway.fix.dictionary.tags import Version
from gateway.messages.dictionary.message_table import fields
from gateway.messages.dictionary.wire_format import Dialect
from tests.exchange.matching.random_programs import A_DAY
from tests.kit.fix_client import FixClient, utc_now, values
from tests.kit.in_process_venue import NEVER_STALE_MS, Venue, venue
from tests.kit.records import amend_trade, day_end_at, kill_switch_set, participant_set, phase_set

Frame = list[tuple[int, str]]
"""The fields of a message, from BeginString(8) to CheckSum(10)."""

ORDERS = {
    "DAY": "54=1|38=10|40=2|44=9.00|",
    "GTC": "54=1|38=10|40=2|44=9.10|59=1|111=2|",
    "TIME": "54=1|38=10|40=2|44=9.20|59=6|126=22000101-00:00:00|18=6|",
    "DATE": "54=1|38=10|40=2|44=9.20|59=6|432=22000101|",
    "IOC": "54=1|38=10|40=2|44=9.00|59=3|110=5|",
    "FOK": "54=5|38=999|40=2|44=9.00|59=4|",
    "STOP": "54=1|38=1|40=3|99=9.90|",
    "STOPLIMIT": "54=1|38=1|40=4|99=9.90|44=9.30|",
    "MOC": "54=1|38=5|40=1|59=7|",
    "LOC": "54=2|38=8|40=2|44=9.50|59=7|",
    "NOOFFER": "54=1|38=1|40=K|",
    "OPENING": "54=1|38=1|40=2|44=9.00|59=2|",
    "OFFTICK": "54=1|38=7|40=4|44=9.001|99=9.90|",
    "NOQUANTITY": "54=1|40=2|44=9.00|",
    "PEGGED": "54=8|38=1|40=P|",
    "OFFER": "54=6|38=20|40=2|44=10.00|",
    "TAKER": "54=1|38=4|40=K|",
    "SELF": "54=1|38=1|40=2|44=10.00|2964=100|",
}
"""The orders of continuous trading by ClOrdID, in the order of their entry."""


class Tour:
    """The clients of the three ports. Each step waits for a message that shows its effect."""

    def __init__(self, running: Venue, version: Version, dialect: Dialect) -> None:
        self._running, self._version, self._dialect = running, version, dialect
        self._has_4_4_requests = version is not Version.FIX_4_2

    async def run(self) -> dict[str, list[Frame]]:
        """Return the messages that each session received. Each ends with a resend of all that can be resent."""
        await self._command(day_end_at(0), LimitSet("remembered_trades", 10), stream="refdata")
        self.trader = await self._log_on("ACME-1", orders_at_logon=True)
        self.copy, self.feed = await self._log_on("ACME-DC", feed_heartbeat_s=1), await self._log_on("ACME-MD")
        await self._subscribe()
        await self._trade()
        await self._change_orders()
        await self._hold_auction()
        await self._end_day()
        await self._close_out()
        await self._query_drop_copy()
        received = {}
        for client in (self.trader, self.copy, self.feed):
            await _ask(client, "R", "131=QUOTE|146=1|55=ALFA|", "35=j|")
            await _ask(client, "1", "", "35=3|")
            await _ask(client, "2", "7=1|16=0|", "|43=Y|")
            await client.until("|371=112|")
            await client.heartbeat("END")
            await client.log_off()
            frames = re.findall(r"8=FIX.*?\x0110=\d{3}\x01", client.received.decode("latin-1"), re.DOTALL)
            received[client.comp_id] = [_split(frame) for frame in frames]
        return received

    async def _log_on(self, name: str, **options: object) -> FixClient:
        session = self._running.session(name)
        session.entry = structs.replace(session.entry, dialect=self._dialect.value, **options)
        client = await self._running.connect(name)
        client.begin_string = self._version.begin_string
        await client.log_on("98=0|108=30|141=Y|554=demo|" + "1137=9|" * (self._version is Version.FIX_5_0_SP2))
        await client.until("35=A|")
        return client

    async def _command(self, *commands: Payload, stream: str = "operator") -> None:
        await self._running.command("sym-1", stream, [*map(encode, commands)])

    async def _request(self, msg_type: str, cl_ord_id: str, terms: str) -> list[str]:
        body = f"11={cl_ord_id}|55=ALFA|60={utc_now()}|{terms}"
        return await _ask(self.trader, msg_type, body, f"|11={cl_ord_id}|")

    async def _request_book(self, request_id: str, terms: str) -> None:
        types = next(field.values for field in fields(self._version, self._dialect) if field.number == 269)
        body = f"262={request_id}|{terms}267={len(types)}|{''.join(f'269={it}|' for it in types)}146=1|55=ALFA|"
        await _ask(self.feed, "V", body, f"|262={request_id}|")

    async def _subscribe(self) -> None:
        await self._request_book("BOOK", "263=1|264=0|265=1|")
        await self._request_book("DEEP", "263=1|264=9999999|265=1|")
        await _ask(self.feed, "e", "324=STATUS|55=ALFA|263=1|", "35=f|")
        await _ask(self.feed, "g", "335=SESSION|263=1|", "35=h|")
        await _ask(self.feed, "e", "324=UNKNOWN|55=NONE|263=0|", "35=j|")
        if self._has_4_4_requests:
            await _ask(self.feed, "x", "320=LIST|559=4|", "35=y|")

    async def _trade(self) -> None:
        """Enter ORDERS, which trade twice, then correct the first trade and bust it."""
        answers = {name: (await self._request("D", name, terms))[-1] for name, terms in ORDERS.items()}
        await self.feed.until("|269=2|")
        cause = int(values([answers["TAKER"]], 37)[0].rpartition("-")[2])
        for price, quantity, action in (("9.99", "3", 1), (None, "0", 2)):
            await self._command(amend_trade(cause, price=price, quantity=quantity, who="ana", why="error"))
            await self.feed.until(f"|279={action}|269=2|")
        await self._command(CancelOnBehalf(int(values([answers["DATE"]], 37)[0].rpartition("-")[2]), "ana", ""))

    async def _change_orders(self) -> None:
        await self._request("G", "REPLACE", "41=TIME|54=1|38=8|40=2|44=9.21|")
        await self._request("F", "CANCEL", "41=REPLACE|54=1|")
        await self._request("F", "TOOLATE", "41=REPLACE|54=1|")
        await self._request("G", "NOORDER", "37=sym-1-0|54=1|40=2|")
        for cl_ord_id in ("GTC", "IOC", "NEVERSENT"):
            await _ask(self.trader, "H", f"11={cl_ord_id}|55=ALFA|54=1|", f"|11={cl_ord_id}|")
        if self._has_4_4_requests:
            await _ask(self.trader, "AF", "584=ALL|585=7|", "|584=ALL|911=")
            await _ask(self.trader, "AF", "584=PRODUCT|585=3|", "|584=PRODUCT|")

    async def _hold_auction(self) -> None:
        await self._command(phase_set(TradingPhase.CLOSING_AUCTION, who="ana"))
        await self._running.command("sym-1", "clock", [TICK_PAYLOAD])
        await self.feed.until("|330=")
        await self._request_book("AUCTION", "263=0|264=0|")
        await self._command(phase_set(TradingPhase.CLOSED, who="ana"))
        await self.feed.until("|326=18|")
        await self._request_book("CLOSED", "263=0|264=0|")

    async def _end_day(self) -> None:
        self._running.passed_ns = A_DAY
        await self._running.command("sym-1", "clock", [TICK_PAYLOAD])
        await self.trader.until("|378=1|")
        await self._command(InstrumentHalted("ALFA", "ana", ""))
        await self.feed.until("|326=2|")
        await self._request_book("NEXTDAY", "263=0|264=0|")
        if self._has_4_4_requests:
            await self._request("q", "SYMBOL", "530=1|")
            await self._request("q", "PRODUCT", "530=3|")
        await self._request("F", "LAST", "41=NEVERSENT|54=1|")
        await self.copy.until("|11=LAST|")

    async def _close_out(self) -> None:
        """Have the venue sell for the killed ACME: an order that it has not sent, a fill and a cancel."""
        await self._command(kill_switch_set(KillScope.PARTICIPANT, "ACME", who="ana"))
        await self._command(phase_set(TradingPhase.CONTINUOUS, who="ana"))
        await self._command(participant_set("ACME", credit_check=True), stream="refdata")
        buyer = await self._log_on("BOLT-1")
        await _ask(buyer, "D", f"11=BID|55=ALFA|60={utc_now()}|54=1|38=4|40=2|44=9.50|", "|39=0|")
        buyer.close()
        order = "ACME", "close-out:ACME-1", "ALFA", Side.SELL, "9.40", "5", "0"
        await self._command(CloseOut(*order, read_end=2**62, read_at=2**62, who="ana", why=""))
        for client in (self.trader, self.copy):
            reports = [(await client.until("|11=CLOSE-OUT-sym-1-"))[-1] for _ in range(3)]
            assert values(reports, 39) == ["0", "1", "4"] and all("|58=CLOSE_OUT: " in it for it in reports)

    async def _query_drop_copy(self) -> None:
        await _ask(self.copy, "H", "11=MOC|55=ALFA|54=1|", "|11=MOC|")
        await _ask(self.copy, "D", f"11=WRONGPORT|55=ALFA|54=1|60={utc_now()}|38=1|40=1|", "35=j|")
        if self._has_4_4_requests:
            await _ask(self.copy, "AD", "568=TRADES|569=0|", "|912=Y|")
            await _ask(self.copy, "AD", "568=UNMATCHED|569=2|", "35=AQ|")
        if self._has_4_4_requests and self._dialect is Dialect.EXTENDED:
            await _ask(self.copy, "BW", "1346=REPLAY|1347=0|1351=1|1355=sym-1/ACME|1182=1|1183=2|", "|1426=3|")
        await self.copy.until(" tick_age_ms ")


async def _ask(client: FixClient, msg_type: str, body: str, last: str) -> list[str]:
    await client.send(client.frame(msg_type, body))
    return await client.until(last)


def _split(frame: str) -> Frame:
    return [(int(tag), value) for tag, _, value in (field.partition("=") for field in frame.split("\x01")[:-1])]


@cache
def take_tour(version: Version, dialect: Dialect) -> dict[str, list[Frame]]:
    """Return the messages that the venue sends to each session."""

    async def run() -> dict[str, list[Frame]]:
        async with venue(True, market_data_stale_ms=NEVER_STALE_MS) as running:
            return await Tour(running, version, dialect).run()

    return uvloop.run(run())
