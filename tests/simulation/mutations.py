"""Mutations: bugs injected into the product, one at a time, to prove that the checkers detect them.

Each mutation yields the patches to apply during a simulation.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from msgspec import structs

from exchange.decoding.checkpoints.checkpointer import Checkpointer
from exchange.decoding.driver import DecoderDriver
from exchange.decoding.runner import Runner
from exchange.market_data.decoder import MarketDataDecoder
from exchange.market_data.summary import TradeSummary
from exchange.matching.market import Market
from exchange.matching.matcher import Matcher
from exchange.records.positions import End, Position
from exchange.records.trading.trade_tape import Trade
from exchange.streams.local import appender, client
from exchange.streams.local.sequencer import Sequencer
from exchange.streams.local.storage import log
from exchange.streams.local.storage.log_reader import LoadedLog
from exchange.streams.local.stream_writer import StreamWriter
from tests.simulation.clearing_mutations import CLEARING_MUTATIONS, read_live_edge
from tests.simulation.hosting import Replacement
from tests.simulation.session_mutations import SESSION_MUTATIONS
from tests.simulation.world import World


def live_partitioner(_: World) -> Iterator[Replacement]:
    """Make the partitioner read the live edge, so that members receive reports whose cause can still be lost."""
    yield from read_live_edge("partitioner")


def no_republish(_: World) -> Iterator[Replacement]:
    """Stop writers from republishing, in a new epoch, the records that they sent in the previous one."""

    class NonRepublishingWriter(StreamWriter):
        sent_to = 0

        def take_unsent(self) -> Any:
            runs = super().take_unsent()
            self.sent_to = max([self.sent_to, *(run.end for run in runs)])
            return runs

        def opened(self, *arguments: Any) -> None:
            super().opened(*arguments)
            self._unsent = [run for run in self._unsent if run.first >= self.sent_to]

    yield client, "StreamWriter", NonRepublishingWriter


def stale_epoch(_: World) -> Iterator[Replacement]:
    """Skip the decoder's rewind, so that output derived in an ended epoch is published in the next."""

    def on_truncated(self: DecoderDriver, cut: Position) -> Position:
        return cut

    yield DecoderDriver, "on_truncated", on_truncated


def wall_clock_in_matcher(world: World) -> Iterator[Replacement]:
    """Make the matcher use its machine's clock instead of the sequencing time."""
    original = Matcher.apply

    def apply(self: Matcher, *fields: Any) -> Any:
        *others, sequencing_time, payload = fields
        now = sequencing_time if world.running is None else world.running.clock.time_ns()
        return original(self, *others, now, payload)

    yield Matcher, "apply", apply


def iterated_set(world: World) -> Iterator[Replacement]:
    """Expire Day orders in an instrument order that depends on the process's hash seed."""

    def live_orders(self: Market) -> Iterator[Any]:
        salt = 0 if world.running is None else world.running.salt
        for symbol in sorted(self.instruments, key=lambda symbol: hash((salt, len(symbol), *symbol.encode()))):
            yield from self.instruments[symbol].orders()

    yield Market, "live_orders", live_orders


def checkpoint_before_durable(_: World) -> Iterator[Replacement]:
    """Let a checkpoint refer to output that is not yet durable."""

    async def without_waiting(self: Checkpointer, partition: str, least: End, ends: Mapping[Any, Any]) -> End:
        state = await self._clients[partition].state(partition, ())
        return max(state.end, least)

    yield Checkpointer, "_durable_end", without_waiting


def torn_tail_kept(_: World) -> Iterator[Replacement]:
    """Skip the truncation of a torn tail during repair."""
    yield log, "truncate_torn_tail", lambda loaded: loaded.torn


def failed_sync_trusted(_: World) -> Iterator[Replacement]:
    """Treat all readable file contents as durable, even after a failed sync."""
    original = log.truncate_torn_tail

    def truncate_torn_tail(loaded: LoadedLog) -> Any:
        loaded.synced = loaded.end
        return original(loaded)

    yield log, "truncate_torn_tail", truncate_torn_tail


def snapshot_after_cut(_: World) -> Iterator[Replacement]:
    """Take one replica's snapshots one run after their cut."""
    original = Runner.cut_at
    received = DecoderDriver.on_records

    def late(self: DecoderDriver, run: Any) -> None:
        if self._tag == "b" and self._schedule.due(run.position, run.sequencing_time):
            cut = original(self._runner, run.position)
            self._runner.receive(run)
            self._checkpointer.take(cut, self._runner.decoder)
        else:
            received(self, run)

    yield DecoderDriver, "on_records", late


