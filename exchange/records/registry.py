"""The schema of every record kind, for tools that read arbitrary streams.

A reader of one stream uses that stream's own `decode_...` function instead, which rejects the kinds that do not belong
in the stream.
"""

from collections.abc import Callable, Mapping
from typing import get_args

import msgspec

from exchange.records.codec import Payload
from exchange.records.kinds import Kind
from exchange.records.ledger.operations import Submission, SubmissionWithOptions
from exchange.records.ledger.transactions import AnyOperation, Effect, Transaction
from exchange.records.platform.bindings import Binding
from exchange.records.platform.checkpoints import Checkpoint, SnapshotPart
from exchange.records.platform.decoder_commands import Decision
from exchange.records.platform.epochs import DamageAccepted, EpochRecord
from exchange.records.platform.passwords import PasswordSet
from exchange.records.platform.projection import ProjectionRecord
from exchange.records.platform.session_journal import JournalRecord
from exchange.records.trading.clock import MatcherHeartbeat
from exchange.records.trading.market_data import MarketDataRecord
from exchange.records.trading.moved_orders import MovedRecord
from exchange.records.trading.news import NewsPublished
from exchange.records.trading.operator_commands import OperatorCommand
from exchange.records.trading.order_entry import GatewayAlive, OrderStreamPayload
from exchange.records.trading.plans import PlanRecord, RequestRecord
from exchange.records.trading.scripts import ScriptStep
from exchange.records.trading.trade_tape import TapePayload
from exchange.records.trading.user_stream import UserStreamPayload

_PlatformRecord = (
    Binding | Checkpoint | SnapshotPart | DamageAccepted | Decision | EpochRecord | JournalRecord | PasswordSet
)
_TradingRecord = (
    OrderStreamPayload | GatewayAlive | TapePayload | MatcherHeartbeat | UserStreamPayload | MarketDataRecord
)
_OperatorRecord = PlanRecord | RequestRecord | OperatorCommand | MovedRecord | ScriptStep | NewsPublished
_ClearingRecord = Submission | SubmissionWithOptions | AnyOperation | Transaction | Effect

AnyRecord = _PlatformRecord | ProjectionRecord | _TradingRecord | _OperatorRecord | _ClearingRecord

SCHEMAS: Mapping[Kind, type[Payload]] = {Kind(schema.__struct_config__.tag): schema for schema in get_args(AnyRecord)}
"""The schema of each kind except TICK, whose payload is empty."""

decode_record: Callable[[bytes], AnyRecord] = msgspec.msgpack.Decoder(AnyRecord).decode
"""Decode a record of any kind except TICK. Raises one of DECODE_ERRORS for a malformed payload."""
