"""Frames on internal sockets: a length, a type, a body (architecture, streams).

The body of a control frame is one msgpack array. The other frames carry data that is already encoded: PUBLISH carries
runs, and BLOCK, RECORDS, LOG and BLOCKS carry blocks.
"""

import hashlib
import hmac
import struct
from enum import IntEnum
from typing import Any, ClassVar

import msgpack
import msgspec

from exchange.records.positions import Position
from exchange.streams.local.protocol.block import BlockHeader, Run

PROTOCOL_VERSION = 8
_FRAME = struct.Struct("<IB")
FRAME_HEADER_SIZE = _FRAME.size
_PUBLISH = struct.Struct("<IBHI")
_BLOCK = struct.Struct("<IBIQ")
_RECORDS = struct.Struct("<IBIB")
PUBLISH_BODY = struct.Struct("<HI")
BLOCK_BODY = struct.Struct("<IQ")
RECORDS_BODY = struct.Struct("<IB")
_encode_reply = msgspec.msgpack.Encoder().encode

LOG_BATCH_BYTES = 512 * 1024
"""The target size of a frame of blocks that is sent to or from a committer.

Blocks are never split, so the last block may take the frame beyond this size.
"""


HISTORY_REMOVED = "history_removed"
"""FAILED code for a READ of records that retention has removed."""
HISTORY_LOST = "history_lost"
"""FAILED code for a READ of records whose loss was accepted."""
HISTORY_DAMAGED = "history_damaged"
"""FAILED code for a READ of records that are damaged on disk."""


class FrameType(IntEnum):
    """The type of a frame. Types below 64 are requests, and the others are replies and notifications.

    Types 32 to 63 go from a sequencer to its extra committers, which reply with types 96 and above. The rest are used
    between clients and the sequencer.
    """

    HELLO = 1
    OPEN = 2
    PUBLISH = 3
    SUBSCRIBE = 4
    READ = 5
    STATE = 6
    IGNORE = 7
    OWN = 8
    YIELD = 9
    RECLAIMED = 10
    LEAVE_GROUP = 11

    READ_LOG = 32
    FOLLOW = 33
    BLOCKS = 34

    GREETING = 64
    WELCOME = 65
    OPENED = 66
    SUBSCRIBED = 67
    BLOCK = 68
    PROGRESS = 69
    LEVELS = 70
    RECORDS = 71
    GAP = 72
    FAILED = 73
    REJECTED = 74
    STATE_REPLY = 75
    TRUNCATED = 76
    FENCED_OUT = 77
    APPENDED = 78
    WANTED = 80

    LOG_STATE = 96
    LOG = 97
    SYNCED = 98


class PassedRuns(msgspec.Struct, frozen=True, gc=False):
    """A PUBLISH frame that is passed in memory."""

    kind: ClassVar[int] = int(FrameType.PUBLISH)
    partition: int
    epoch: int
    runs: list[Run]


class PassedBlock(msgspec.Struct, frozen=True, gc=False):
    """A BLOCK frame that is passed in memory.

    The sequencer has skipped the positions from `since` up to the block's first position for this reader.
    """

    kind: ClassVar[int] = int(FrameType.BLOCK)
    subscription: int
    since: Position
    header: BlockHeader
    runs: list[Run]


Frame = bytes | PassedRuns | PassedBlock
"""A frame to send. Only in-memory connections carry the two unencoded types."""
ReceivedFrame = tuple[int, Any]
"""A frame's type and body. The body is bytes, or a PassedRuns or PassedBlock on an in-memory connection."""


class ProtocolError(ValueError):
    """A peer violated the protocol. It is rejected with this message, and other peers are unaffected."""


def control_frame(kind: FrameType, *fields: Any) -> bytes:
    """Encode a frame whose body is one msgpack array."""
    body: bytes = msgpack.packb(fields)
    return _FRAME.pack(1 + len(body), kind) + body


