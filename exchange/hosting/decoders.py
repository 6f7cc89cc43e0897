"""The registry of decoder kinds (CONTRIBUTING.md, Adding a decoder).

Each factory imports its decoder, so that a process loads only the decoders that it runs.
"""

from collections.abc import Mapping

from exchange.decoding.decoder import Decoder, DecoderSpec, OutputStreams, ReadLevel, SnapshotMode
from exchange.records.ledger.names import TRANSACTIONS, TRANSACTOR, trades_stream
from exchange.records.partitions import PartitionKind
from exchange.records.platform.projection import ProjectionEntry, kind_of_projection, projection_stream
from exchange.records.trading import clock, market_data, trade_tape
from exchange.records.trading.credit import CREDIT
from exchange.records.trading.news import news_stream


def _create_matcher(partition: str) -> Decoder:
    from exchange.matching.matcher import Matcher

    return Matcher(partition)


def _create_user_partitioner(partition: str) -> Decoder:
    from exchange.partitioners.user_partitioner import UserPartitioner

    return UserPartitioner(partition)


def _create_transactor(partition: str) -> Decoder:
    from exchange.ledger.transactor.transactor import Transactor

    return Transactor(partition)


def _create_clearing_partitioner(partition: str) -> Decoder:
    from exchange.partitioners.clearing_partitioner import ClearingPartitioner

    return ClearingPartitioner(partition)


def _create_risk_decoder(partition: str) -> Decoder:
    from exchange.ledger.risk import RiskDecoder

    return RiskDecoder()


def _create_market_data_decoder(partition: str) -> Decoder:
    from exchange.market_data.decoder import MarketDataDecoder

    return MarketDataDecoder(partition)


def _create_projection(name: str, entry: ProjectionEntry) -> Decoder:
    from exchange.partitioners.projection import Projection

    return Projection(name, entry)


MARKET_DATA_INTERVAL_MS = 5
"""The delivery interval of the market data decoders. It limits how often they and the feeds wake in a busy market."""

DECODERS = (
    DecoderSpec(
        kind="matcher",
        factory=_create_matcher,
        input=PartitionKind.SYMBOL,
        outputs=(OutputStreams(trade_tape.STREAM), OutputStreams(clock.HEARTBEAT_STREAM)),
        read_level=ReadLevel.SEQUENCED,
        snapshot_mode=SnapshotMode.FORKED,
    ),
    DecoderSpec(
        kind="partitioner",
        factory=_create_user_partitioner,
        input=PartitionKind.SYMBOL,
        outputs=(
            OutputStreams("{source}/*", into=PartitionKind.USER),
            OutputStreams(news_stream("{source}", "*"), into=PartitionKind.USER),
        ),
    ),
    DecoderSpec(
        kind=TRANSACTOR,
        factory=_create_transactor,
        input=PartitionKind.CLEARING,
        outputs=(OutputStreams(TRANSACTIONS),),
        read_level=ReadLevel.SEQUENCED,
        snapshot_mode=SnapshotMode.FORKED,
    ),
    DecoderSpec(
        kind="clearer",
        factory=_create_clearing_partitioner,
        input=PartitionKind.SYMBOL,
        outputs=(OutputStreams(trades_stream("{source}"), into=PartitionKind.CLEARING),),
        max_interval_ms=None,
    ),
    DecoderSpec(
        kind="risk",
        factory=_create_risk_decoder,
        input=PartitionKind.CLEARING,
        outputs=(OutputStreams(CREDIT, into=PartitionKind.SYMBOL, optional=True),),
        required=False,
    ),
    DecoderSpec(
        kind=market_data.DECODER,
        factory=_create_market_data_decoder,
        input=PartitionKind.SYMBOL,
        outputs=(OutputStreams(market_data.STREAM, optional=True),),
        max_interval_ms=MARKET_DATA_INTERVAL_MS,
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
    return DecoderSpec(
        kind=kind_of_projection(name),
        factory=lambda _: _create_projection(name, entry),
        input=entry.partition,
        outputs=(OutputStreams(projection_stream(entry.partition, name), into=entry.into),),
    )
