"""The kinds of decoder: who runs, restarts and audits them need not know which is which."""

from collections.abc import Callable, Mapping
from functools import partial

from exchange.decoding.decoder import Decoder
from exchange.symbol_partition.matching.matcher import Matcher
from exchange.symbol_partition.projection import ProjectionEntry, kind_of_projection, make_projection
from exchange.symbol_partition.user_partitioner import UserPartitioner

DECODERS: Mapping[str, Callable[[str], Decoder]] = {Matcher.kind: Matcher, UserPartitioner.kind: UserPartitioner}
"""Kind to what makes such a decoder for a partition."""


def decoders_with(projections: Mapping[str, ProjectionEntry]) -> Mapping[str, Callable[[str], Decoder]]:
    """The same, with a venue's projections by name. Each reads one partition, whichever is asked for."""
    return {
        **DECODERS,
        **{kind_of_projection(name): partial(_projection, name, projections[name]) for name in projections},
    }


def _projection(name: str, entry: ProjectionEntry, _: str) -> Decoder:
    return make_projection(name, entry)
