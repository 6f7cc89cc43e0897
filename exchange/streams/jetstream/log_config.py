"""The configuration of the JetStream stream that holds a partition's log."""

import json
from collections.abc import Iterable

from ordinal.exchange.streams.address import JetStreamAddress
from ordinal.exchange.streams.api import LogError
from ordinal.exchange.streams.jetstream.log_reader import LogInfo, log_metadata
from ordinal.exchange.streams.jetstream.subjects import Subjects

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
"""The settings that must keep their defaults, because other values remove, reject or add messages."""


def build_log_config(address: JetStreamAddress, partition: str) -> dict[str, object]:
    """Return the request that creates a partition's log. The server never removes a message from it unasked."""
    subjects = Subjects(address.venue)
    return {
        "name": subjects.log_name(partition),
        "subjects": [subjects.log(partition)],
        "metadata": log_metadata(address.venue, partition),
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
    del required["metadata"]  # `fetch_info` checks it
    for key, expected in required.items():
        found = info.config.get(key, _DEFAULTS.get(key))
        if found != expected and not (key == "num_replicas" and found > expected):
            raise LogError(
                f"JetStream stream {required['name']} has an unsafe configuration: {key} is {json.dumps(found)}; "
                f"set it to {json.dumps(expected)}"
            )


def list_created_partitions(command: LogInfo) -> set[str]:
    """Return the partitions whose logs must exist, according to the command partition's log."""
    return set(command.config["metadata"].get(_CREATED, "").split())


def add_created_partitions(command: LogInfo, partitions: Iterable[str]) -> dict[str, object]:
    """Return the update of the command partition's log that records that `partitions` have logs."""
    created = " ".join(sorted(list_created_partitions(command).union(partitions)))
    return command.config | {"metadata": command.config["metadata"] | {_CREATED: created}}


def deleted_log_error(venue: str, partition: str) -> LogError:
    """Build the error for a log that is missing from a venue that has run."""
    return LogError(
        f"JetStream stream {Subjects(venue).log_name(partition)} has been deleted, but venue {venue} has other logs; "
        "restore it from a backup"
    )
