"""Creates a venue's logs, and checks that the logs and the servers are usable. Several indexers may do so at once.

A log can be missing because its partition is new, or because it has been deleted. A deleted log must not be created
again, because its positions would restart at 0. To tell the two cases apart, the command partition's log is created
first. Each other log is added to a list in the command log's metadata once it exists. If a listed log is missing, it
has been deleted, which is an error.
"""

import asyncio
import json
from collections.abc import Collection, Iterable
from http import HTTPStatus

import msgspec

from exchange.records.partitions import COMMAND
from exchange.runtime.reasons import reason_of
from exchange.runtime.remedies import format_command
from exchange.streams.address import JetStreamAddress
from exchange.streams.api import LogError
from exchange.streams.jetstream.connection import Connection, NoRespondersError
from exchange.streams.jetstream.log_info import Acknowledgement, LogInfo, NatsApiError, decode_api_error
from exchange.streams.jetstream.log_reader import VENUE_ID, LogMissingError, NatsLogReader, log_metadata
from exchange.streams.jetstream.parts import ENVELOPE_BYTES, Head, encode_head, split_into_parts
from exchange.streams.jetstream.publication import MESSAGE_BYTES
from exchange.streams.jetstream.subjects import Subjects
from exchange.streams.moving import MOVE_GUIDE
from exchange.streams.venue_id import derive_venue_id, explain_other_venue

_TIMEOUT_S, _STORE_TIMEOUT_S = 1.0, 10.0
_NOT_ENABLED = (10039, 10076)
_NO_PEERS, _NAME_IN_USE, _NOT_CLUSTERED = 10005, 10058, 10074
_CREATED = "ordinal.partitions"
"""The key in the command log's metadata that lists the partitions whose logs have been created."""
_DEFAULTS: dict[str, object] = {
    "max_age": 0,
    "max_msgs": -1,
    "max_msgs_per_subject": -1,
    "max_msg_size": -1,
    "allow_msg_ttl": False,
    "allow_rollup_hdrs": False,
    "no_ack": False,
    "sealed": False,
    "persist_mode": "default",
    "subject_transform": None,
    "sources": None,
}
"""The JetStream stream settings that a log must leave at their defaults, each with its default value.

With other values, the server could remove, reject or add messages.
"""


def build_log_config(address: JetStreamAddress, partition: str) -> dict[str, object]:
    """Return the JetStream stream config of a partition's log. It sets no age or size limit, so nothing expires."""
    subjects, identity = Subjects(address.venue), {VENUE_ID: address.venue_id} if address.venue_id else {}
    return {
        "name": subjects.log_name(partition),
        "subjects": [subjects.log(partition)],
        "metadata": log_metadata(address, partition) | identity,
        "num_replicas": address.replicas,
        "storage": "file",
        "retention": "limits",
        "discard": "new",
        "deny_delete": True,
        "allow_direct": True,
        "republish": {"src": subjects.log(partition), "dest": subjects.live(partition)},
    }


def check_log_config(address: JetStreamAddress, partition: str, info: LogInfo) -> None:
    """Raise LogError if a log's configuration has been changed in a way that can lose messages."""
    required = _DEFAULTS | build_log_config(address, partition)
    del required["metadata"]  # `fetch_info` has already checked the metadata
    for key, expected in required.items():
        found = info.config.get(key, _DEFAULTS.get(key))
        if key == "num_replicas":
            if found < expected:
                raise LogError(
                    f"jetstream.replicas: {expected}, but JetStream stream {required['name']} has {found}; "
                    f"set replicas = {found}, or get more with ordinal move ({MOVE_GUIDE})"
                )
        elif found != expected:
            raise LogError(
                f"JetStream stream {required['name']} has an unsafe configuration: {key} is {json.dumps(found)}; "
                f"set it to {json.dumps(expected)}"
            )


def list_created_partitions(command: LogInfo) -> set[str]:
    """Return the partitions whose logs have been created. The metadata of the `command` log lists them."""
    return set(command.config["metadata"].get(_CREATED, "").split())


