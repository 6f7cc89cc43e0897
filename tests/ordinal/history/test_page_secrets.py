"""No page has a secret. A new record kind must be classified here before consumers can read it."""

import json
import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import msgspec
import pytest
from msgspec import inspect

from exchange.hosting.engine import open_local_history
from exchange.records.codec import Payload, encode
from exchange.records.kinds import Kind
from exchange.records.ledger.operations import (
    RegisterFunction,
    RemoveFunction,
    Submission,
    SubmissionWithOptions,
)
from exchange.records.ledger.transactions import Status, Transaction
from exchange.records.platform.passwords import PasswordSet
from exchange.records.platform.projection import Projected
from exchange.records.positions import End, Epoch
from exchange.records.registry import SCHEMAS
from exchange.records.trading.entities import Participant, Token
from exchange.records.trading.news import NewsDelivered, NewsPublished
from exchange.records.trading.order_entry import HeldRequest, Side
from exchange.records.trading.reference_data import JoiningOpened, TokenSet
from exchange.records.trading.scripts import SendMessage
from exchange.records.trading.trade_tape import ScriptedMessage
from ordinal.history.pages import DurableEnd, PageQuery, PageReader
from tests.kit.logs import write_log
from tests.kit.records import new_order, session_set

SECRET = "5EC2E7" * 2
WITH_SECRETS: list[Payload] = [
    session_set("ACME-1", SECRET),
    TokenSet(Token(name="ops", role="viewer"), SECRET),
    JoiningOpened(Participant(name="joining"), SECRET, 1),
    PasswordSet("ACME-1", SECRET, ""),
    HeldRequest(new_order("C1", Side.BUY, quantity=100, price=990, msg_seq_num=2), f"554={SECRET}".encode()),
    SendMessage(
        "ACME",
        order_position=1,
        overrides=b"",
        status=1,
        session="ACME-1",
        route=b"",
        message=SECRET.encode(),
        is_verbatim=False,
        is_copied=False,
        held=None,
        order_key=None,
    ),
    ScriptedMessage(
        cause=1,
        ordinal=0,
        transact_time=7,
        participant="ACME",
        session="ACME-1",
        route=b"",
        message=SECRET.encode(),
        overrides=b"",
        is_verbatim=False,
        is_copied=False,
    ),
]
PRIVATE_NEWS: list[Payload] = [
    NewsPublished(
        id="1", headline=SECRET, text=SECRET, participants=("ACME",), public_partition="user-1", who="ann", key=SECRET
    ),
    NewsDelivered(symbol_position=1, time=1, id="1", headline=SECRET, text=SECRET, is_private=True),
]
FUNCTION = RegisterFunction(name="fee", binary=SECRET.encode())
FOR_ADMINISTRATORS: list[Payload] = [
    Submission(FUNCTION, SECRET, "bank"),
    SubmissionWithOptions(RemoveFunction("fee"), SECRET, "bank"),
    Transaction(
        id=1,
        time=1,
        source="operations/venue",
        source_position=0,
        reference=SECRET,
        submitter="bank",
        operation=FUNCTION,
        status=Status.OK,
    ),
]
ONLY_IN_BUILT_IN_PARTITIONS = [
    "checkpoint",
    "messages_sent",
    "request_ended",
    "request_started",
    "session_state",
    "snapshot_part",
]
WITHOUT_SECRETS = """
account_opened account_set adjust_budgets amend_fill amend_trade asset_defined asset_set auction_indicated
band_changed band_set
block_account block_orders book_changed budget_changed budget_reported budget_requested budget_returned budgets_closed
calendar_set call_function cancel_on_behalf cancel_order cancel_rejected chain cl_ord_ids_moved clock_accepted
close_out command_rejected
config_applied connection_state_reported contract contract_settled convert_positions damage_accepted
decoder_activated decoder_suspended define_asset deposit disconnect_completed end_order epoch_began expire_hold
feed_heartbeat fill fill_amended fill_order filter_changed first_release_retired forced freeze_account freeze_changed
function_changed gateway_alive grant_budget halt_explained hold hold_closed indication_changed input_rejected
input_skipped instrument_defaults_set instrument_defined instrument_delisted instrument_halted instrument_listed
instrument_moved instrument_redefined instrument_resumed instrument_set instrument_state_changed invalid_cancel
invalid_order invalid_replace joining_closed kill_switch_changed kill_switch_set limit_set listing_changed
loss_accepted mark_changed market_heartbeat mass_cancel mass_canceled mass_status_reported mass_status_request
matcher_heartbeat max_price_set new_order not_delivered not_projected notices_sent open_account open_interest_changed
open_interest_counted order_accepted order_canceled order_capped order_displayed order_expired order_listed
order_reduced order_rejected order_replaced order_restated order_restricted order_status order_triggered
participant_changed refused_replace last_price_moved order_retreated
participant_joined participant_set payment_delay_set payment_held phase_changed phase_set place_hold plan_committed
position_converted position_quarantined position_reported position_settled positions_moved poss_dup_request post_hold
public_trade_amended recall_budget records_lost register_function release_hold release_request remainder
remove_function replace_order replace_rejected reset_budgets restate_order result_announced result_withdrawn reversal
revoke_budget rules_set safe_mode_set scoped_status_request session_connected session_disabled session_disconnected
session_removed session_reset settle_contract status_request status_unknown stream_bound stream_owned suspend_budgets
terms_changed terms_set tick time_set_back token_revoked trade trade_amended trade_busted trade_corrected
trade_executed trade_not_cleared trading_day_started transaction_reversed transfer unfreeze_account value_set
withdrawal
""".split()  # noqa: SIM905


