"""Configures the FIX engine for the venue's side of a session."""

from collections.abc import Iterable
from functools import partial

from gateway.fix.codec.fields import Fields, encode_tags
from gateway.fix.dictionary.data_dictionary import DataDictionary
from gateway.fix.dictionary.tags import Tag
from gateway.fix.reject_reasons import Reason, SessionRejectReason
from gateway.fix.session.handshake import describe_invalid_option
from gateway.fix.session.session import Session
from gateway.fix.session.settings import DEFAULT_LIMITS, Limits, SessionSettings
from gateway.fix.session.state import SequenceState
from gateway.messages.dictionary.inbound import (
    VALUE_DEPENDENT_TAGS,
    VENUE_DICTIONARIES,
    application_message,
    validate_extra_tag,
)
from gateway.messages.dictionary.translation import translation_to
from gateway.messages.dictionary.wire_format import CANONICAL, Dialect, WireFormat
from gateway.messages.rejects import GatewayRejectReason


def create_session(
    venue_comp_id: bytes,
    member_comp_id: bytes,
    application_types: frozenset[bytes],
    numbers: SequenceState = SequenceState(),  # noqa: B008
    limits: Limits = DEFAULT_LIMITS,
    wire_format: WireFormat = CANONICAL,
    *,
    ignored_tags: Iterable[int] = (),
    echo_tags: Iterable[int] = (),
    allow_sequence_reset: bool = True,
    ack_interval_s: int = 0,
) -> Session:
    """Create a session with the venue's dictionary and policy.

    `numbers` are the sequence numbers to start from. `echo_tags` are the extra tags that an order or replace may carry,
    and that its reports echo. See SessionSettings for the other settings.
    """
    echoed = encode_tags(echo_tags)
    ignored = frozenset((*encode_tags(ignored_tags), *echoed))
    translation = translation_to(wire_format)
    settings = SessionSettings(
        venue_comp_id,
        member_comp_id,
        VENUE_DICTIONARIES[wire_format.begin_string.encode()],
        application_types=application_types,
        limits=limits,
        time_decimals=wire_format.decimals,
        ignored_tags=ignored,
        allow_sequence_reset=allow_sequence_reset,
        repeats_unacked=True,
        ack_interval_s=ack_interval_s,
        send_last_processed=wire_format.dialect == Dialect.EXTENDED,
        translate=None if translation is None else translation.translate,
        policy=_VenuePolicy(wire_format, echoed),
    )
    return Session(settings, numbers)


def wire_format_of(session: Session) -> WireFormat:
    """Return the wire format that `create_session` was given."""
    policy = session.settings.policy
    assert isinstance(policy, _VenuePolicy)
    return policy.wire_format


class _VenuePolicy:
    """The venue's rules for Logons and order tags. See SessionPolicy."""

    value_dependent_tags = VALUE_DEPENDENT_TAGS

    def __init__(self, wire_format: WireFormat, echo_tags: tuple[bytes, ...]) -> None:
        self.wire_format = wire_format
        self.create_message = partial(application_message, echoed=echo_tags)

    def validate_undefined_tag(
        self, dictionary: DataDictionary, msg_type: bytes, tag: bytes
    ) -> SessionRejectReason | None:
        """Return the reason to reject a tag that the dictionary lacks, or None. See `validate_extra_tag`."""
        return validate_extra_tag(dictionary.begin_string, msg_type, tag)

    def validate_logon(self, fields: Fields, first: Fields | None) -> Reason | None:
        """Apply the venue's rules to a Logon. For a mid-session Logon, `first` is the connection's first Logon."""
        if fields.get(Tag.TEST_MESSAGE_INDICATOR) == b"Y":
            return GatewayRejectReason.TEST_MESSAGE.format()
        if fields.get(Tag.TEST_MESSAGE_INDICATOR, b"N") != b"N":
            return describe_invalid_option("TestMessageIndicator", Tag.TEST_MESSAGE_INDICATOR, fields, "N")
        if fields.get(Tag.CANCEL_ON_DISCONNECT, b"N") not in (b"Y", b"N"):
            return describe_invalid_option("CancelOnDisconnect", Tag.CANCEL_ON_DISCONNECT, fields, "Y or N")
        if first is None:
            return None
        # A mid-session Logon may not change the password, because only a connection's first Logon is authenticated.
        if Tag.NEW_PASSWORD in fields:
            return GatewayRejectReason.PASSWORD_CHANGE_NOT_ALLOWED.format(detail="connect again to change it")
        if fields.get(Tag.CANCEL_ON_DISCONNECT) not in (None, first.get(Tag.CANCEL_ON_DISCONNECT)):
            allowed = "the value in the first Logon of the connection"
            return describe_invalid_option("CancelOnDisconnect", Tag.CANCEL_ON_DISCONNECT, fields, allowed)
        return None