def add_created_partitions(command: LogInfo, partitions: Iterable[str]) -> dict[str, object]:
    """Return the `command` log's config, with `partitions` added to the metadata that lists all created logs."""
    created = " ".join(sorted(list_created_partitions(command).union(partitions)))
    return command.config | {"metadata": command.config["metadata"] | {_CREATED: created}}


def deleted_log_error(venue: str, partition: str) -> LogError:
    """Build the error for a partition's log that once existed and has been deleted."""
    return LogError(
        f"JetStream stream {Subjects(venue).log_name(partition)} has been deleted, but venue {venue} has other logs; "
        "restore it from a backup"
    )


class SuspectedLogError(LogError):
    """An error that can also occur briefly while a cluster starts. It counts as real only if it persists."""


class JetStreamDisabledError(SuspectedLogError):
    """JetStream is disabled on the server, for example because its disk has filled up. The logs may be intact."""


async def call_api(connection: Connection, action: str, request: object, timeout_s: float) -> NatsApiError | None:
    """Send a request to the JetStream API, and return its error, if any. Raises ConnectionError."""
    payload = b"" if request is None else msgspec.json.encode(request)
    return decode_api_error(await connection.request(f"$JS.API.{action}", payload, timeout_s))


async def hand_over_leadership(connection: Connection, partition: str, successor: str) -> None:
    """Ask a log's leader to step down in favour of the server `successor`. Raises ConnectionError."""
    action = f"STREAM.LEADER.STEPDOWN.{connection.subjects.log_name(partition)}"
    await call_api(connection, action, {"placement": {"preferred": successor}}, _TIMEOUT_S)


async def store_in_index(connection: Connection, partition: str, data: bytes) -> int:
    """Append a message to a log under the subject for index entries. Return its sequence number.

    Raises ConnectionError.
    """
    reply = await connection.request(connection.subjects.index(partition), data, _STORE_TIMEOUT_S)
    stored = msgspec.json.decode(reply, type=Acknowledgement)
    if stored.error is not None:
        raise ConnectionError(f"cannot write to the index of {partition}: {stored.error.description}")
    return stored.seq


async def fit_in_message(connection: Connection, partition: str, content: bytes, *, is_split: bool = False) -> bytes:
    """Return the message to publish for `content`. The content may be too large for one message.

    Normally the result is `content` itself. But if it is too large, or if `is_split` is set, it is first stored in
    the log as one or more parts. The result is then a small message, the head, that lists the sequence numbers of the
    parts.
    """
    parts = split_into_parts(content, connection.max_payload, is_forced=is_split)
    sequences = [await store_in_index(connection, partition, part) for part in parts]
    return encode_head(Head(sequences, len(content))) if parts else content


async def check_server(connection: Connection, record_bytes: int) -> None:
    """Raise LogError if the connected server has JetStream disabled, or if its `max_payload` is too small.

    Raises ConnectionError if the cluster does not answer.
    """
    needed = max(record_bytes, MESSAGE_BYTES) + ENVELOPE_BYTES
    if connection.connected and connection.max_payload < needed:
        raise LogError(
            f"the NATS server's max_payload is {connection.max_payload}, too small for record_bytes = "
            f"{record_bytes}; set max_payload to at least {needed}"
        )
    try:
        error = await call_api(connection, "INFO", None, _TIMEOUT_S)
        is_enabled = error is None or error.err_code not in _NOT_ENABLED
    except NoRespondersError:
        is_enabled = False
    except ConnectionError as error:
        raise ConnectionError(connection.reason or "the NATS cluster has no leader") from error
    if not is_enabled:
        raise JetStreamDisabledError(
            f"JetStream is not enabled for NATS user {connection.process}; enable it on the servers and in the account"
        )


async def check_venue_id(connection: Connection) -> str:
    """Check that the existing logs belong to this venue, and store the configured venue ID if they have none.

    The logs' *derived* ID is computed from the creation time of the command partition's log. If the config has an ID
    and the logs have none, the configured ID must equal the derived ID.

    Return the derived ID, or "" if the command partition has no log. Raises LogError, or ConnectionError if the caller
    should retry.
    """
    log, configured = NatsLogReader(connection, COMMAND), connection.address.venue_id
    command = await _find_log(log)
    if command is None:
        return ""
    metadata, derived = command.config["metadata"], derive_venue_id(command.created)
    if problem := explain_other_venue(f"JetStream stream {log.name}", configured, metadata.get(VENUE_ID, ""), derived):
        raise LogError(problem)
    if configured and VENUE_ID not in metadata:
        await configure_log(connection, "UPDATE", log, command.config | {"metadata": metadata | {VENUE_ID: configured}})
    return derived


