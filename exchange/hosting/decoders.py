"""The registry of decoder kinds (CONTRIBUTING.md, Adding a decoder)."""

from collections.abc import Mapping

from exchange.clearing.risk.decoder import RiskDecoder
from exchange.clearing.transactor.transactor import Transactor
from exchange.decoding.spec import DecoderSpec, OutputStreams, ReadLevel, SnapshotMode
from exchange.market_data.decoder import MarketDataDecoder
from exchange.records.clearing.credit import BUDGETS, CREDIT, RISK
from exchange.records.clearing.streams import TRANSACTIONS, trades_stream
from exchange.records.partitions import PartitionKind
from exchange.records.platform.projection import projected_user_stream, projection_stream
from exchange.records.trading import heartbeat, market_data, trade_tape
from exchange.symbol_partition.clearing_partitioner import ClearingPartitioner
from exchange.symbol_partition.matching.matcher import Matcher
from exchange.symbol_partition.projection import SCOPE, ProjectionEntry, kind_of_projection, make_projection
from exchange.symbol_partition.user_partitioner import UserPartitioner

DECODERS = (
    DecoderSpec(
        kind=Matcher.kind,
        factory=Matcher,
        input=PartitionKind.SYMBOL,
        outputs=(
            OutputStreams(trade_tape.STREAM),
            OutputStreams(heartbeat.STREAM),
            OutputStreams(BUDGETS, optional=True),
        ),
        start_order=10,
        read_level=ReadLevel.SEQUENCED,
        snapshot_mode=SnapshotMode.FORKED,
    ),
    DecoderSpec(
        kind=UserPartitioner.kind,
        factory=UserPartitioner,
        input=PartitionKind.SYMBOL,
        outputs=(OutputStreams("{source}/*", into=PartitionKind.USER),),
        start_order=20,
    ),
    DecoderSpec(
        kind=Transactor.kind,
        factory=Transactor,
        input=PartitionKind.CLEARING,
        outputs=(OutputStreams(TRANSACTIONS),),
        start_order=10,
        read_level=ReadLevel.SEQUENCED,
        snapshot_mode=SnapshotMode.FORKED,
    ),
    DecoderSpec(
        kind=ClearingPartitioner.kind,
        factory=ClearingPartitioner,
        input=PartitionKind.SYMBOL,
        outputs=(OutputStreams(trades_stream("{source}"), into=PartitionKind.CLEARING),),
        start_order=20,
        batched=True,
    ),
    DecoderSpec(
        kind=RiskDecoder.kind,
        factory=RiskDecoder,
        input=PartitionKind.CLEARING,
        outputs=(OutputStreams(RISK, optional=True), OutputStreams(CREDIT, into=PartitionKind.SYMBOL, optional=True)),
        start_order=20,
        batched=True,
        required=False,
    ),
    DecoderSpec(
        kind=MarketDataDecoder.kind,
        factory=MarketDataDecoder,
        input=PartitionKind.SYMBOL,
        outputs=(OutputStreams(market_data.STREAM, optional=True),),
        start_order=20,
        batched=True,
        snapshot_mode=SnapshotMode.FORKED,
        required=False,
    ),
)
"""The built-in decoders."""


def decoder_specs(projections: Mapping[str, ProjectionEntry]) -> dict[str, DecoderSpec]:
    """Return the built-in decoders and a venue's projections, by kind."""
    configured = (_projection_spec(name, entry) for name, entry in projections.items())
    return {spec.kind: spec for spec in (*DECODERS, *configured)}


def _projection_spec(name: str, entry: ProjectionEntry) -> DecoderSpec:
    pattern = projected_user_stream("*/*", name) if entry.key == SCOPE else projection_stream(entry.partition, name)
    return DecoderSpec(
        kind=kind_of_projection(name),
        factory=lambda _: make_projection(name, entry),
        input=entry.partition,
        outputs=(OutputStreams(pattern, into=entry.into),),
        start_order=30,
    )
