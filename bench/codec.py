"""Part `codec`: microseconds to parse an order and to encode an ExecutionReport, for each FIX engine."""

import time
from collections.abc import Callable, Mapping
from pathlib import Path
from statistics import median
from typing import Any

import quickfix
import simplefix
from fixcore.message.message import Message as FixcoreMessage

from bench import report_encoders
from bench.options import Options
from bench.targets import paused_collector
from docs.generators.figures import Table
from gateway.fix.codec.fields import FieldViolation
from gateway.fix.codec.framing import Framing
from gateway.fix.codec.layouts import Layout, Layouts
from gateway.fix.codec.parser import split_fields
from gateway.messages.dictionary.inbound import VENUE_DICTIONARIES
from tests.kit.load.fix_text import VENUE, frame, new_order_body

ORDER_BYTES = 171
MESSAGE_BYTES_LIMIT = 4096
ROUND_US, PROBE_CALLS = 150_000, 200
READ_TAGS = (1, 11, 38, 40, 44, 54, 55, 59)
"""The order fields that a venue needs. They are read from every parsed message."""


def order_message() -> bytes:
    """Build a NewOrderSingle(D) of ORDER_BYTES bytes."""
    sending_time = "20260102-03:04:05.678"
    for length in range(1, 20):
        cl_ord_id = "o" * length
        body = new_order_body(cl_ord_id, "ALFA", 1, 100, "99.95", 0, sending_time)
        message = frame("D", "ACME-1", 1234, sending_time, body)
        if len(message) == ORDER_BYTES:
            return message
    raise ValueError(f"no ClOrdID makes the message {ORDER_BYTES} bytes long")


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return the median CPU time of each engine."""
    encoders = report_encoders.encoders()
    parsing, encoding = _time_in_turns(options, parsers(order_message())), _time_in_turns(options, encoders)
    encoding["Ordinal"] /= report_encoders.REPORTS_AT_ONCE
    report_bytes = len(encoders["fixcore-engine"]())
    columns = ["Engine", f"Parse an order of {ORDER_BYTES} bytes, µs", f"Encode a report of {report_bytes} bytes, µs"]
    return [Table("CPU time per message", columns, [[name, parsing[name], encoding[name]] for name in parsing])]


def _time_in_turns(options: Options, calls: Mapping[str, Callable[[], object]]) -> dict[str, float]:
    """Return each callable's median microseconds per call."""
    counts = {name: options.resize(int(ROUND_US / _time_calls(call, PROBE_CALLS))) for name, call in calls.items()}
    rounds = [{name: _time_calls(call, counts[name]) for name, call in calls.items()} for _ in range(options.rounds)]
    return {name: median(each[name] for each in rounds) for name in calls}


def _time_calls(call: Callable[[], object], count: int) -> float:
    with paused_collector():
        start = time.process_time_ns()
        for _ in range(count):
            call()
        return (time.process_time_ns() - start) / count / 1000


def parsers(message: bytes) -> dict[str, Callable[[], Any]]:
    """Return, for each engine, a verified callable that parses `message` and reads READ_TAGS."""
    framing = Framing(b"FIX.4.4", MESSAGE_BYTES_LIMIT, 10)
    layouts = _learned_layouts(message)
    simplefix_parser = simplefix.FixParser()
    text = message.decode()
    byte_tags = [b"%d" % tag for tag in READ_TAGS]

    def ordinal() -> list[bytes]:
        framing.receive(message)
        ((layout, match),) = framing.matched_frames(layouts)
        fields = dict(zip(layout.tags, match.groups(), strict=True))
        return [fields[tag] for tag in byte_tags]

    def with_simplefix() -> list[bytes]:
        simplefix_parser.append_buffer(message)
        parsed = simplefix_parser.get_message()
        return [parsed.get(tag) for tag in READ_TAGS]

    def with_quickfix() -> list[str]:
        parsed = quickfix.Message(text, True)  # noqa: FBT003 - the binding has no keywords
        return [parsed.getField(tag) for tag in READ_TAGS]

    def with_fixcore() -> list[str]:
        parsed = FixcoreMessage.decode(message)
        return [parsed.get_field(tag) for tag in READ_TAGS]

    calls: dict[str, Callable[[], Any]] = {
        "Ordinal": ordinal,
        "simplefix": with_simplefix,
        "QuickFIX": with_quickfix,
        "fixcore-engine": with_fixcore,
    }
    expected = [dict(report_encoders.field_pairs(message))[tag] for tag in READ_TAGS]
    for name, call in calls.items():
        values = [value.decode() if isinstance(value, bytes) else value for value in call()]
        if values != expected:
            raise ValueError(f"{name} reads {values} instead of {expected}")
    return calls


def _learned_layouts(message: bytes) -> list[Layout]:
    """Return the layouts that a session learns from a few such orders."""
    framing = Framing(b"FIX.4.4", MESSAGE_BYTES_LIMIT, 10)
    layouts = Layouts(VENUE_DICTIONARIES[b"FIX.4.4"], {b"56": VENUE.encode()})
    while not layouts.learned:
        framing.receive(message)
        body = framing.next_frame()
        assert isinstance(body, bytes)
        fields = split_fields(body, VENUE_DICTIONARIES[b"FIX.4.4"])
        assert not isinstance(fields, FieldViolation)
        layouts.observe(fields)
    return layouts.learned
