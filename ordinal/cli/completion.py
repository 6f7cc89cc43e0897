"""Shell completion of the names in a config and in its venue's log. An invalid config gives no completions."""

from collections.abc import Callable, Iterable
from itertools import pairwise
from pathlib import Path

import typer

from exchange.records.ledger.names import TRANSACTIONS, trades_stream
from exchange.records.partitions import CLEARING
from exchange.records.trading import clock, operator_commands, reference_data, trade_tape
from exchange.records.trading.credit import CREDIT
from exchange.records.trading.order_entry import order_stream
from exchange.records.trading.user_stream import user_stream
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import OPERATOR, default_data_dir
from ordinal.config.venue import Venue
from ordinal.errors import UsageError
from ordinal.history.venue_log import find_entities

Complete = Callable[[typer.Context, str], list[str]]


def _from_config(names: Callable[[Venue, Path, str], Iterable[str]]) -> Complete:
    """Build a completer that calls `names` with the config, data directory and partition on the command line."""

    def complete(ctx: typer.Context, incomplete: str) -> list[str]:
        # While an option lacks its value, nothing is parsed and the raw words are in ctx.args.
        given = _merged_params(ctx)
        words = ctx.args or [str(given[name]) for name in ("config", "partition") if given.get(name)]
        data = dict(pairwise(words)).get("--data") or given.get("data")
        try:
            venue = load_venue(Path(words[0]))
            data_dir = Path(str(data)) if data else default_data_dir(venue.file)
        except UsageError, IndexError:
            return []
        return [name for name in names(venue, data_dir, "".join(words[1:2])) if name.startswith(incomplete)]

    return complete


def _merged_params(ctx: typer.Context) -> dict[str, object]:
    """Merge the parameters of a command and its parents: `admin` has the config, `halt` the symbol."""
    given, ancestor = ctx.params, ctx.parent
    while ancestor is not None:
        given, ancestor = ancestor.params | given, ancestor.parent
    return given


def _streams(venue: Venue, data_dir: Path, partition: str) -> list[str]:
    entities = find_entities(venue, data_dir)
    if partition in venue.symbol_partitions:
        orders = [order_stream(session.participant, session.comp_id) for session in entities.sessions]
        return [
            trade_tape.STREAM,
            clock.STREAM,
            clock.HEARTBEAT_STREAM,
            reference_data.STREAM,
            operator_commands.STREAM,
            operator_commands.emergency_stream(OPERATOR),
            *((CREDIT,) if venue.supports_credit else ()),
            *orders,
        ]
    if partition == CLEARING:
        return [TRANSACTIONS, clock.STREAM, reference_data.STREAM, *map(trades_stream, venue.symbol_partitions)]
    members = [participant.name for participant in entities.participants if participant.user_partition == partition]
    return [user_stream(source, participant) for source in venue.symbol_partitions for participant in members]


partitions = _from_config(lambda venue, *_: venue.partitions)
processes = _from_config(lambda venue, *_: (*venue.processes, OPERATOR))
streams = _from_config(_streams)
sessions = _from_config(lambda venue, data, _: [it.comp_id for it in find_entities(venue, data).sessions])
symbols = _from_config(lambda venue, data, _: [it.symbol for it in find_entities(venue, data).instruments])
participants = _from_config(lambda venue, data, _: [it.name for it in find_entities(venue, data).participants])
