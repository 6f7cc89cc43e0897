"""The config of the bots' process, which `ordinal run --bots` and `ordinal process CONFIG bots` derive and write."""

from decimal import Decimal
from pathlib import Path

import msgspec
from msgspec import Struct

from exchange.hosting.process_config import ProcessConfig
from exchange.records.trading.entities import Instrument
from exchange.runtime.files import write_private_file
from ordinal.config.entity_checks import Entities
from ordinal.config.process_plan import OPERATOR, peer_config, run_dir
from ordinal.config.tables import BotInstrumentTable, BotsTable
from ordinal.config.venue import BOTS, Process, Venue
from ordinal.errors import UsageError
from ordinal.fix_tools.bots.market_model import BotInstrument

BOTS_MODULE = "ordinal.fix_tools.bots.run_bots"
_DEFAULT_SIZE_LOTS = 100
_LOOPBACK = {"0.0.0.0": "127.0.0.1", "::": "::1"}


class BotPlan(Struct, frozen=True):
    """Everything that the bots' process needs.

    The log, which has the entities, is reached as `operator`. A bot tries the order-entry `addresses` in turn.
    """

    addresses: tuple[tuple[str, int], ...]
    target: str
    bots: BotsTable
    instruments: tuple[BotInstrumentTable, ...]
    operator: ProcessConfig
    status_socket: str
    state_file: str

    @property
    def status_path(self) -> Path:
        """The process's status socket."""
        return Path(self.status_socket)

    def find_participants(self, entities: Entities) -> list[str]:
        """Return the participants of the bots' sessions."""
        names = (*self.bots.makers, *self.bots.takers)
        return [session.participant for session in entities.sessions if session.comp_id in names]

    def build_instruments(self, entities: Entities) -> list[BotInstrument]:
        """Return those of the bots' instruments that are listed, in their current ticks and lots."""
        listed = {instrument.symbol: instrument for instrument in entities.instruments}
        return [_build_instrument(table, listed[table.symbol]) for table in self.instruments if table.symbol in listed]


def plan_bots(venue: Venue, data_dir: Path, node: str | None = None) -> BotPlan:
    """Derive the plan of bots that run on `node`. Raise UsageError if the config has no bots."""
    bots = venue.bots
    if bots is None:
        raise UsageError(f"{venue.file}: has no bots; add a [bots] table, as in config/demo.toml, or omit --bots")
    # The bots need no check for plain TCP: a venue with bots has no TLS, so its operator has allowed these addresses.
    gateways = [process for process in venue.processes.values() if "order_entry" in process.ports]
    return BotPlan(
        addresses=tuple((_find_host(venue, gateway, node), gateway.ports["order_entry"]) for gateway in gateways),
        target=venue.comp_id,
        bots=bots,
        instruments=venue.bot_instruments,
        operator=peer_config(venue, data_dir, OPERATOR),
        status_socket=str(run_dir(data_dir) / f"{BOTS}.sock"),
        state_file=str(data_dir / f"{BOTS}.json"),
    )


def _find_host(venue: Venue, gateway: Process, node: str | None) -> str:
    host = venue.listen_host(gateway) if gateway.node == node else venue.nodes[str(gateway.node)].host
    return _LOOPBACK.get(host, host)


def _build_instrument(table: BotInstrumentTable, instrument: Instrument) -> BotInstrument:
    tick = Decimal(instrument.tick)
    found = BotInstrument(
        symbol=table.symbol,
        units=instrument.units,
        largest_order=instrument.max_order_qty,
        price=max(1, int(Decimal(table.price) / tick)),
        volatility=float(Decimal(table.volatility) / tick) / 60**0.5,
        size=_DEFAULT_SIZE_LOTS if table.size is None else max(1, int(Decimal(table.size) / Decimal(instrument.lot))),
        min_notional=float(instrument.min_notional or 0),
        max_price=instrument.max_price_ticks,
    )
    limit = instrument.max_position_lots
    return found if limit is None else found.limit_position(limit)


def write_plan(plan: BotPlan) -> Path:
    """Write the plan next to the status socket, with mode 0600 because it has a password. Return its path."""
    path = plan.status_path.with_suffix(".plan")
    write_private_file(path, msgspec.json.encode(plan).decode())
    return path
