"""Merges the counts of a partition's matcher replicas into totals that count each order and trade once.

A replica starts counting at the checkpoint that it restored, so the absolute counts of two replicas differ. But
replicas at the same end of the trade tape have seen the same events, so their counts rise equally from there on.

The monitor therefore keeps an offset for each replica: the totals minus the replica's counts. For example, if the total
is 500 orders when a restarted replica has counted 20, its offset is 480. When that replica later reports 30, the total
is 510.

Counters in the matcher's snapshot would be exact, but each new metric would then need a new decoder version.
"""

from collections.abc import Iterable, Mapping
from decimal import Decimal
from typing import NamedTuple

from exchange.telemetry.status import DecoderHostStatus, TradingStatus

Counts = dict[tuple[str, str], Decimal | int]
"""Values by counter (`orders`, `trades` or `volume`) and symbol."""


class _Replica(NamedTuple):
    """One matcher replica's report.

    `run` is the process's start time and the replica's number of rewinds. It changes whenever the counts start over.
    """

    tag: str | None
    run: tuple[int, int]
    trading: TradingStatus


class PartitionTotals:
    """The trading in one symbol partition since the monitor first saw it.

    `latest` is the status of the most advanced replica, or None while no replica reports one.
    """

    def __init__(self) -> None:
        self.counts: Counts = {}
        self.latest: TradingStatus | None = None
        self.symbols: set[str] = set()
        """Every instrument that a replica has listed."""
        self._tape_end = -1
        """The end of the trade tape up to which `counts` is complete."""
        self._offsets: dict[str | None, tuple[tuple[int, int], Counts]] = {}
        """By replica tag: the replica's `run`, and its offsets, which are the totals minus its own counts."""

    def observe(self, replicas: list[_Replica]) -> None:
        """Add what the replicas that answered a poll have counted since the last call."""
        self.latest = None
        if not replicas:
            return
        newest = max(replicas, key=_get_tape_end)
        self.latest = newest.trading
        self._align(replicas)
        aligned = [it for it in replicas if it.tag in self._offsets and self._offsets[it.tag][0] == it.run]
        source = max(aligned, key=_get_tape_end, default=newest)
        if source.trading.tape_end > self._tape_end:
            self._tape_end = source.trading.tape_end
            if aligned:
                _, offsets = self._offsets[source.tag]
                for key, value in _flatten(source.trading).items():
                    # Replicas can differ briefly after a new epoch, and a decrease would look like a counter reset.
                    self.counts[key] = max(self.counts.get(key, 0), offsets.get(key, 0) + value)
            else:
                # No replica has a valid offset, so the events since the last poll are unknown and are not counted.
                self._offsets.clear()
            self._align(replicas)
        # Start the series of a new instrument at 0. Otherwise Prometheus's rate() would miss its first event.
        for symbol in [it for it in newest.trading.phases if it not in self.symbols]:
            self.symbols.add(symbol)
            for counter in ("orders", "trades", "volume"):
                self.counts.setdefault((counter, symbol), 0)

    def _align(self, replicas: list[_Replica]) -> None:
        """Recompute the offsets of each replica that is exactly at `_tape_end`, where the totals are known."""
        for replica in replicas:
            if replica.trading.tape_end == self._tape_end:
                offsets = dict(self.counts)
                for key, value in _flatten(replica.trading).items():
                    offsets[key] = offsets.get(key, 0) - value
                self._offsets[replica.tag] = replica.run, offsets


def update_totals(totals: dict[str, PartitionTotals], statuses: Iterable[DecoderHostStatus]) -> None:
    """Add a round of poll results to `totals`, which is keyed by symbol partition."""
    replicas: dict[str, list[_Replica]] = {partition: [] for partition in totals}
    for status in statuses:
        for decoder in status.decoders:
            if decoder.trading is not None:
                replica = _Replica(decoder.tag, (status.started, decoder.rewinds), decoder.trading)
                replicas.setdefault(decoder.partition, []).append(replica)
    for partition, reporting in replicas.items():
        totals.setdefault(partition, PartitionTotals()).observe(reporting)


def _get_tape_end(replica: _Replica) -> int:
    return replica.trading.tape_end


def _flatten(trading: TradingStatus) -> Counts:
    counters: dict[str, Mapping[str, Decimal | int]]
    counters = {"orders": trading.orders, "trades": trading.trades, "volume": trading.volume}
    return {(counter, symbol): value for counter, values in counters.items() for symbol, value in values.items()}
