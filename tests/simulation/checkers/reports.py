"""Checks that every member ends up with every report that the log holds for it.

A member's store holds the reports that it acknowledged and those received since it last lost its store, so a missing
report was either never sent or not resent after a reset. A report repeated under a new MsgSeqNum must carry PossResend,
no fill may precede its order's acknowledgement, and no session may end with a sequence number error. A member's
SenderSubID must be returned as TargetSubID.

Latency and unnecessary PossResend flags are not checked.
"""

from tests.simulation.checkers.evidence import Evidence
from tests.simulation.members import is_mass_summary

_SEQ_NUM_ERRORS = ("MSG_SEQ_NUM_TOO_LOW", "VALUE_INCORRECT")


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first missing, duplicated or premature report."""
    for member in evidence.members:
        expected = evidence.reports.get(member.name, set())
        for received in member.received_reports:
            assert received in expected or is_mass_summary(received), (
                f"{member.name} received a report not in the log: {received}"
            )
        stored = member.stored_reports
        for report in expected:
            assert report in stored, f"{member.name}, store {member.store}, lacks {report}"
        assert not member.duplicates, f"{member.name} received a duplicate: {member.duplicates[0]}"
        assert not member.early_fills, f"{member.name} received a fill before the order's ack: {member.early_fills[0]}"
        for report in filter(member.is_solicited, stored if member.desk else ()):
            assert (b"57", member.desk) in report, f"{member.name} received a report without {member.desk!r}: {report}"
        for reason in member.close_reasons:
            assert not reason.startswith(_SEQ_NUM_ERRORS), f"{member.name}, store {member.store}, ended: {reason}"
