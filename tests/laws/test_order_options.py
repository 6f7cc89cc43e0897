"""Every option of an order passes through every interface.

Each interface has its own name and format for an option, so each converts it by hand. The first test requires an
example of every option, and the others then fail for each interface that drops it (CONTRIBUTING.md).
"""

import csv
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import pytest
from msgspec.structs import replace
from pyarrow import parquet

from exchange.records.positions import Record
from exchange.records.trading.order_entry import (
    NewOrder,
    OrderAttributes,
    OrderOptions,
    ReplaceOrder,
    SelfTradeMode,
)
from exchange.records.trading.trade_tape import OrderAccepted
from gateway.fix.codec.messages import ApplicationMessage, Message
from gateway.messages.dictionary.echo import STANDARD_ECHO_TAGS
from gateway.messages.dictionary.field_table import FIELDS
from gateway.messages.dictionary.inbound import OPTION_TAGS
from gateway.messages.execution_report import render
from gateway.order_entry.converter import RequestConverter, add_echo
from ordinal.api import member_messages as api
from ordinal.client import member as client
from ordinal.fix_tools.terminal_language import parse_options
from ordinal.history.reporting.export import FileFormat, export_events
from ordinal.history.reporting.merged_tape import TapeEvent
from ordinal.history.reporting.rows import OrderEventRow
from ordinal.history.trace import TraceEntry
from ordinal.sandbox.wire import split_fields
from ordinal.web.console.run_log_query import describe_terms
from ordinal.web.member_api.order_terms import has_terms
from ordinal.web.member_api.presenter import present_order
from ordinal.web.member_api.reject_texts import translate
from ordinal.web.member_api.requests import encode_order, encode_replace
from tests.gateway.order_entry.requests import Reference
from tests.kit.records import instrument_set
from tests.kit.symbol_partition import SymbolPartition
from tests.kit.wire import NINE_O_CLOCK, text
from tests.ordinal.sandbox.orders.memory import run_in_memory
from tests.ordinal.sandbox.sandboxes import rule
from tests.tidy.sources import ROOT

UNITS = (1, 2, 5, 0)
"""A tick of 0.01 and a lot of 5, so that a number that was not converted shows."""


class Example(NamedTuple):
    """An option as a field of OrderOptions, in the member API, in FIX, in `ordinal client`, a trace and the console.

    `needs` has the other fields without which the member API would reject the order.
    """

    stored: tuple[str, Any]
    json: tuple[str, Any]
    fix: str
    typed: str
    traced: str
    listed: str
    needs: dict[str, str] = {}


GTD, IOC = {"time_in_force": "gtd"}, {"time_in_force": "ioc"}
EXAMPLES = [
    Example(("min_qty", 4), ("min_quantity", "20"), "110=20", "min 20", "20", "minimum 20", IOC),
    Example(("max_floor", 6), ("display_quantity", "30"), "111=30", "show 30", "30", "displays 30"),
    Example(("post_only", True), ("post_only", True), "18=6", "post", "True", "post-only"),
    Example(
        ("stop_price", 980), ("stop_price", "9.80"), "99=9.80", "stop 9.80", "9.80", "stop price 9.80",
        {"type": "stop_limit"},
    ),
    Example(
        ("expire_time", 4_102_444_800 * 10**9), ("expire_time", "2100-01-01T00:00:00Z"), "126=21000101-00:00:00",
        "gtd 2100-01-01T00:00", "2100-01-01T00:00:00.000000Z", "expires 2100-01-01T00:00:00.000000Z", GTD,
    ),
    Example(
        ("expire_date", 21000101), ("expire_date", "2100-01-01"), "432=21000101", "gtd 2100-01-01", "21000101",
        "expires 21000101", GTD,
    ),
    Example(
        ("self_trade_mode", SelfTradeMode.CANCEL_BOTH), ("self_trade_prevention", "cancel_both"), "2964=3", "stp both",
        "CANCEL_BOTH", "self-trade: cancel both",
    ),
    Example(("self_trade_id", "Desk"), ("self_trade_id", "Desk"), "2362=Desk", "stp-id Desk", "Desk", "ID Desk"),
]  # fmt: skip