async def prepare_logs(connection: Connection, partitions: Collection[str], may_be_new: bool = True) -> None:
    """Create the logs of new partitions, and check that no existing log is misconfigured, truncated or deleted.

    If the venue has no logs at all, they are created only if `may_be_new` is set and the config has no cluster
    generation. Raises LogError, or ConnectionError if the caller should retry.
    """
    venue, logs = connection.address.venue, {name: NatsLogReader(connection, name) for name in partitions}
    command = await _find_log(logs[COMMAND])
    others = [name for name in partitions if name != COMMAND]
    found = dict(zip(others, await asyncio.gather(*(_find_log(logs[name]) for name in others)), strict=True))
    if command is None and any(found.values()):
        raise SuspectedLogError(str(deleted_log_error(venue, COMMAND)))
    # A generation number in the config means that the venue has traded before, and is being restored or moved to this
    # cluster. Do not create empty logs for it. On empty logs, the venue would reuse its order and trade IDs.
    if command is None and (generation := connection.address.generation):
        remedy = "run ordinal restore or ordinal move"
        raise ConnectionError(f"jetstream.generation = {generation} has no logs yet; {remedy}")
    if command is None and not may_be_new:
        remedy = f"start the servers on their stores, or for a new venue run `{format_command('create')}` on one node"
        raise ConnectionError(f"the NATS servers have no logs of venue {venue}; {remedy}")
    command = command or await _create_log(connection, logs[COMMAND])
    created = list_created_partitions(command)
    for name, info in (found | {COMMAND: command}).items():
        if info is not None:
            check_log_config(connection.address, name, info)
            await logs[name].check_complete(info)
        elif name in created:
            raise SuspectedLogError(str(deleted_log_error(venue, name)))
    await asyncio.gather(*(_create_log(connection, logs[name]) for name in others if found[name] is None))
    if not created.issuperset(partitions):
        await configure_log(connection, "UPDATE", logs[COMMAND], add_created_partitions(command, partitions))


async def _find_log(log: NatsLogReader) -> LogInfo | None:
    try:
        return await log.fetch_info()
    except LogMissingError:
        return None


async def _create_log(connection: Connection, log: NatsLogReader) -> LogInfo:
    await configure_log(connection, "CREATE", log, build_log_config(connection.address, log.partition))
    return await log.fetch_info()


async def delete_log(connection: Connection, log: NatsLogReader) -> None:
    """Delete a log, if it exists. Raises ConnectionError if the caller should retry."""
    error = await call_api(connection, f"STREAM.DELETE.{log.name}", None, _STORE_TIMEOUT_S)
    if error is not None and error.code != HTTPStatus.NOT_FOUND:
        raise ConnectionError(f"cannot delete JetStream stream {log.name}: {error.description}")


async def configure_log(connection: Connection, action: str, log: NatsLogReader, config: object) -> None:
    """Create or update a log. Raises LogError, or ConnectionError if the caller should retry."""
    failure = f"cannot {action.lower()} JetStream stream {log.name}"
    try:
        error = await call_api(connection, f"STREAM.{action}.{log.name}", config, _TIMEOUT_S)
    except ConnectionError as unanswered:
        raise ConnectionError(f"{failure}: {reason_of(unanswered)}") from unanswered
    if error is None or error.err_code == _NAME_IN_USE:  # the name is in use if another indexer has just created it
        return
    if error.err_code == _NOT_CLUSTERED:
        raise LogError(f"{failure}: {error.description}; use a cluster of {connection.address.replicas} servers")
    if error.code == 400 and error.err_code != _NO_PEERS:
        raise SuspectedLogError(f"{failure}: {error.description}; use another venue.name or another NATS account")
    raise ConnectionError(f"{failure}: {error.description}")
