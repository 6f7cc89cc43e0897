"""Checks a Logon's FIX version against the session's config and history. Sans-I/O."""

from ordinal.exchange.records.trading.reference_data import SessionOptions
from ordinal.gateway.fix.dictionary.tags import BY_BEGIN_STRING
from ordinal.gateway.fix.reject_reasons import Reason
from ordinal.gateway.fix.session.events import LogonReceived
from ordinal.gateway.messages.rejects import GatewayRejectReason
from ordinal.gateway.sessions.journal import JournalState


def validate_version(options: SessionOptions, state: JournalState, logon: LogonReceived) -> Reason | None:
    """Return the reject reason if the Logon's FIX version is not allowed.

    Messages can be resent only in their original version, so a change of version needs a sequence reset.
    """
    version = BY_BEGIN_STRING[logon.begin_string.decode()]
    if options.versions and version not in options.versions:
        return GatewayRejectReason.VERSION_NOT_ALLOWED.format(version)
    current = state.wire_format.begin_string
    if current != version.begin_string and not (logon.reset_seq_num or state.is_fresh):
        return GatewayRejectReason.VERSION_CHANGED.format(BY_BEGIN_STRING[current])
    return None
