"""The real decoders of two symbol partitions and the clearing partition, over in-memory logs that a test schedules."""

import random
from collections import defaultdict
from collections.abc import Callable, Collection
from functools import partial

from exchange.decoding.decoder import ReadLevel
from exchange.hosting.decoders import decoder_specs
from exchange.records.codec import Payload, encode
from exchange.records.ledger.operations import (
    DefineAsset,
    Deposit,
    Operation,
    PlaceHold,
    Submission,
    Transfer,
    Withdrawal,
)
from exchange.records.positions import Destination, Record
from exchange.records.trading.order_entry import (
    MassScope,
    NewOrder,
    OrderOptions,
    OrderType,
    Side,
)
from exchange.records.trading.reference_data import LimitSet
from exchange.records.trading.rules import LATEST_RULES, RULES
from tests.kit.records import (
    cancel_order,
    instrument_set,
    mass_cancel,
    new_order,
    participant_set,
    replace_order,
)

SYMBOL_PARTITIONS = ("sym-1", "sym-2")
CHECKED = ("DUNE", "ECHO")
INSTRUMENTS = {
    "ALFA": ("sym-1", (1, 2, 1, 0), {"price_band_bps": 1000, "maker_fee": "-1", "taker_fee": "2.5"}),
    "DUST": ("sym-1", (3, 3, 1, 2), {}),  # a lot costs a fraction of a cent
    "BETA": ("sym-2", (1, 2, 1, 0), {}),
    "HALF": ("sym-2", (671, 5, 15, 1), {"base": "ALFA"}),  # cash and quantity both have a remainder
}
ASSETS = {"USD": 2, "ALFA": 0, "BETA": 0, "DUST": 2}


class Log:
    """One partition. A crash may lose the records from `durable` on."""

    def __init__(self) -> None:
        self.records: list[Record] = []
        self.streams: dict[str, list[bytes]] = defaultdict(list)
        self.durable = 0

    def append(self, stream: str, payload: bytes, now: int) -> None:
        self.records.append(Record(len(self.records), stream, len(self.streams[stream]), now, now, payload))
        self.streams[stream].append(payload)

    def truncate(self, end: int) -> None:
        while len(self.records) > end:
            self.streams[self.records.pop().stream].pop()


class Stage:
    """A decoder with its checkpoints, and all its output by destination. It reads at its declared level by default."""

    def __init__(self, kind: str, partition: str, log: Log, level: ReadLevel | None = None) -> None:
        self.spec, self.partition, self.log = decoder_specs({})[kind], partition, log
        self.level = level or self.spec.read_level
        self.decoder, self.position = self.spec.factory(partition), 0
        self.outputs: dict[Destination, list[bytes]] = defaultdict(list)
        self._checkpoints: list[tuple[int, dict[str, bytes], dict[Destination, int]]] = []
        self.checkpoint()

    def read(self, count: int | None = None) -> None:
        end = self.log.durable if self.level is ReadLevel.DURABLE else len(self.log.records)
        for record in self.log.records[self.position : end][:count]:
            self.position += 1
            if self.decoder.reads(record.stream):
                for destination, payload in self.decoder.apply(*record):
                    self.outputs[destination].append(payload)

    def checkpoint(self) -> None:
        parts = {part.name: part.encode() for part in self.decoder.snapshot()}
        self._checkpoints.append((self.position, parts, {to: len(each) for to, each in self.outputs.items()}))

    def restart(self) -> None:
        """Go back to the last durable checkpoint."""
        while self._checkpoints[-1][0] > self.log.durable:
            self._checkpoints.pop()
        self.position, parts, counts = self._checkpoints[-1]
        self.decoder = self.spec.factory(self.partition)
        self.decoder.restore(parts)
        for destination, payloads in self.outputs.items():
            del payloads[counts.get(destination, 0) :]


