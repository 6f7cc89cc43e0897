"""The author and the reason that are recorded with each operator command."""

from dataclasses import dataclass

from exchange.records.codec import MAX_PAYLOAD_BYTES, Payload, encode
from ordinal.api.operator_users import name_own_user
from ordinal.errors import UsageError


@dataclass(frozen=True, slots=True)
class Attribution:
    """The author of a command and the reason for it, stored in each of the command's records."""

    who: str
    why: str


def encode_checked(record: Payload) -> bytes:
    """Encode a record. Raise UsageError if its text is not UTF-8 or it is too long for a matcher."""
    try:
        payload = encode(record)
    except UnicodeEncodeError as error:
        raise UsageError("why: invalid encoding; use UTF-8") from error
    if len(payload) > MAX_PAYLOAD_BYTES:
        raise UsageError(f"why: {len(payload) - MAX_PAYLOAD_BYTES} bytes too long; shorten the text")
    return payload


def build_attribution(by: str | None, why: str) -> Attribution:
    """Attribute a command to this process's Unix user.

    `by` is a name that nobody has verified. It is therefore appended to the reason, and not recorded as the author.
    """
    if by:
        why = f"{why} (by {by})" if why else f"by {by}"
    return Attribution(name_own_user(), why)
