"""Replays a decoder to compute the output that tests expect, and encodes its snapshots for comparison."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import NamedTuple

import msgspec

from exchange.decoding.decoder import Decoder, Part
from exchange.decoding.runner import DecoderCrashedError
from exchange.records.codec import encode
from exchange.records.positions import Destination, Position, Record, StreamPosition
from exchange.records.trading.rules import LATEST_RULES
from tests.kit.records import rules_set


def with_rules[AnyDecoder: Decoder](decoder: AnyDecoder, rules: int = LATEST_RULES) -> AnyDecoder:
    """Give a new decoder of a symbol partition its rules, without using a position. A log needs `rules_set` instead."""
    decoder.apply(0, "refdata", 0, 0, 0, encode(rules_set(rules)))
    return decoder


class Derived(NamedTuple):
    """One output record and the input position that caused it."""

    partition: str
    stream: str
    stream_position: StreamPosition
    payload: bytes
    cause: Position


def rederive(
    make_decoder: Callable[[], Decoder], records: Iterable[Record], emitted: dict[Destination, int] | None = None
) -> Iterator[Derived]:
    """Yield a decoder's output for `records`, in order.

    By default the decoder is new and the records start at position 0. For a restored decoder, pass its `emitted`
    counts, which are updated in place. Raises DecoderCrashedError for a record that it cannot apply.
    """
    decoder = make_decoder()
    emitted = {} if emitted is None else emitted
    for record in records:
        if not decoder.reads(record.stream):
            continue
        try:
            outputs = decoder.apply(*record)
        except Exception as error:
            raise DecoderCrashedError(record.position, record.stream, error) from error
        for (partition, stream), payload in outputs:
            count = emitted.get((partition, stream), 0)
            emitted[partition, stream] = count + 1
            yield Derived(partition, stream, StreamPosition(count), payload, record.position)


def encode_snapshot(parts: Iterable[Part]) -> bytes:
    """Encode all parts of a snapshot as one canonical byte string."""
    return encode([(part.name, part.immutable, part.encode()) for part in parts])


def decode_snapshot(snapshot: bytes) -> Mapping[str, bytes]:
    """Decode the result of `encode_snapshot` for `Decoder.restore`."""
    return {name: part for name, _, part in msgspec.msgpack.decode(snapshot, type=list[tuple[str, bool, bytes]])}
