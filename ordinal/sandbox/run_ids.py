"""Makes a sandbox's IDs unique across resets and processes.

The venue derives its IDs from log positions, and every run of a sandbox starts a new log. Clients therefore see the
partition's name with a suffix: the order `sym-1-812` of the log is `sym-1.mjr2x0k7a9f-812` on the wire.

An ID without a log position, such as that of a FIX-only order or the `{id}` of a template, comes from `new_id`.
"""

import itertools
import secrets
import string
import time
from operator import itemgetter

from exchange.records.trading.entities import DEFAULT_SYMBOL_PARTITION
from gateway.fix.dictionary.tags import DATA_TAGS, Tag
from ordinal.sandbox.wire import Frame

_PARTITION = DEFAULT_SYMBOL_PARTITION.encode()
_ID_START, _STREAM_START = _PARTITION + b"-", _PARTITION + b"/"
_DIGITS = string.digits + string.ascii_lowercase
_RANDOM_DIGITS = 3
_UNCHANGED_TAGS = frozenset(
    (
        Tag.SENDER_COMP_ID,
        Tag.TARGET_COMP_ID,
        Tag.ACCOUNT,
        Tag.CL_ORD_ID,
        Tag.ORIG_CL_ORD_ID,
        Tag.SYMBOL,
        Tag.SECURITY_ID,
        *DATA_TAGS.values(),
    )
)
"""The tags that never get the suffix: values that the client chooses, and data fields, whose length is declared."""
_COUNTED_IDS = {b"BX": Tag.APPL_RESPONSE_ID, b"BY": Tag.APPL_REPORT_ID}
"""By MsgType, the IDs that derive from sequence numbers: ApplResponseID(1353) and ApplReportID(1356)."""


def create_suffix() -> str:
    """Return a new suffix. It has the time in milliseconds, and random digits for sandboxes that start together."""
    number, digits = time.time_ns() // 1_000_000, [secrets.choice(_DIGITS) for _ in range(_RANDOM_DIGITS)]
    while number:
        number, digit = divmod(number, len(_DIGITS))
        digits.append(_DIGITS[digit])
    return "." + "".join(reversed(digits))


_PROCESS_PREFIX = create_suffix().removeprefix(".").upper().encode()
_COUNTER = itertools.count(1)


def new_id() -> bytes:
    """Return an ID that no sandbox has used, whether before a reset or in another process."""
    return b"%b-%d" % (_PROCESS_PREFIX, next(_COUNTER))


class RunIds:
    """Converts between the log's IDs and those of the clients. `suffix` is empty for a log of release 1.0."""

    def __init__(self, suffix: str) -> None:
        self.suffix = suffix
        self._suffix = suffix.encode()
        self._named = _PARTITION + self._suffix
        self._id_start, self._stream_start = self._named + b"-", self._named + b"/"

    def present(self, identifier: str) -> str:
        """Return an ID of the log as the clients know it."""
        return self._add_suffix(identifier.encode()).decode()

    def to_client(self, frame: Frame) -> Frame:
        """Add the suffix to each ID in a message, and to a drop copy's ApplIDs, whose numbers also restart."""
        fields = [
            (tag, value if value.find(_PARTITION) < 0 or tag in _UNCHANGED_TAGS else self._add_suffix(value))
            for tag, value in frame.fields
        ]
        if counted := _COUNTED_IDS.get(frame.msg_type):
            fields = [(tag, value + self._suffix if tag == counted else value) for tag, value in fields]
        return Frame(frame.begin_string, fields)

    def to_venue(self, frame: Frame) -> Frame:
        """Remove this run's suffix. An ID from another run keeps its suffix, so the venue treats it as unknown."""
        named = self._named
        if named not in b"\x01".join(map(itemgetter(1), frame.fields)):  # as in most requests
            return frame
        fields = [
            (tag, value.replace(named, _PARTITION) if named in value and tag not in _UNCHANGED_TAGS else value)
            for tag, value in frame.fields
        ]
        return Frame(frame.begin_string, fields)

    def _add_suffix(self, value: bytes) -> bytes:
        return value.replace(_ID_START, self._id_start).replace(_STREAM_START, self._stream_start)
