"""The schema of every record kind, for tools that read arbitrary streams.

A reader of one stream uses that stream's decoder instead, which rejects the kinds that do not belong there.
"""

from collections.abc import Callable, Mapping
from typing import get_args

import msgspec

from ordinal.exchange.records.codec import Payload
from ordinal.exchange.records.kinds import Kind
from ordinal.exchange.records.ledger.operations import Submission, SubmissionWithOptions
from ordinal.exchange.records.ledger.transactions import AnyOperation, Effect, Transaction
from ordinal.exchange.records.platform.bindings import Binding
from ordinal.exchange.records.platform.checkpoints import Checkpoint, SnapshotPart
from ordinal.exchange.records.platform.decoder_commands import Decision
from ordinal.exchange.records.platform.epochs import DamageAccepted, EpochRecord
from ordinal.exchange.records.platform.passwords import PasswordSet
from ordinal.exchange.records.platform.projection import ProjectionRecord
from ordinal.exchange.records.platform.session_journal import JournalRecord
from ordinal.exchange.records.trading.clock import MatcherHeartbeat
from ordinal.exchange.records.trading.market_data import MarketDataRecord
from ordinal.exchange.records.trading.moved_orders import MovedRecord
from ordinal.exchange.records.trading.news import NewsPublished
from ordinal.exchange.records.trading.operator_commands import OperatorCommand
from ordinal.exchange.records.trading.order_entry import GatewayAlive, OrderStreamPayload
from ordinal.exchange.records.trading.plans import PlanRecord, RequestRecord
from ordinal.exchange.records.trading.scripts import ScriptStep
from ordinal.exchange.records.trading.trade_tape import TapePayload
from ordinal.exchange.records.trading.user_feed import UserFeedPayload

_PlatformRecord = (
    Binding | Checkpoint | SnapshotPart | DamageAccepted | Decision | EpochRecord | JournalRecord | PasswordSet
)
_TradingRecord = OrderStreamPayload | GatewayAlive | TapePayload | MatcherHeartbeat | UserFeedPayload | MarketDataRecord
_OperatorRecord = PlanRecord | RequestRecord | OperatorCommand | MovedRecord | ScriptStep | NewsPublished
_ClearingRecord = Submission | SubmissionWithOptions | AnyOperation | Transaction | Effect

AnyRecord = _PlatformRecord | ProjectionRecord | _TradingRecord | _OperatorRecord | _ClearingRecord

SCHEMAS: Mapping[Kind, type[Payload]] = {Kind(schema.__struct_config__.tag): schema for schema in get_args(AnyRecord)}
"""The schema of each kind except TICK, whose payload is empty."""

decode_record: Callable[[bytes], AnyRecord] = msgspec.msgpack.Decoder(AnyRecord).decode
"""Decode a record of any kind except TICK. Raises one of DECODE_ERRORS for a malformed payload."""
