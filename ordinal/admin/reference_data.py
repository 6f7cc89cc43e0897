"""Publishes the config's reference data when a venue starts."""

import asyncio
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from ordinal.admin.kill_switch import copy_kill_switches
from ordinal.admin.ledger_reference_data import (
    find_missing_assets,
    missing_limits,
    publish_ledger_records,
    read_ledger_records,
)
from ordinal.admin.operator_peer import OperatorPeer, operator_peer
from ordinal.admin.plan import Plan, plan_reference_data
from ordinal.admin.published import PublishedData, lock_published
from ordinal.config.venue import Venue
from ordinal.errors import ConfigErrors
from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.platform.epochs import RecordsLost
from ordinal.exchange.records.trading import operator_commands
from ordinal.exchange.records.trading.operator_commands import (
    InstrumentHalted,
    InstrumentResumed,
    OperatorCommand,
    PhaseSet,
    decode_operator_command,
)
from ordinal.exchange.records.trading.reference_data import CONFIG, STREAM, InstrumentAdded, RefdataRecord
from ordinal.exchange.telemetry.log import logger

log = logger()


def plan_start(venue: Venue, published: PublishedData, defer_changes: bool = False) -> Plan:
    """Plan the records of a start. Raise ConfigError for a change that needs a reload, unless `defer_changes` is set.

    A start cannot check halts, and a stale config must not cancel orders or undo a reload.
    """
    plan = plan_reference_data(venue, published, int(time.time()), changes_market=False)
    errors = ConfigErrors(venue.file)
    for key, old, new in () if defer_changes else plan.market_changes:
        remedy = f"start with --defer-changes, then run: ordinal admin {venue.file} reload"
        errors.add(key, f"changed to {new}, but the published value is {old}; restore it, or {remedy}")
    errors.raise_if_any()
    return plan


async def publish_reference_data(venue: Venue, data_dir: Path, defer_changes: bool = False) -> bool:
    """Publish the missing reference data to the ledger and every symbol partition, and wait until it is settled.

    Return whether the venue is new: its log had no reference data. All partitions are checked before anything is
    published. Raises ConfigError as `plan_start` does, and UnreachableError if the sequencer does not respond.
    """
    async with operator_peer(venue, data_dir) as peer:
        published = await lock_published(venue, peer, venue.symbol_partitions)
        plan = plan_start(venue, published, defer_changes)
        missing = {name: [*records, *plan.takeovers.get(name, ())] for name, records in plan.records.items()}
        ledger = await read_ledger_records(venue, peer)
        is_new = not ledger and not any(published.records.values())
        assets = await find_missing_assets(venue, data_dir, ledger, plan.listings.values())
        await publish_ledger_records(peer, [*missing_limits(venue, ledger), *assets])
        await copy_kill_switches(peer, published.records)
        await asyncio.gather(
            *(peer.publish(partition, STREAM, [*map(encode, entries)]) for partition, entries in missing.items())
        )
        if any(published.records.values()):  # an empty log starts as a new venue
            await _halt_additions_after_loss(peer, missing)
        for partition, entries in missing.items():
            end = peer.end(partition, STREAM)
            log.info("reference data published", partition=partition, records=len(entries), end=end)
    for key, old, new in plan.market_changes:
        log.warning("change deferred until the next reload", key=key, published=old, configured=new)
    for table in venue.instruments:
        if published.is_moving(table.symbol):
            log.warning("instrument is not listed until a reload completes its move", symbol=table.symbol)
    return is_new


async def _halt_additions_after_loss(peer: OperatorPeer, published: Mapping[str, Sequence[RefdataRecord]]) -> None:
    """Halt the instruments that this start has listed, if trading has not been resumed since a loss.

    The loss has halted only those in the surviving log. The others must also wait for the operator, who may have lost
    kill switches to repeat.
    """
    added = {name: [it.symbol for it in each if isinstance(it, InstrumentAdded)] for name, each in published.items()}
    if not any(added.values()) or not await _is_closed_by_loss(peer, published):
        return
    for partition, symbols in added.items():
        if symbols:
            halts = [encode(InstrumentHalted(symbol, CONFIG, "listed after a data loss")) for symbol in symbols]
            await peer.open(partition, operator_commands.STREAM)
            await peer.publish(partition, operator_commands.STREAM, halts)


async def _is_closed_by_loss(peer: OperatorPeer, partitions: Iterable[str]) -> bool:
    """Return whether the venue has recorded a loss, and no instrument has been resumed since."""
    latest: set[type] = set()
    for partition in partitions:
        commands = map(decode_operator_command, await peer.read(partition, operator_commands.STREAM))
        latest.update([type(it) for it in commands if isinstance(it, RecordsLost) or _ends_halt(it)][-1:])
    return latest == {RecordsLost}


def _ends_halt(command: OperatorCommand | None) -> bool:
    return isinstance(command, InstrumentResumed) or (isinstance(command, PhaseSet) and command.symbol is not None)
