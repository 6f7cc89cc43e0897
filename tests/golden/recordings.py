"""Golden files: xz-compressed MessagePack that holds stream names and bytes, but no Python names."""

import lzma
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import zip_longest
from pathlib import Path
from typing import Any

import msgpack

from exchange.decoding.decoder import Decoder
from exchange.hosting.decoders import DECODERS
from exchange.ledger.risk import RiskDecoder
from exchange.ledger.transactor.transactor import Transactor
from exchange.market_data.decoder import MarketDataDecoder
from exchange.matching.matcher import Matcher
from exchange.partitioners.clearing_partitioner import ClearingPartitioner
from exchange.partitioners.projection import Projection
from exchange.partitioners.user_partitioner import UserPartitioner
from exchange.records.platform.projection import ProjectionEntry
from exchange.records.positions import Record

DIRECTORY = Path(__file__).parent
SNAPSHOT_INTERVAL = 400
QUARANTINE_INTERVAL = 25

Inputs = Mapping[str, Sequence[Any]]
"""The fields of each input record, by input name."""


def _projection(entry: ProjectionEntry) -> tuple[str, Callable[[], Decoder]]:
    return entry.partition, partial(Projection, "golden", entry)


CASES: Mapping[str, tuple[str, Callable[[], Decoder]]] = {
    **{spec.kind: ("sym-1", partial(spec.factory, "sym-1")) for spec in DECODERS if spec.reads("sym-1")},
    "matcher-aging": ("aging", partial(Matcher, "sym-1")),
    "matcher-limits": ("limits", partial(Matcher, "sym-1")),
    "matcher-prices": ("prices", partial(Matcher, "sym-1")),
    "matcher-retreats": ("retreats", partial(Matcher, "sym-1")),
    "marketdata-retreats": ("retreats", partial(MarketDataDecoder, "sym-1")),
    "matcher-defaults": ("defaults", partial(Matcher, "sym-1")),
    "marketdata-defaults": ("defaults", partial(MarketDataDecoder, "sym-1")),
    "matcher-safe-mode": ("safe-mode", partial(Matcher, "sym-1")),
    "matcher-close-outs": ("close-outs", partial(Matcher, "sym-1")),
    "matcher-order-costs": ("order-costs", partial(Matcher, "sym-1")),
    "partitioner-order-costs": ("order-costs", partial(UserPartitioner, "sym-1")),
    "matcher-full-page": ("full-page", partial(Matcher, "sym-1")),
    "matcher-rewording": ("rewording", partial(Matcher, "sym-1")),
    "matcher-results": ("results", partial(Matcher, "sym-1")),
    "marketdata-results": ("results", partial(MarketDataDecoder, "sym-1")),
    "matcher-listings": ("listings", partial(Matcher, "sym-1")),
    "projection-moves": ("moves", _projection(ProjectionEntry("sym-1", "sym-1", "records", "trade"))[1]),
    "matcher-script": ("script", partial(Matcher, "sym-1")),
    "matcher-messages": ("messages", partial(Matcher, "sym-1")),
    "partitioner-news": ("news", partial(UserPartitioner, "sym-1")),
    "marketdata-news": ("news", partial(MarketDataDecoder, "sym-1")),
    "clearer-listings": ("listings", partial(ClearingPartitioner, "sym-1")),
    "marketdata-listings": ("listings", partial(MarketDataDecoder, "sym-1")),
    **{
        f"{spec.kind}-rulebook": ("rulebook", partial(spec.factory, "sym-1"))
        for spec in DECODERS
        if spec.reads("sym-1")
    },
    "transactor-amendments": ("amendments", partial(Transactor, "clearing")),
    "transactor": ("clearing", partial(Transactor, "clearing")),
    "matcher-credit": ("credit-sym-1", partial(Matcher, "sym-1")),
    "clearer-credit": ("credit-sym-1", partial(ClearingPartitioner, "sym-1")),
    "transactor-credit": ("credit-clearing", partial(Transactor, "clearing")),
    "matcher-contracts": ("contracts-sym-1", partial(Matcher, "sym-1")),
    "clearer-contracts": ("contracts-sym-1", partial(ClearingPartitioner, "sym-1")),
    "marketdata-contracts": ("contracts-sym-1", partial(MarketDataDecoder, "sym-1")),
    "transactor-contracts": ("contracts-clearing", partial(Transactor, "clearing")),
    "risk": ("credit-clearing", RiskDecoder),
    "transactor-freeze": ("freeze", partial(Transactor, "clearing")),
    "transactor-functions": ("functions", partial(Transactor, "clearing")),
    **{
        f"projection-{key}-{partition}": _projection(ProjectionEntry(partition, "user-1", key, value))
        for partition, key, value in (
            ("sym-1", "instrument", "ALFA"),
            ("sym-1", "account", "HOUSE"),
            ("sym-1", "fills_of", "ACME"),
            ("sym-1", "records", "trade"),
            ("user-1", "account", "HOUSE"),
            ("user-1", "fills_of", "ACME"),
        )
    },
}
"""The input name and the decoder of each golden file."""


def path_of(name: str, directory: Path = DIRECTORY) -> Path:
    return directory / f"{name}.msgpack.xz"


def load(name: str, directory: Path = DIRECTORY) -> Any:
    return msgpack.unpackb(lzma.decompress(path_of(name, directory).read_bytes()), use_list=False)


def load_inputs(directory: Path = DIRECTORY) -> Inputs:
    """Return the inputs in the file `inputs`, and those that have a file `input-NAME` of their own."""
    files = (path.name.partition(".")[0] for path in directory.glob("input-*.xz"))
    return load("inputs", directory) | {name.removeprefix("input-"): load(name, directory) for name in files}


def save(name: str, content: object) -> None:
    path_of(name).write_bytes(lzma.compress(msgpack.packb(content)))


def replay(name: str, inputs: Inputs) -> dict[str, Any]:
    """Run a case with the installed code and return the content of its golden file."""
    source, make = CASES[name]
    decoder = make()
    return {"version": decoder.version, "events": tuple(run_decoder(decoder, [Record(*row) for row in inputs[source]]))}


def run_decoder(decoder: Decoder, records: Sequence[Record]) -> Iterator[tuple[Any, ...]]:
    """Yield the events of a recording: outputs, the rejects of a quarantine, and snapshot parts."""
    for record in records:
        if decoder.reads(record.stream):
            if record.position % QUARANTINE_INTERVAL == 0:
                yield from (("quarantine", record.position, *output) for output in decoder.reject_quarantined(*record))
            yield from (("output", record.position, *output) for output in decoder.apply(*record))
        if record.position % SNAPSHOT_INTERVAL == 0 or record is records[-1]:
            for part in decoder.snapshot():
                yield "snapshot", record.position, (part.name, part.immutable), part.encode()


def find_unversioned_change(recorded: Mapping[str, Any], replayed: Mapping[str, Any]) -> str | None:
    """Describe the first difference between two recordings, unless the version number has increased."""
    old, new = (int(recording["version"].partition("+")[0]) for recording in (recorded, replayed))
    if new <= old:
        for expected, actual in zip_longest(recorded["events"], replayed["events"]):
            if expected != actual:
                return (
                    f"behaviour differs from version {old}; if intended, increment VERSION and run `make golden`\n"
                    f"  recorded: {expected!r:.600}\n  replayed: {actual!r:.600}"
                )
    return None
