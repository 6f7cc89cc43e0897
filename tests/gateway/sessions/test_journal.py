"""The size of session journal records."""

from exchange.records.platform.session_journal import MessagesSent, decode_journal_record
from gateway.fix.session.sent_messages import AdministrativeSent, ReportsSent, StoredMessageSent
from gateway.sessions.journal import JournalState, SessionJournal, recover


def test_large_report_batch_is_split_across_records() -> None:
    """This happens when a mass cancel ends 100,000 orders."""
    journal = SessionJournal(JournalState(1), 0, 1)
    starts = range(0, 100_000, 4_000)
    sent = [ReportsSent(1 + start, 5, 0, range(2**40 + start, 2**40 + start + 4_000), False) for start in starts]
    payloads = journal.record_used(sent, ["sym-1/ACME"])
    assert max(map(len, payloads)) < 70_000
    records = [record for record in map(decode_journal_record, payloads) if isinstance(record, MessagesSent)]
    positions = [position for record in records for run in record.runs for position in run.positions]
    assert positions == list(range(2**40, 2**40 + 100_000))
    state, _, _ = recover(payloads)
    assert (state.next_out, state.read) == (100_001, {"sym-1/ACME": 2**40 + 100_000})


def test_transient_messages_are_not_tracked_one_by_one() -> None:
    journal = SessionJournal(JournalState(1), 0, 1)
    for number in range(1, 3_001):
        sent = StoredMessageSent(number, number, b"3", b"") if number == 500 else AdministrativeSent(number, number)
        journal.record_used([sent], [])
    assert len(journal._unacked) < 100
    journal.acknowledge(500)
    assert (journal.state.acked_seq_num, journal.state.last_application) == (500, 500)
