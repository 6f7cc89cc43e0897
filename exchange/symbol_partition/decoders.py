"""The registry of decoder kinds, which lets hosting and audit code treat all decoders alike."""

from collections.abc import Callable, Mapping
from functools import partial

from exchange.decoding.decoder import Decoder
from exchange.symbol_partition.matching.matcher import Matcher
from exchange.symbol_partition.projection import ProjectionEntry, kind_of_projection, make_projection
from exchange.symbol_partition.user_partitioner import UserPartitioner

DECODERS: Mapping[str, Callable[[str], Decoder]] = {Matcher.kind: Matcher, UserPartitioner.kind: UserPartitioner}
"""Maps each decoder kind to a factory that takes a partition name."""


def decoders_with(projections: Mapping[str, ProjectionEntry]) -> Mapping[str, Callable[[str], Decoder]]:
    """Return DECODERS plus the venue's projections. A projection's factory ignores the partition argument."""
    return {
        **DECODERS,
        **{kind_of_projection(name): partial(_make_projection, name, projections[name]) for name in projections},
    }


def _make_projection(name: str, entry: ProjectionEntry, _: str) -> Decoder:
    return make_projection(name, entry)
