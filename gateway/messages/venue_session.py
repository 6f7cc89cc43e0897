"""Configures the FIX engine for the venue's side of a session."""

from collections.abc import Iterable
from typing import Final

from gateway.fix.codec.fields import Fields
from gateway.fix.codec.message_rules import RULES, describe_invalid_option
from gateway.fix.dictionary.tags import CANCEL_ON_DISCONNECT, NEW_PASSWORD
from gateway.fix.dictionary.wire_format import CANONICAL, WireFormat
from gateway.fix.limits import DEFAULT_LIMITS, Limits
from gateway.fix.reject_reasons import Reason
from gateway.fix.session.session import SequenceState, Session, SessionSettings
from gateway.messages.gateway_rejects import GatewayRejectReason

VENUE_DICTIONARIES: Final = RULES
"""The dictionary of inbound messages for each BeginString(8)."""


def create_session(
    venue_comp_id: bytes,
    member_comp_id: bytes,
    application_types: frozenset[bytes],
    numbers: SequenceState = SequenceState(),  # noqa: B008
    limits: Limits = DEFAULT_LIMITS,
    wire_format: WireFormat = CANONICAL,
    *,
    ignored_tags: Iterable[int] = (),
    allow_sequence_reset: bool = True,
    announce_reset: bool = True,
) -> Session:
    """Create a session with the venue's dictionary and policy. See SessionSettings for the arguments."""
    ignored = frozenset(b"%d" % tag for tag in ignored_tags)
    settings = SessionSettings(ignored, allow_sequence_reset, announce_reset, validate_logon_options)
    return Session(venue_comp_id, member_comp_id, application_types, numbers, limits, wire_format, settings)


def validate_logon_options(fields: Fields, first: Fields | None) -> Reason | None:
    """Apply the venue's rules to a Logon. For a mid-session Logon, `first` is the connection's first Logon."""
    if fields.get(b"464") == b"Y":
        return GatewayRejectReason.TEST_MESSAGE.format()
    if fields.get(b"464", b"N") != b"N":
        return describe_invalid_option("TestMessageIndicator", b"464", fields, "N")
    if fields.get(CANCEL_ON_DISCONNECT, b"N") not in (b"Y", b"N"):
        return describe_invalid_option("CancelOnDisconnect", CANCEL_ON_DISCONNECT, fields, "Y or N")
    if first is None:
        return None
    if NEW_PASSWORD in fields:  # a mid-session Logon is not authenticated
        return GatewayRejectReason.PASSWORD_CHANGE_NOT_ALLOWED.format(detail="connect again to change it")
    if fields.get(CANCEL_ON_DISCONNECT) not in (None, first.get(CANCEL_ON_DISCONNECT)):
        allowed = "the value in the first Logon of the connection"
        return describe_invalid_option("CancelOnDisconnect", CANCEL_ON_DISCONNECT, fields, allowed)
    return None
