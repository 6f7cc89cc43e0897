"""The schema of every record kind, for tools that read arbitrary streams.

A reader of one stream uses that stream's decoder instead, which rejects the kinds that do not belong there.
"""

from collections.abc import Callable, Mapping
from typing import get_args

import msgspec

from exchange.records.clearing.credit import BudgetInstruction
from exchange.records.clearing.operations import Submission
from exchange.records.clearing.transactions import AnyOperation, Effect, Transaction
from exchange.records.codec import Payload
from exchange.records.kinds import Kind
from exchange.records.platform.bindings import Binding
from exchange.records.platform.checkpoints import Checkpoint, SnapshotPart
from exchange.records.platform.damage import DamageAccepted
from exchange.records.platform.decoder_commands import Decision
from exchange.records.platform.epochs import EpochRecord
from exchange.records.platform.passwords import PasswordSet
from exchange.records.platform.projection import Projected
from exchange.records.platform.session_journal import JournalRecord
from exchange.records.trading.connection_state import GatewayAlive
from exchange.records.trading.heartbeat import MatcherHeartbeat
from exchange.records.trading.market_data import MarketDataRecord
from exchange.records.trading.moved_orders import ClOrdIdsMoved
from exchange.records.trading.operator_commands import OperatorCommand
from exchange.records.trading.order_stream import OrderStreamPayload
from exchange.records.trading.reference_data import RefdataRecord
from exchange.records.trading.trade_tape import TapePayload
from exchange.records.trading.user_feed import UserFeedPayload

_PlatformRecord = (
    Binding | Checkpoint | SnapshotPart | DamageAccepted | Decision | EpochRecord | JournalRecord | PasswordSet
)
_TradingRecord = OrderStreamPayload | GatewayAlive | TapePayload | MatcherHeartbeat | UserFeedPayload | MarketDataRecord
_OperatorRecord = RefdataRecord | OperatorCommand | ClOrdIdsMoved
_ClearingRecord = Submission | AnyOperation | Transaction | Effect | BudgetInstruction

AnyRecord = _PlatformRecord | Projected | _TradingRecord | _OperatorRecord | _ClearingRecord

SCHEMAS: Mapping[Kind, type[Payload]] = {Kind(schema.__struct_config__.tag): schema for schema in get_args(AnyRecord)}
"""The schema of each kind except TICK, whose payload is empty."""

decode_record: Callable[[bytes], AnyRecord] = msgspec.msgpack.Decoder(AnyRecord).decode
"""Decode a record of any kind except TICK. Raises one of DECODE_ERRORS for a malformed payload."""