def durable_before_sync(_: World) -> Iterator[Replacement]:
    """Report records as durable before they are synced."""
    original = Sequencer._seal

    def seal(self: Sequencer, appender: Any) -> None:
        original(self, appender)
        asyncio.get_running_loop().call_soon(_mark_durable, self, appender)

    yield Sequencer, "_seal", seal


def no_replica_comparison(_: World) -> Iterator[Replacement]:
    """Absorb the second replica's records without comparing them."""
    yield appender, "_compare", lambda *_: None


def _mark_durable(sequencer: Sequencer, appender: Any) -> None:
    appender.levels = [appender.sequenced for _ in appender.levels]
    sequencer.subscriptions.serve_committed()


def undurable_market_data(_: World) -> Iterator[Replacement]:
    """Show subscribers market data of orders that can still be lost."""
    yield from read_live_edge("marketdata")


def crossing_orders_displayed(_: World) -> Iterator[Replacement]:
    """Add the quantity that an incoming order has traded to the public book."""
    original = MarketDataDecoder._on_trade

    def on_trade(self: MarketDataDecoder, trade: Trade) -> None:
        original(self, structs.replace(trade, taker_display=(trade.price, trade.quantity)))

    yield MarketDataDecoder, "_on_trade", on_trade


def schedule_not_restored(_: World) -> Iterator[Replacement]:
    """Restart a matcher without its schedule, so that it stays in its phase."""
    original = Matcher.restore

    def restore(self: Matcher, parts: Mapping[str, bytes]) -> None:
        original(self, parts)
        self._market.schedule = None

    yield Matcher, "restore", restore


def public_bust_ignored(_: World) -> Iterator[Replacement]:
    """Keep a busted or corrected trade in the public feed. The decoder and its subscribers still agree."""
    yield TradeSummary, "amend", lambda *_: None


Mutation = Callable[[World], Iterator[Replacement]]
MUTATIONS: Mapping[str, Mutation] = SESSION_MUTATIONS | CLEARING_MUTATIONS | {
    mutation.__name__: mutation
    for mutation in (
        live_partitioner, no_republish, stale_epoch, wall_clock_in_matcher, iterated_set, checkpoint_before_durable,
        torn_tail_kept, failed_sync_trusted, snapshot_after_cut, durable_before_sync, no_replica_comparison,
        undurable_market_data, crossing_orders_displayed, schedule_not_restored, public_bust_ignored,
    )
}  # fmt: skip
"""All mutations, by name."""

EXPOSING_FAULTS = {
    "answer_before_commit": ("lose_transactions",),
    "references_not_restored": ("lose_transactions",),
    "view_without_function_state": ("lose_transactions",),
    "live_risk_decoder": ("slow_disk",),
    "live_clearer": ("slow_disk",),
    "fee_not_reserved": ("flip_bit",),
    "late_bust_not_converted": ("flip_bit",),
    "withdrawal_takes_budget": ("flip_bit",),
    "transfer_takes_budget": ("flip_bit",),
    "undurable_market_data": ("lose_tail",),
    "live_partitioner": ("lose_tail",),
    "failed_sync_trusted": ("fail_sync", "crash"),
    "schedule_not_restored": ("kill_pair",),
    "iterated_set": ("jump",),
    "fencing_tokens_lost": ("isolate", "cut"),
    "fenced_owner_reclaims": ("isolate", "cut"),
    "no_seq_num_jump": ("lose_tail", "kill"),
    "jump_without_poss_resend": ("lose_tail", "kill"),
    "logon_before_durable": ("lose_tail", "cut", "kill"),
    "no_journal_republish": ("lose_tail", "cut"),
    "logout_during_resend": ("lose_reports", "cut"),
    "gap_filled_report": ("lose_reports",),
    "reports_by_partition": ("kill_during_disk_io", "lose_tail"),
    "partial_mass_cancel": ("kill_during_send",),
    "no_replica_comparison": ("flip_bit",),
    "partial_cancel_on_disconnect": ("kill_during_send",),
}
"""The faults to inject for mutations that a random selection of faults rarely exposes."""
