"""Compares what the members and the ledger saw with the replayed streams."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal

from exchange.records.positions import Record
from exchange.records.trading import trade_tape
from exchange.records.trading.order_entry import Side, decode_order_stream, is_request, unwrap
from ordinal.client.ledger import connect
from tests.cluster.members import FailoverClient
from tests.kit.cluster import until_clear
from tests.kit.members import ReportBody

_RESEND_TAGS = (b"9", b"10", b"43", b"52", b"122")
"""The fields in which a resent message differs from the original."""


def list_sequenced_orders(records: Iterable[Record]) -> dict[str, list[str]]:
    """Return the ClOrdIDs in the order streams, by session. They include the orders that were rejected.

    The sessions of member tokens are left out.
    """
    orders: dict[str, list[str]] = {}
    for record in records:
        is_fix_session = record.stream.startswith("orders/") and "@" not in record.stream
        if is_fix_session and is_request(request := unwrap(decode_order_stream(record.payload))):
            orders.setdefault(record.stream.rpartition("/")[2], []).append(request.cl_ord_id)
    return orders


def check_reports(client: FailoverClient, expected: Mapping[str, list[ReportBody]]) -> None:
    """Check that a client received each user stream's reports once and in order, and nothing else."""
    stream_of = {report: stream for stream, reports in expected.items() for report in reports}
    received: dict[str, list[ReportBody]] = {}
    for report in client.received:
        assert report in stream_of, f"{client.comp_id} received a report that is not in the log: {report}"
        received.setdefault(stream_of[report], []).append(report)
    for stream, reports in expected.items():
        assert received.get(stream) == reports, f"{client.comp_id}, {stream}"
    assert client.rejected == []


def check_seq_nums(client: FailoverClient) -> None:
    """Check that no MsgSeqNum was used for two messages, on any of a session's connections."""
    originals: set[bytes] = set()
    messages: dict[bytes, dict[bytes, bytes]] = {}
    for fields in client.read_venue_messages():
        number = fields[b"34"]
        if fields.get(b"43") != b"Y":
            assert number not in originals, f"{client.comp_id}: MsgSeqNum {number} was sent twice"
            originals.add(number)
        if fields[b"35"] != b"4":  # a gap fill stands in for other messages
            content = {tag: value for tag, value in fields.items() if tag not in _RESEND_TAGS}
            assert messages.setdefault(number, content) == content, client.comp_id
    assert len(messages) >= len(client.received)


def sum_trades(records: Iterable[Record]) -> dict[tuple[str, str], Decimal]:
    """Return the non-zero balances that result from the trades on the tapes, by (participant, asset)."""
    totals: Counter[tuple[str, str]] = Counter()
    tape = (trade_tape.decode_tape(record.payload) for record in records if record.stream == trade_tape.STREAM)
    for trade in tape:
        if isinstance(trade, trade_tape.Trade):
            for half in (trade.maker, trade.taker):
                bought = trade.quantity if half.attributes.side == Side.BUY else -trade.quantity
                totals[half.participant, trade.symbol] += Decimal(bought)
                totals[half.participant, "USD"] -= bought * trade.price * Decimal("0.01")
    return {key: total for key, total in totals.items() if total}


async def check_ledgers(urls: Sequence[str], expected: Mapping[tuple[str, str], Decimal]) -> None:
    """Check the balances at every ledger service, once the last trades have cleared."""

    async def find_difference() -> object:
        for url in urls:
            async with connect(url, "demo") as ledger:
                totals = {
                    (account, asset): Decimal(balance.total)
                    for account in (await ledger.list_accounts()).items
                    for asset, balance in (await ledger.get_balances(account)).balances.items()
                    if Decimal(balance.total)
                }
            if totals != expected:
                return f"{url}: {totals} != {expected}"
        return None

    await until_clear(find_difference)
