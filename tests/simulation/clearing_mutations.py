"""Mutations of clearing. Each names the failure that must report it, so that no checker can hide a weak one."""

from collections.abc import Iterator
from typing import Any

from msgspec.structs import replace

from ordinal.exchange.decoding.driver import DecoderDriver
from ordinal.exchange.ledger.service import view
from ordinal.exchange.ledger.service.pipeline import SubmissionPipeline, WaitLevel
from ordinal.exchange.ledger.transactor import transactor
from ordinal.exchange.ledger.transactor.deduplication import DeduplicationWindow
from ordinal.exchange.matching.handlers.credit import CreditHandler
from ordinal.exchange.partitioners import clearing_partitioner
from ordinal.exchange.partitioners.clearing_partitioner import ClearingPartitioner
from ordinal.exchange.records.ledger.trades import TradeExecuted
from ordinal.exchange.streams.api import SEQUENCED
from tests.simulation.hosting import Replacement
from tests.simulation.world import World


def answer_before_commit(_: World) -> Iterator[Replacement]:
    """Give a computed outcome to a submitter that waits for the commit."""
    original = SubmissionPipeline.publish
    yield (
        SubmissionPipeline,
        "publish",
        lambda self, payloads, _, *rest: original(self, payloads, WaitLevel.COMPUTED, *rest),
    )


def references_not_restored(_: World) -> Iterator[Replacement]:
    """Restart a transactor with an empty deduplication window."""
    yield DeduplicationWindow, "restore", lambda *_: None


def one_sided_transfer(_: World) -> Iterator[Replacement]:
    """Omit the credit of a transfer."""
    original = transactor.build_plain_transfer
    yield transactor, "build_plain_transfer", lambda *arguments: original(*arguments)[:1]


def maker_fee_for_buyer(_: World) -> Iterator[Replacement]:
    """Clear every trade as if the buyer were the maker. The entries still sum to zero, and a replay agrees."""
    original = ClearingPartitioner._convert_tape_record

    def convert(*arguments: Any) -> Any:
        record = original(*arguments)
        return replace(record, buyer_is_maker=True) if isinstance(record, TradeExecuted) else record

    yield ClearingPartitioner, "_convert_tape_record", convert


def taker_fee_in_auction(_: World) -> Iterator[Replacement]:
    """Clear an auction trade like any other, so that the seller pays the taker's fee."""
    yield clearing_partitioner, "TradeExecuted", lambda **fields: TradeExecuted(**fields | {"is_auction": False})


def view_without_function_state(_: World) -> Iterator[Replacement]:
    """Drop the key-value state when the ledger service loads a checkpoint."""
    original = view.restore_state
    yield view, "restore_state", lambda parts: replace(original(parts), values={})


def live_risk_decoder(_: World) -> Iterator[Replacement]:
    """Grant budgets whose holds can still be lost."""
    yield from read_live_edge("risk")


def live_clearer(_: World) -> Iterator[Replacement]:
    """Clear trades and release budgets on the basis of records that can still be lost."""
    yield from read_live_edge("clearer")


def no_credit_check(_: World) -> Iterator[Replacement]:
    """Accept orders beyond the budget."""
    yield CreditHandler, "check", lambda *_: None


def read_live_edge(kind: str) -> Iterator[Replacement]:
    """Make the decoders of one kind read unsettled records."""
    original = DecoderDriver.__init__

    def init(self: DecoderDriver, make: Any, partition: str, tag: str, level: int, *others: Any, **keys: Any) -> None:
        original(self, make, partition, tag, SEQUENCED if make().kind == kind else level, *others, **keys)

    yield DecoderDriver, "__init__", init


_FAILURES = {
    answer_before_commit: "committed answer lost or changed",
    references_not_restored: "was used again",
    one_sided_transfer: "do not sum to zero",
    maker_fee_for_buyer: "balance of",
    taker_fee_in_auction: "balance of",
    view_without_function_state: "the view has",
    live_risk_decoder: "before its cause was settled",
    live_clearer: "before its cause was settled",
    no_credit_check: "than is held",
}
CLEARING_MUTATIONS = {mutation.__name__: mutation for mutation in _FAILURES}
EXPECTED_FAILURES = {mutation.__name__: text for mutation, text in _FAILURES.items()}
