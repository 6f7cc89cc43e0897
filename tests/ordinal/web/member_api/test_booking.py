"""When the ledger's state counts as including a member's reports."""

from unittest.mock import Mock

import pytest

from exchange.ledger.service.queries import LedgerQueries
from exchange.records.codec import Payload
from exchange.records.ledger.trades import TradeBusted, TradeCorrected, TradeNotCleared
from exchange.records.trading.entities import Token
from exchange.records.trading.rules import RULES, Rules
from ordinal.web.ledger_api.routes import Context, get_booked
from ordinal.web.member_api.booking import is_booked
from ordinal.web.member_api.reports import ReportedTrades, TradeAmendment
from tests.kit.clearing_partition import TRADE, TRADES, ClearingPartition, book_amendment, funded


def upgrade(partition: ClearingPartition) -> ClearingPartition:
    partition.set_limit("remembered_trades", 10)
    partition.set_limit(RULES, Rules.RELEASE_1_1)
    return partition


def report(time: int, cause: int, number: int = 1, *amendments: int, settled: str | None = None) -> ReportedTrades:
    fill = Mock(cause=cause, trade_number=number, transact_time=time)
    return ReportedTrades(fill, tuple(TradeAmendment(each, time) for each in amendments), settled)


async def includes(partition: ClearingPartition, reported: ReportedTrades, name: str = "sym-1") -> bool:
    partition.restart()
    queries = LedgerQueries(partition.transactor.ledger.state, Mock())
    booked = await get_booked(Context(Token(name="monitor", role="viewer"), queries), Mock(account="ACME"))
    return is_booked({name: reported}, booked)


async def test_a_fill_is_booked_with_its_trade_or_any_later_one_of_its_partition() -> None:
    partition = upgrade(funded())
    now = partition.now
    assert not await includes(partition, report(now, 7))
    partition.trade(cause=7, number=1)
    assert [await includes(partition, report(now, 7, number)) for number in (1, 2)] == [True, False]
    partition.trade(cause=9, buyer="CRUX")
    assert [await includes(partition, report(now, 7, 2), name) for name in ("sym-1", "sym-2")] == [True, False]
    assert not await includes(partition, report(now, 7, settled="ALFA"))  # the position is still open


async def test_each_amendment_counts_once_and_only_for_its_own_parties() -> None:
    partition = upgrade(funded())
    partition.trade(seller="ACME")
    partition.trade(cause=8, buyer="CRUX")
    reported = report(partition.now, 7, 1, 20, 21)
    book_amendment(partition, TradeCorrected, seller="ACME", quantity=2)
    book_amendment(partition, TradeBusted, cause=8, buyer="CRUX")
    assert not await includes(partition, reported)
    book_amendment(partition, TradeBusted, seller="ACME")
    assert await includes(partition, reported)
    partition.trade(cause=30, buyer="CRUX")
    assert [await includes(partition, report(partition.now, 7, 1, 20, it)) for it in (21, 31)] == [True, False]


@pytest.mark.parametrize(("record", "quarantined"), [(TRADE, True), (TradeNotCleared(9), False)])
async def test_no_read_waits_for_a_trade_that_was_quarantined(record: Payload, quarantined: bool) -> None:
    partition = upgrade(funded())
    partition.trade(cause=5)
    reported = report(partition.now, 7)
    partition.tick(1)
    partition.put(TRADES, record, quarantined)
    assert (await includes(partition, reported), await includes(partition, report(partition.now, 10))) == (True, False)


async def test_no_read_waits_for_a_trade_from_before_the_upgrade() -> None:
    partition = funded(Rules.RELEASE_1_0)
    partition.trade()
    reported = report(partition.now, 7)
    partition.tick(1)
    assert await includes(upgrade(partition), reported)