NOT_FROM_MEMBERS = {"echo", "is_scripted", "status", "overrides"}
BASIC_FIELDS = {
    "client_order_id", "symbol", "side", "short_sale", "account", "type", "time_in_force", "quantity", "price",
    "require_cancel_on_disconnect",
}  # fmt: skip
DISPLAY_QTY = "1138"
"""A synonym of MaxFloor(111)."""
EXPORTED_AS = {
    "post_only": "true",
    "expire_time": "2100-01-01T00:00:00.000000000Z",
    "self_trade_prevention": "CANCEL_BOTH",
}
"""The examples that an export spells differently from the member API."""

# The options that an interface leaves out on purpose.
NOT_REPORTED = {"self_trade_mode"}
NOT_IN_TICKET = {"stop_price", "expire_date", "self_trade_id"}
NOT_NAMED_IN_REJECTS = {"post_only", "self_trade_mode", "self_trade_id"}  # the member API checks their values itself


def for_each_option(but: set[str] | None = None) -> pytest.MarkDecorator:
    examples = [example for example in EXAMPLES if example.stored[0] not in (but or ())]
    return pytest.mark.parametrize("example", examples, ids=lambda example: example.stored[0])


def build_order(example: Example) -> api.NewOrder:
    basic = {"client_order_id": "A1", "symbol": "GAMA", "side": "buy", "quantity": "100", "price": "9.90"}
    return msgspec.convert(basic | example.needs | dict([example.json]), api.NewOrder)


def convert(encoded: Message) -> NewOrder | ReplaceOrder:
    """Return the record that a gateway writes for a message."""
    msg_type, body = encoded
    message = ApplicationMessage(msg_type=msg_type, sequence_index=1, msg_seq_num=2, fields=dict(split_fields(body)))
    partition, request = RequestConverter({"sym-1": Reference(GAMA=UNITS)}).convert("sym-1", message)
    return add_echo(partition, request, message, STANDARD_ECHO_TAGS)


def enter(example: Example) -> tuple[SymbolPartition, OrderAccepted]:
    """Enter an order of the member API."""
    venue = SymbolPartition()
    venue.put("refdata", instrument_set("GAMA", UNITS))
    accepted, *_ = venue.put("orders/ACME/ACME-1", convert(encode_order(build_order(example), NINE_O_CLOCK)))
    assert isinstance(accepted, OrderAccepted)
    return venue, accepted


def test_every_option_has_an_example() -> None:
    assert set(OrderOptions.__struct_fields__) - NOT_FROM_MEMBERS == {example.stored[0] for example in EXAMPLES}
    assert set(api.NewOrder.__struct_fields__) - BASIC_FIELDS == {example.json[0] for example in EXAMPLES}
    assert {tag.decode() for tag in OPTION_TAGS} == {DISPLAY_QTY, *(it.fix.partition("=")[0] for it in EXAMPLES)}


@for_each_option(but={"min_qty"})  # such an order never rests
def test_option_outlasts_a_snapshot_and_a_replace(example: Example) -> None:
    venue, accepted = enter(example)
    venue.restart()
    order_id = f"sym-1-{accepted.order_position}"
    amendment = encode_replace("A2", order_id, accepted.attributes, api.Amendment(quantity="95"), NINE_O_CLOCK)
    venue.put("orders/ACME/ACME-1", convert(amendment))
    (replaced,) = [order.attributes for order in venue.matcher.instruments["GAMA"].orders()]
    name, value = example.stored
    assert (replaced.quantity, getattr(replaced.options, name)) == (19, value)


@for_each_option()
def test_amendment_can_give_option(example: Example) -> None:
    amendment = msgspec.convert(dict([example.json]), api.Amendment)
    request = convert(encode_replace("A2", "sym-1-1", enter(example)[1].attributes, amendment, NINE_O_CLOCK))
    name, value = example.stored
    assert getattr(request.options, name) == value


@for_each_option(but=NOT_REPORTED)
def test_execution_report_has_option(example: Example) -> None:
    _, body = render(enter(example)[1], "sym-1", "ACME-1")
    assert f"|{example.fix}" in text(body)


