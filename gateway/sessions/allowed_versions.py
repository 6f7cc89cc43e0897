"""Which version of FIX a session may speak, by its config and by what it has spoken so far. Pure."""

from exchange.records.trading.reference_data import SessionOptions
from gateway.fix.dictionary.version import BY_BEGIN_STRING
from gateway.fix.reject_reasons import SessionRefusal
from gateway.fix.session.events import LogonReceived
from gateway.sessions.journal import Standing


def version_fault(options: SessionOptions, standing: Standing, logon: LogonReceived) -> str:
    """Why a Logon is refused for its version, as the text of the refusal; empty: it is not.

    What was sent under the present numbers can only be sent again as it was, in the version in which it was.
    """
    version = BY_BEGIN_STRING[logon.begin_string.decode()]
    if options.versions and version not in options.versions:
        return SessionRefusal.VERSION_NOT_ALLOWED.text(version)
    spoken = standing.rendering.begin_string
    if spoken != version.begin_string and not (logon.reset_seq_num or standing.is_fresh):
        return SessionRefusal.VERSION_CHANGED.text(BY_BEGIN_STRING[spoken])
    return ""