def test_every_kind_is_classified() -> None:
    hidden = [record.kind.name.lower() for record in (*WITH_SECRETS, *PRIVATE_NEWS, *FOR_ADMINISTRATORS)]
    classified = {*hidden, "projected", *ONLY_IN_BUILT_IN_PARTITIONS, *WITHOUT_SECRETS}
    assert {kind.name.lower() for kind in Kind} ^ classified == set(), "hide any secret of a new kind, and list it here"


def list_fields(schema: inspect.Type, seen: set[type]) -> Iterator[tuple[str, inspect.Type]]:
    if isinstance(schema, inspect.StructType) and schema.cls not in seen:
        seen.add(schema.cls)
        for field in schema.fields:
            yield field.name, field.type
            yield from list_fields(field.type, seen)
    inner = (getattr(schema, name, None) for name in ("item_type", "value_type"))
    for each in filter(None, (*getattr(schema, "types", ()), *getattr(schema, "item_types", ()), *inner)):
        yield from list_fields(each, seen)


def test_kinds_without_secrets_have_no_field_that_looks_like_one() -> None:
    seen: set[type] = set()
    shown = {*WITHOUT_SECRETS, *(record.kind.name.lower() for record in FOR_ADMINISTRATORS)}
    schemas = (inspect.type_info(schema) for kind, schema in SCHEMAS.items() if kind.name.lower() in shown)
    suspects = {
        name
        for schema in schemas
        for name, field in list_fields(schema, seen)
        if re.search("password|secret|hash|token|code$|credential", name)
        or any(isinstance(it, inspect.BytesType) for it in getattr(field, "types", [field]))
    }
    fix_fields, function_fields = {"amounts", "echo", "overrides", "route"}, {"binary", "digest"}
    assert suspects == {"fencing_token", *fix_fields, *function_fields}


@pytest.mark.parametrize("as_text", [False, True])
async def test_secrets_are_hidden_also_in_projections_and_unknown_records(tmp_path: Path, as_text: bool) -> None:
    payloads = [
        *map(encode, (*WITH_SECRETS, *PRIVATE_NEWS, *FOR_ADMINISTRATORS)),
        msgspec.msgpack.encode((9_999, SECRET)),
    ]
    projected = [
        encode(Projected("sym-1", stream="refdata", stream_position=0, sequencing_time=1, record=payload))
        for payload in payloads
    ]
    await write_log(tmp_path, [("sym-1", "refdata", None, payloads + projected)])
    reader = PageReader(partial(open_local_history, tmp_path))

    def find_leaks(**rights: bool) -> list[bool]:
        query = PageQuery(
            durable=DurableEnd("sym-1", Epoch(1), End(27)),
            stream="refdata",
            first=0,
            end=27,
            limit=99,
            last_time=None,
            as_text=as_text,
            **rights,
        )
        texts = map(str, json.loads(bytes(reader.answer(query).records)))
        return [SECRET in text or SECRET.encode().hex() in text for text in texts]

    assert find_leaks() == [False] * 26
    assert find_leaks(shows_private_news=True) == [*[False] * 7, True, True, *[False] * 4] * 2
    assert find_leaks(is_administrator=True) == [*[False] * 9, True, True, True, False] * 2