@for_each_option()
def test_member_api_shows_option(example: Example) -> None:
    name, value = example.json
    assert msgspec.to_builtins(present_order("sym-1", enter(example)[1]))[name] == value


@for_each_option()
def test_order_without_option_is_no_retry(example: Example) -> None:
    order, (_, accepted), (name, _) = build_order(example), enter(example), example.json
    assert has_terms("sym-1", accepted, order)
    assert not has_terms("sym-1", accepted, replace(order, **{name: getattr(api.NewOrder("", "", "buy", ""), name)}))


@for_each_option(but=NOT_NAMED_IN_REJECTS)
def test_reject_of_member_api_names_option(example: Example) -> None:
    tag = example.fix.partition("=")[0]
    assert translate(f"{FIELDS[tag.encode()].name}({tag})") == example.json[0]


@for_each_option()
def test_clients_accept_option(example: Example) -> None:
    assert example.json[0] in client.OrderOptions.__optional_keys__
    assert example.fix in [f"{tag.decode()}={value}" for tag, value in parse_options(example.typed).items()]


@for_each_option(but=NOT_IN_TICKET)
def test_ticket_of_console_sends_option(example: Example) -> None:
    source = (ROOT / "ordinal/web/console/static/instructions.js").read_text()
    assert f" {example.json[0]}: " in source


@for_each_option()
def test_trace_and_console_show_option(example: Example) -> None:
    request = convert(encode_order(build_order(example), NINE_O_CLOCK))
    entry = TraceEntry(
        "sym-1",
        record=Record(
            position=0, stream="orders/ACME/ACME-1", stream_position=0, event_time=0, sequencing_time=0, payload=b""
        ),
        kind="new_order",
        exec_id=None,
        request=None,
        subject=request,
    )
    assert entry.describe(UNITS)[example.stored[0]] == example.traced
    assert example.listed in describe_terms(request.attributes, UNITS)


@for_each_option()
def test_export_has_option(example: Example, tmp_path: Path) -> None:
    events, (name, value) = [TapeEvent(0, "sym-1", 0, enter(example)[1])], example.json
    as_csv, as_parquet = (export_events(events, tmp_path, "day", each)[0].path for each in FileFormat)
    (row,) = csv.DictReader(Path(as_csv).read_text().splitlines())
    assert row[name] == EXPORTED_AS.get(name, value)
    assert parquet.read_table(as_parquet)[name].null_count == 0


def test_export_has_every_attribute() -> None:
    assert set(OrderAttributes.__struct_fields__) - set(OrderEventRow.__struct_fields__) == {"options"}


@pytest.mark.parametrize("price", ["5", "-5"], ids=["in the matcher", "FIX-only"])
@for_each_option(but=NOT_REPORTED)
async def test_sandbox_reports_option(example: Example, price: str) -> None:
    order_type = "4" if example.needs.get("type") == "stop_limit" else "2"
    async with run_in_memory(rule('"accept"'), "FIXT.1.1") as sandbox:
        await sandbox.send(f"35=D|11=X|55=XYZ|54=1|38=100|40={order_type}|44={price}|{example.fix}")
    tag, _, value = example.fix.partition("=")
    assert sandbox.rows(150, int(tag))[0].startswith(f"0 {value}")


@pytest.mark.parametrize("price", ["5", "-5"], ids=["in the matcher", "FIX-only"])
@pytest.mark.parametrize(("first", "second"), [(111, 1138), (1138, 111)])
async def test_sandbox_takes_display_qty_for_max_floor(first: int, second: int, price: str) -> None:
    terms = f"55=XYZ|54=1|38=100|40=2|44={price}"
    async with run_in_memory(rule('"accept"') + rule('"accept"', "replace"), "FIXT.1.1") as sandbox:
        await sandbox.send(f"35=D|11=X|{terms}|{first}=30", f"35=G|11=Y|41=X|{terms}|{second}=20")
    assert sandbox.rows(150, 111, 1138) == ["0 30 30", "5 20 20"]