def reply_frame(kind: FrameType, reply: msgspec.Struct) -> bytes:
    """Encode a control frame from one of the bodies in `replies`."""
    body = _encode_reply(reply)
    return _FRAME.pack(1 + len(body), kind) + body


def publish_frame(partition: int, epoch: int, runs: bytes) -> bytes:
    """Encode a PUBLISH frame with the encoded runs of one partition, produced in `epoch`."""
    return _PUBLISH.pack(7 + len(runs), FrameType.PUBLISH, partition, epoch) + runs


def block_frame(subscription: int, since: int, block: bytes) -> bytes:
    """Encode a BLOCK frame.

    The sequencer has skipped the positions from `since` up to the block's first position for this reader.
    """
    return _BLOCK.pack(13 + len(block), FrameType.BLOCK, subscription, since) + block


def records_frame(request: int, last: bool, blocks: bytes) -> bytes:
    """Encode the reply to a READ. `blocks` hold only the requested stream's records.

    `last` is True if they reach the stream's current end.
    """
    return _RECORDS.pack(6 + len(blocks), FrameType.RECORDS, request, last) + blocks


def log_frame(kind: FrameType, blocks: bytes) -> bytes:
    """Encode a LOG or BLOCKS frame with unmodified log blocks."""
    return _FRAME.pack(1 + len(blocks), kind) + blocks


def control_fields(body: bytes, min_fields: int) -> tuple[Any, ...]:
    """Decode a control frame. Raises ProtocolError unless it is an array of at least `min_fields` fields."""
    try:
        fields = msgpack.unpackb(body, use_list=False)
    except Exception as error:  # msgpack has many exception types for malformed input
        raise ProtocolError(f"a control frame is not msgpack: {type(error).__name__}") from error
    if type(fields) is not tuple or len(fields) < min_fields:
        raise ProtocolError("a control frame has too few fields")
    return fields


def typed_fields(body: bytes, *types: type | tuple[type, ...]) -> tuple[Any, ...]:
    """Decode the leading fields of a control frame, one for each of `types`.

    Raises ProtocolError for a wrong type or a negative integer.
    """
    fields = control_fields(body, len(types))[: len(types)]
    for index, (value, allowed) in enumerate(zip(fields, types, strict=True)):
        if type(value) not in (allowed if isinstance(allowed, tuple) else (allowed,)):
            raise ProtocolError(f"field {index} of a control frame is a {type(value).__name__}")
        if type(value) is int and value < 0:
            raise ProtocolError(f"field {index} of a control frame is negative")
    return fields


class FrameSplitter:
    """Splits a byte stream into frames, regardless of fragmentation."""

    def __init__(self, frame_bytes: int) -> None:
        self._limit = frame_bytes
        self._parts: list[bytes] = []
        self._have = 0
        self._need = FRAME_HEADER_SIZE

    def feed(self, data: bytes) -> list[tuple[int, bytes]]:
        """Return (type, body) for each frame completed by `data`.

        Raises ProtocolError if a frame's length is 0 or over the limit.
        """
        buffer = data
        if self._parts:
            self._parts.append(data)
            self._have += len(data)
            if self._have < self._need:
                return []
            buffer, self._parts = b"".join(self._parts), []
        frames = []
        start, size = 0, len(buffer)
        self._need = FRAME_HEADER_SIZE
        while size - start >= FRAME_HEADER_SIZE:
            length, kind = _FRAME.unpack_from(buffer, start)
            if not 1 <= length <= self._limit:
                raise ProtocolError(f"a frame of {length} bytes is outside 1 to frame_bytes {self._limit}")
            stop = start + 4 + length
            if stop > size:
                self._need = 4 + length
                break
            frames.append((kind, buffer[start + FRAME_HEADER_SIZE : stop]))
            start = stop
        if start < size:
            self._parts, self._have = [buffer[start:]], size - start
        return frames


def proof_of_secret(secret: str, nonce: bytes, process: str) -> bytes:
    """Return the HMAC with which a TCP peer proves that it knows the shared secret."""
    return hmac.new(secret.encode(), nonce + process.encode(), hashlib.sha256).digest()