class CreditVenue:
    """DUNE and ECHO are credit-checked and have no funds. ACME is not checked."""

    def __init__(self, rules: int = LATEST_RULES) -> None:
        self.now = 1_750_000_000_000_000_000
        self.logs = {name: Log() for name in (*SYMBOL_PARTITIONS, "clearing")}
        roles = [(kind, name) for name in SYMBOL_PARTITIONS for kind in ("matcher", "clearer")]
        roles += [("transactor", "clearing"), ("risk", "clearing")]
        self.stages = {f"{kind}:{name}": Stage(kind, name, self.logs[name]) for kind, name in roles}
        self.requests = 0
        self.orders: list[tuple[str, NewOrder]] = []
        for partition in self.logs:
            self.put(partition, "refdata", LimitSet(RULES, rules))
        for asset, scale in ASSETS.items():
            self.put("clearing", "refdata", DefineAsset(asset, scale))
        for symbol, (partition, units, options) in INSTRUMENTS.items():
            self.put(partition, "refdata", instrument_set(symbol, units, 2**62, **options))
        for name in ("ACME", *CHECKED):
            self.set_participant(name, credit_check=name in CHECKED)
        self.run()

    def put(self, partition: str, stream: str, record: Payload) -> None:
        self.logs[partition].append(stream, encode(record), self.now)

    def set_participant(self, name: str, **keys: object) -> None:
        for partition in self.logs:
            self.put(partition, "refdata", participant_set(name, **keys))

    def submit(self, operation: Operation) -> None:
        self.put("clearing", "operations/ledger", Submission(operation))

    def request(self, participant: str, symbol: str, build: Callable[..., Payload], **fields: object) -> Payload:
        """Sequence a member request with a new ClOrdID. `build` is one of `tests.kit.records`, and gets `fields`."""
        self.requests += 1
        record = build(f"C{self.requests}", symbol=symbol, msg_seq_num=self.requests, **fields)
        self.put(INSTRUMENTS[symbol][0], f"orders/{participant}/{participant}-1", record)
        return record

    def order(self, participant: str, symbol: str, side: int, lots: int, price: int | None, lifetime: int = 0) -> None:
        order_type = OrderType.MARKET if price is None else OrderType.LIMIT
        order = self.request(
            participant,
            symbol,
            new_order,
            side=side,
            quantity=lots,
            price=price,
            order_type=order_type,
            time_in_force=lifetime,
            units=INSTRUMENTS[symbol][1],
        )
        self.orders.append((participant, order))

    def stop(self, participant: str, symbol: str, side: int, lots: int, stop_price: int) -> None:
        self.request(
            participant,
            symbol,
            new_order,
            side=side,
            quantity=lots,
            order_type=OrderType.STOP,
            options=OrderOptions(stop_price=stop_price),
            units=INSTRUMENTS[symbol][1],
        )

    def cancel_all(self, participant: str, symbol: str) -> None:
        self.request(
            participant,
            symbol,
            mass_cancel,
            scope=MassScope.SYMBOL,
            whole_participant=True,
            targets=(INSTRUMENTS[symbol][0],),
        )

    def tick(self, seconds: int) -> None:
        self.now += seconds * 1_000_000_000
        for log in self.logs.values():
            log.append("clock", b"", self.now)

    def publish(self, stage: Stage, destination: Destination, count: int | None = None) -> None:
        """Continue a stream from its end, which also republishes a lost tail."""
        partition, stream = destination
        log, payloads = self.logs[partition], stage.outputs[destination]
        end = len(log.streams[stream])
        assert payloads[:end] == log.streams[stream][: len(payloads)], "an effect outlived its cause"
        for payload in payloads[end:][:count]:
            log.append(stream, payload, self.now)

    def run(self, stopped: Collection[str] = ()) -> None:
        """Run all decoders except those with a `stopped` role until they produce nothing more."""
        for _ in range(100):
            for log in self.logs.values():
                log.durable = len(log.records)
            for stage in (stage for role, stage in self.stages.items() if role not in stopped):
                stage.read()
                for destination in stage.outputs:
                    self.publish(stage, destination)
            if all(log.durable == len(log.records) for log in self.logs.values()):
                return
        raise AssertionError("the decoders never become idle")


def put_random_input(venue: CreditVenue, choice: random.Random) -> None:
    """Sequence a request, an operation or a tick. Funds are scarce, so that budgets are often exhausted."""
    draw, account, symbol = choice.random(), choice.choice(CHECKED), choice.choice(tuple(INSTRUMENTS))
    asset = choice.choice(("USD", *ASSETS))
    amount = choice.randrange(1, 1500 if asset == "USD" else 15)
    lots, price = choice.randrange(1, 8), choice.randrange(97, 104)
    if draw < 0.05:
        venue.stop(account, symbol, Side.BUY, lots, stop_price=price)
    elif draw < 0.5:
        limit, lifetime = choice.choice((None, *[price] * 9)), choice.choice((0, 0, 0, 1, 3, 4))
        venue.order(choice.choice(("ACME", *CHECKED)), symbol, choice.choice((1, 2)), lots, limit, lifetime)
    elif draw < 0.62 and venue.orders:
        owner, order = choice.choice(venue.orders[-6:])
        symbol, side = order.attributes.symbol, order.attributes.side
        build = cancel_order if draw < 0.54 else partial(replace_order, quantity=lots, price=price, units=order.units)
        venue.request(owner, symbol, build, orig_cl_ord_id=order.cl_ord_id, side=side)
    elif draw < 0.65:
        venue.cancel_all(account, symbol)
    elif draw < 0.92:
        venue.submit(choice.choice((Deposit, Deposit, Deposit, Withdrawal, Withdrawal))(account, asset, amount))
    elif draw < 0.94:
        venue.submit(Transfer(account, "ACME", asset, amount))
    elif draw < 0.96:
        venue.submit(
            PlaceHold(f"h{venue.requests}", source=account, target="ACME", asset=asset, amount=amount, timeout_s=1)
        )
    else:
        venue.tick(choice.choice((1, 3)))
