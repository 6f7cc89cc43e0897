"""A report that lies exactly on a boundary is neither skipped, nor sent early, nor flagged wrongly."""

import pytest
from msgspec.structs import replace

from exchange.records.trading.user_stream import decode_user_stream
from gateway.sessions.delivery.backlog_reader import BacklogReader, CommitLevels
from tests.kit.fix_client import FixClient, utc_now, values
from tests.kit.in_process_venue import Venue
from tests.kit.waiting import until


async def enter_orders(running: Venue, count: int) -> FixClient:
    """Log on, and enter the orders A0, A1 and so on, each after the report of the previous one."""
    client = await running.logged_on()
    for number in range(count):
        await client.order(f"A{number}", "buy 10 ALFA 9.90")
        await client.frames(1)
    return client


def create_reader(running: Venue) -> tuple[BacklogReader, CommitLevels]:
    """Return a reader of ACME's reports that waits for one committer."""
    dispatcher = running.gateway._dispatchers["user-1"]
    levels = CommitLevels({"sym-1": dispatcher.client})
    return BacklogReader(dispatcher, lambda _: dispatcher, 1, levels), levels


async def test_search_by_time_includes_a_report_of_that_very_time(running: Venue) -> None:
    """A drop copy starts at the result, and never gets an earlier report."""
    await enter_orders(running, 4)
    reader, _ = create_reader(running)
    (stream,) = reader.streams_of("ACME")
    times = [decode_user_stream(payload).transact_time for payload in await reader.read(stream.name, 0, 4)]
    assert [await reader.find_time(stream, time, 1) for time in times] == [0, 1, 2, 3]
    assert [await reader.find_time(stream, time + 1, 1) for time in times] == [1, 2, 3, 4]


async def test_report_waits_while_its_cause_is_the_first_uncommitted_record(running: Venue) -> None:
    reader, levels = create_reader(running)
    assert levels.end("sym-1", 1) == 0  # this subscribes
    client = await enter_orders(running, 1)
    (stream,) = reader.streams_of("ACME")
    (report,) = map(decode_user_stream, await reader.read(stream.name, 0, 1))
    await until(lambda: levels.end("sym-1", 1))
    end = levels.end("sym-1", 1)
    committed, uncommitted = replace(report, cause=end - 1), replace(report, cause=end)
    assert reader.committed_prefix(stream, [committed, uncommitted]) == [committed]
    assert not reader.is_committed(stream)
    await client.order("A1", "buy 10 ALFA 9.90")
    await until(lambda: reader.is_committed(stream))


async def test_first_event_after_a_loss_is_no_possible_duplicate(running: Venue) -> None:
    """A client may discard a report with PossResend(97)."""
    client = await enter_orders(running, 1)
    first_cause = running.sequencer.appenders["sym-1"].end
    running.session().owned.journal.state.poss_resend_below_cause["sym-1"] = first_cause + 1
    await client.send(client.order_frame("OLD", "buy 1 ALFA 9.90") + client.order_frame("NEW", "buy 1 ALFA 9.90"))
    reports = await client.frames(2)
    assert values(reports, 37) == [f"sym-1-{first_cause}", f"sym-1-{first_cause + 1}"]
    assert ["|97=Y|" in report for report in reports] == [True, False]


@pytest.mark.parametrize(("lost_events", "is_flagged"), [(0, False), (1, True)])
async def test_mass_cancel_report_is_a_possible_duplicate_only_within_a_loss(
    running: Venue, lost_events: int, is_flagged: bool
) -> None:
    client = await enter_orders(running, 1)
    cause = running.sequencer.appenders["sym-1"].end
    running.session().owned.journal.state.poss_resend_below_cause["sym-1"] = cause + lost_events
    await client.send(client.frame("q", f"11=M1|530=1|55=ALFA|60={utc_now()}|"))
    *_, summary = await client.until("35=r|")
    assert ("|97=Y|" in summary) == is_flagged


@pytest.mark.parametrize(("next_in", "next_out"), [(9, None), (None, 9)])
async def test_raising_one_sequence_number_keeps_the_reports(
    running: Venue, next_in: int | None, next_out: int | None
) -> None:
    client = await enter_orders(running, 1)
    running.session().owned.renumber(next_in, next_out)
    client.number = next_in or client.number
    await client.send(client.frame("2", "7=2|16=2|"))
    assert values(await client.frames(1), 11) == ["A0"]


async def test_last_durable_record_frees_its_sequence_numbers(running: Venue) -> None:
    """Otherwise a backlog could wait for a journal that has nothing left to sync."""
    await enter_orders(running, 1)
    store = running.session().owned.store
    await until(lambda: store.writer.durable == store.writer.next)
    assert store.count_not_durable() == 0
