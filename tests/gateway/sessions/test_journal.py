"""The size of session journal records, and their acknowledgement."""

import pytest

from exchange.records.platform.session_journal import JournalRange, MessagesSent, decode_journal_record
from gateway.fix.session.sent_messages import AdministrativeSent, ReportsSent, StoredMessageSent
from gateway.sessions.journal import JournalState, SessionJournal, recover


def test_large_report_batch_is_split_across_records() -> None:
    """This happens when a mass cancel ends 100,000 orders."""
    journal = SessionJournal(JournalState(1), 0, 1)
    starts = range(0, 100_000, 4_000)
    sent = [
        ReportsSent(
            msg_seq_num=1 + start,
            sending_time=5,
            stream=0,
            positions=range(2**40 + start, 2**40 + start + 4_000),
            poss_resend=False,
        )
        for start in starts
    ]
    payloads = journal.record_used(sent, ["sym-1/ACME"])
    assert max(map(len, payloads)) < 70_000
    records = [record for record in map(decode_journal_record, payloads) if isinstance(record, MessagesSent)]
    positions = [position for record in records for run in record.runs for position in run.positions]
    assert positions == list(range(2**40, 2**40 + 100_000))
    state, _, _ = recover(payloads)
    assert (state.next_out, state.read.to_dict()) == (100_001, {"sym-1/ACME": 2**40 + 100_000})


def test_transient_messages_are_not_tracked_one_by_one() -> None:
    journal = SessionJournal(JournalState(1), 0, 1)
    for number in range(1, 3_001):
        sent = StoredMessageSent(number, number, b"3", b"") if number == 500 else AdministrativeSent(number, number)
        journal.record_used([sent], [])
    assert len(journal._unacked.seq_nums) < 100
    journal.acknowledge(500)
    assert (journal.state.acked_seq_num, journal.state.last_application) == (500, 500)


def journal_of_reports(count: int) -> SessionJournal:
    """Return a journal with one report per record: message 3 is from sym-2, and all others are from sym-1."""
    journal = SessionJournal(JournalState(1), 1, 1)
    for number in range(1, count + 1):
        sent = ReportsSent(
            msg_seq_num=number, sending_time=number, stream=int(number == 3), positions=[10 * number], poss_resend=False
        )
        journal.record_used([sent], ["sym-1/ACME", "sym-2/ACME"])
    return journal


def test_acknowledgement_advances_each_stream_to_its_last_acked_report() -> None:
    journal = journal_of_reports(5)
    journal.acknowledge(2)
    assert (journal.state.acked_position, journal.state.acked_read) == (3, {"sym-1/ACME": 21})
    journal.acknowledge(4)
    assert (journal.state.acked_position, journal.state.acked_read) == (5, {"sym-1/ACME": 41, "sym-2/ACME": 31})


def test_oldest_unacked_records_are_merged_at_the_limit() -> None:
    journal = journal_of_reports(8_193)
    journal.acknowledge(4_096)
    assert (journal.state.acked_seq_num, journal.state.acked_read) == (0, {})
    journal.acknowledge(4_097)
    assert (journal.state.acked_seq_num, journal.state.acked_read) == (4_097, {"sym-1/ACME": 40_971, "sym-2/ACME": 31})


@pytest.mark.parametrize(
    ("acked", "resumes_at", "requeued"), [(0, 0, JournalRange(0, 3)), (1, 11, JournalRange(2, 3)), (2, 21, None)]
)
def test_reset_requeues_exactly_the_unacknowledged_reports(
    acked: int, resumes_at: int, requeued: JournalRange | None
) -> None:
    journal = journal_of_reports(2)
    journal.acknowledge(acked)
    state, _, _ = recover([journal.reset(2)])
    assert (state.read.end("sym-1/ACME"), state.requeued_range) == (resumes_at, requeued)


@pytest.mark.parametrize(("acked", "has_unacked"), [(1, True), (2, False)])
def test_both_owners_know_whether_the_last_report_is_acknowledged(acked: int, has_unacked: bool) -> None:
    journal = journal_of_reports(2)
    journal.acknowledge(acked)
    successor = SessionJournal(journal.state, journal.position, 1)
    assert [it.has_unacked_reports("sym-1/ACME") for it in (journal, successor)] == [has_unacked, has_unacked]


def test_reset_at_the_next_position_is_still_due() -> None:
    journal = journal_of_reports(1)
    assert [len(journal.apply_resets({"sym-1": position})) for position in (0, 0, 1, 1)] == [1, 0, 1, 0]
