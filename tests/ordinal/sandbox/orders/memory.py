"""A sandbox in memory: the real driver, matcher and rendering, without sockets or sessions."""

import asyncio
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager
from types import SimpleNamespace

from exchange.matching.matcher import Matcher
from exchange.partitioners.user_partitioner import split_tape_record
from exchange.records.codec import encode
from exchange.records.trading import scripts, trade_tape
from exchange.records.trading.operator_commands import InstrumentHalted
from exchange.records.trading.order_entry import HeldRequest
from exchange.records.trading.reference_data import LimitSet
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.rules import RULES
from exchange.records.trading.rules import Rules as VenueRules
from exchange.reference.venue_state import VenueState
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.dictionary.tags import BY_BEGIN_STRING
from gateway.messages.dictionary.translation import translate_message
from gateway.messages.dictionary.wire_format import select_wire_format
from gateway.messages.execution_report import render
from gateway.order_entry.converter import RequestConverter
from gateway.sessions.delivery.dispatcher import recipients
from ordinal.sandbox.orders.driver import RuleDriver
from ordinal.sandbox.orders.instruments import Instruments
from ordinal.sandbox.proxy.scripted import complete_message
from ordinal.sandbox.rules.rules import Rules
from ordinal.sandbox.wire import Frame, adapt_inbound, split_fields
from tests.kit.dictionaries import stock_dictionaries, validate_frame
from tests.kit.records import day_end_at, instrument_set, participant_set, read_run
from tests.kit.wire import NINE_O_CLOCK, stamp


class MemorySandbox:
    """One client. It is the driver's StreamClient and Sessions."""

    def __init__(self, rules: str, version: str) -> None:
        self.received: list[dict[int, str]] = []
        self._format = select_wire_format(version, "strict", None)
        self.end = self.batches = 0
        self._version, self._matcher, self._staged = BY_BEGIN_STRING[version], Matcher("sym-1"), []
        self.driver = RuleDriver(self, Rules(rules), self, Instruments((), lambda _: None))
        state = VenueState()
        self._converter = RequestConverter({"sym-1": SimpleNamespace(state=state)})
        listed = instrument_set("XYZ", (1, 2, 1, 0)), participant_set("OMS"), participant_set(scripts.COUNTERPARTY)
        for record in (day_end_at(0), *listed, LimitSet(RULES, max(VenueRules))):
            state.apply(record)
            self._sequence("refdata", encode(record))

    def publication(self, *_: object, **__: object) -> MemorySandbox:
        return self

    subscribe = publication

    async def wait_open(self) -> None:
        pass

    async def state(self, *_: object) -> MemorySandbox:
        return self

    def count_order(self, *_: object) -> bool:
        return False

    add_event = send_directly = count_order

    def stage(self, payloads: list[bytes]) -> None:
        """Sequence the driver's records only once it waits, as a real sequencer would."""
        if not self._staged:
            asyncio.get_running_loop().call_soon(self._flush)
        self._staged += payloads

    def _flush(self) -> None:
        staged, self._staged, self.batches = self._staged, [], self.batches + 1
        for payload in staged:
            self._sequence(scripts.STREAM, payload)
        self.driver.on_level(self.end)

    def _sequence(self, stream: str, payload: bytes) -> None:
        position, self.end = self.end, self.end + 1
        self.driver.on_records(
            read_run(stream, [payload], position=position, event_time=NINE_O_CLOCK, sequencing_time=NINE_O_CLOCK)
        )
        for (_, to), output in [*self._matcher.apply(position, stream, 0, NINE_O_CLOCK, NINE_O_CLOCK, payload)]:
            self._sequence(to, output)
        for report in split_tape_record(trade_tape.decode_tape(payload)) if stream == trade_tape.STREAM else ():
            if report.participant == "OMS" and recipients(report):
                self._deliver(*translate_message(self._format, *render(report, "sym-1", "OMS")))

    def _deliver(self, msg_type: bytes, body: bytes) -> None:
        header = f"35={msg_type.decode()}|49=BROKER|56=OMS|34=2|52={stamp(0)[:17]}|".replace("|", "\x01").encode()
        frame = Frame(self._version.begin_string.encode(), split_fields(header + body))
        frame = complete_message(self.driver.orders.adapt_report("OMS", frame), "strict", is_copy=False)
        self.received.append({int(tag): value.decode() for tag, value in frame.fields})

    def validate(self) -> None:
        """Validate all messages against the stock dictionaries. None may have a repeating group."""
        for message in self.received:
            fields = [(b"%d" % tag, value.encode()) for tag, value in message.items()]
            frame = Frame(self._version.begin_string.encode(), fields).encode()
            validate_frame(frame, *stock_dictionaries(self._version))

    async def send(self, *messages: str, throttled: Collection[str] = ()) -> None:
        """Send a burst of messages, each from `35=` on, and wait for their steps. `throttled` has ClOrdIDs."""
        for text in messages:
            fields = split_fields(f"{text}|34=2|49=OMS|60={stamp(0)}|".replace("|", "\x01").encode())
            frame = adapt_inbound(Frame(self._version.begin_string.encode(), fields), {}, is_for_rules=True)
            values = dict(frame.fields)
            message = ApplicationMessage(msg_type=frame.msg_type, sequence_index=1, msg_seq_num=2, fields=values)
            refusal = RejectReason.THROTTLED if values.get(b"11", b"").decode() in throttled else None
            _, request = self._converter.convert_slow_path("sym-1", message, 0, refusal)
            self._sequence("orders/OMS/OMS", encode(HeldRequest(request, values[b"213"])))
        await self.driver.wait_until_idle()

    def halt(self) -> None:
        self._sequence("operator", encode(InstrumentHalted("XYZ", "ana", "")))

    def rows(self, *tags: int) -> list[str]:
        """Return the values of some tags in each message, with `-` for an absent one."""
        return [" ".join(message.get(tag, "-") for tag in tags) for message in self.received]


@asynccontextmanager
async def run_in_memory(rules: str, version: str = "FIX.4.4") -> AsyncIterator[MemorySandbox]:
    sandbox = MemorySandbox(rules, version)
    await sandbox.driver.catch_up()
    async with asyncio.timeout(10), asyncio.TaskGroup() as tasks:
        driving = tasks.create_task(sandbox.driver.run())
        await asyncio.sleep(0)
        yield sandbox
        driving.cancel()
