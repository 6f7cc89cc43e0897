"""Detects when a client's FIX engine does not suit the sandbox's options, and suggests the remedy. Sans-I/O."""

from exchange.runtime.times import UtcNs
from gateway.fix.codec.fields import timestamp_text
from gateway.fix.codec.garbled import TLS_HANDSHAKE
from gateway.fix.dictionary.tags import LOGON, LOGOUT, REJECT, Tag
from gateway.messages.dictionary.inbound import VENUE_DICTIONARIES
from ordinal.sandbox.wire import DUPLICATE_TEXT, Frame

_SUPPORTED = b"use FIX.4.2, FIX.4.4, or FIXT.1.1 with FIX 5.0, 5.0 SP1 or 5.0 SP2"
_FIX_5_0_VERSIONS = (b"7", b"8", b"9")
_REPLY_TAGS = {
    Tag.TARGET_COMP_ID: Tag.SENDER_COMP_ID,
    Tag.SENDER_COMP_ID: Tag.TARGET_COMP_ID,
    Tag.TARGET_SUB_ID: Tag.SENDER_SUB_ID,
    Tag.SENDER_SUB_ID: Tag.TARGET_SUB_ID,
}
"""The CompIDs and SubIDs, each with the tag that it has in a reply."""
_REQUIRED_TAG_MISSING = b"1"


def refuse_version(logon: Frame, now_ns: UtcNs) -> Frame | None:
    """Return the Logout for a Logon in an unsupported FIX version, or None if the version is supported.

    The Logout uses the client's own version, because its engine would discard a message in any other.
    """
    if logon.msg_type != LOGON:
        return None
    if logon.begin_string not in VENUE_DICTIONARIES:
        version = b"BeginString(8)=%b" % logon.begin_string[:32]
    elif logon.begin_string == b"FIXT.1.1" and logon.find(Tag.DEFAULT_APPL_VER_ID) not in _FIX_5_0_VERSIONS:
        version = b"DefaultApplVerID(1137)=%b" % (logon.find(Tag.DEFAULT_APPL_VER_ID)[:32] or b"none")
    else:
        return None
    names = [(reply, value) for tag, reply in _REPLY_TAGS.items() if (value := logon.find(tag))]
    time = timestamp_text(now_ns).partition(b".")[0]  # FIX 4.0 and 4.1 have no fractions of a second
    header = (Tag.MSG_TYPE, LOGOUT), *names, (Tag.MSG_SEQ_NUM, b"1"), (Tag.SENDING_TIME, time)
    return Frame(logon.begin_string, [*header, (Tag.TEXT, b"%b is not supported; %b" % (version, _SUPPORTED))])


def find_remedy(data: bytes, frame: Frame | None) -> str:
    """Return advice if a client's input shows that it needs another sandbox option. `frame` is None if garbled."""
    if frame is None:
        return "the client uses TLS; start the sandbox with --tls" if data.startswith(TLS_HANDSHAKE) else ""
    tag = frame.find(Tag.REF_TAG_ID) if frame.msg_type == REJECT else b""
    if tag == Tag.LAST_UPDATE_TIME and frame.find(Tag.SESSION_REJECT_REASON) == _REQUIRED_TAG_MISSING:
        return "the client requires tag 779, as QuickFIX does; start the sandbox without --dialect"
    if tag in (Tag.LAST_UPDATE_TIME, Tag.MASS_CANCEL_REJECT_REASON):
        remedy = "start the sandbox with --dialect quickfixj for QuickFIX/J, or --dialect quickfixn for QuickFIX/n"
        return f"the client rejects tag {tag.decode()}; {remedy}"
    if tag in (Tag.EXEC_RESTATEMENT_REASON, Tag.TRADE_REQUEST_RESULT):
        return f"the client rejects tag {tag.decode()}, as QuickFIX/n does; start the sandbox with --dialect quickfixn"
    return ""


def suggest_reset(frame: Frame, reset_command: str) -> Frame:
    """Add advice to the reject of a duplicate ClOrdID.

    Sample clients often get this reject, because they number their orders from 1 in every run.
    """
    text = frame.find(Tag.TEXT)
    if not text.startswith(DUPLICATE_TEXT):
        return frame
    text += f"; send a new one, or forget all orders with `{reset_command}`".encode()
    return Frame(frame.begin_string, [(tag, text if tag == Tag.TEXT else value) for tag, value in frame.fields])
