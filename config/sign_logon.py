"""An example of `profile.logon_hook`. Your venue's specification gives the fields, their order and the algorithm."""

import base64
import hmac


def sign_logon(logon: dict[int, str], secret: str) -> dict[int, str]:
    """Return the fields to add to a Logon, given its fields by tag. The recorder adds RawDataLength(95)."""
    # SendingTime, MsgType, MsgSeqNum, SenderCompID, TargetCompID
    text = "\x01".join(logon[tag] for tag in (52, 35, 34, 49, 56))
    signature = hmac.digest(secret.encode(), text.encode(), "sha256")
    return {96: base64.b64encode(signature).decode()}
