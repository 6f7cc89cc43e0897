"""Which version of FIX a session may speak, by its config and by what it has spoken so far. Pure."""

from exchange.records.trading.reference_data import SessionOptions
from gateway.fix.dictionary.version import BY_BEGIN_STRING
from gateway.fix.reject_reasons import SessionRejectReason
from gateway.fix.session.events import LogonReceived
from gateway.sessions.journal import JournalState


def version_fault(options: SessionOptions, standing: JournalState, logon: LogonReceived) -> str:
    """Why a Logon is rejected for its version, as the text of the rejection; empty: it is not.

    What was sent under the present numbers can only be sent again as it was, in the version in which it was.
    """
    version = BY_BEGIN_STRING[logon.begin_string.decode()]
    if options.versions and version not in options.versions:
        return SessionRejectReason.VERSION_NOT_ALLOWED.text(version)
    spoken = standing.wire_format.begin_string
    if spoken != version.begin_string and not (logon.reset_seq_num or standing.is_fresh):
        return SessionRejectReason.VERSION_CHANGED.text(BY_BEGIN_STRING[spoken])
    return ""
