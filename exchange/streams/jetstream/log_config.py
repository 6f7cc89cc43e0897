"""The configuration of the JetStream stream that holds a partition's log."""

from exchange.streams.address import JetStreamAddress
from exchange.streams.jetstream.log_reader import log_metadata
from exchange.streams.jetstream.subjects import Subjects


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
