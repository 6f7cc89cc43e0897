"""The NATS subjects and JetStream stream names of a venue."""

import re
from dataclasses import dataclass

PERMANENT_STREAMS = frozenset({"operator", "refdata", "_time"})
"""The streams that processes read from position 0 at every start. Retention never removes their records."""

_UNSAFE = re.compile(r"[^A-Za-z0-9_-]")


def escape_token(text: str) -> str:
    """Percent-encode `text`, so that it is one subject token and contains no wildcard."""
    return _UNSAFE.sub(lambda match: "".join(f"%{byte:02X}" for byte in match[0].encode()), text) or "%"


@dataclass(frozen=True, slots=True)
class Subjects:
    """The subjects of one venue, which all start with `ordinal.<venue>`."""

    venue: str

    @property
    def root(self) -> str:
        """The prefix of every subject."""
        return f"ordinal.{escape_token(self.venue)}"

    def log_name(self, partition: str) -> str:
        """Return the name of the JetStream stream that holds a partition's log."""
        return f"ordinal_{escape_token(self.venue)}_{partition}"

    def log(self, partition: str, suffix: str = ">") -> str:
        """Return a subject in a partition's log, by default the wildcard for all of them."""
        return f"{self.root}.log.{partition}.{suffix}"

    def live(self, partition: str) -> str:
        """Return the wildcard subject on which the server republishes a partition's committed messages."""
        return f"{self.root}.live.{partition}.>"

    def stream(self, partition: str, stream: str) -> str:
        """Return the subject of a stream: `orders/ACME/ACME-1` has the suffix `data.orders.ACME.ACME-1`."""
        group = "permanent" if stream in PERMANENT_STREAMS else "data"
        return self.log(partition, ".".join((group, *map(escape_token, stream.split("/")))))

    def index(self, partition: str) -> str:
        """Return the subject of a partition's index entries."""
        return self.log(partition, "index")

    def floor(self, partition: str) -> str:
        """Return the subject of the messages that record what retention removes from a partition's log."""
        return self.log(partition, "floor")

    def owner(self, process: str, instance: str) -> str:
        """Return the subject on which one instance of a process answers liveness probes."""
        return f"{self.root}.owner.{escape_token(process)}.{instance}"

    def status(self, node: str) -> str:
        """Return the subject on which a node's supervisor answers status requests."""
        return f"{self.root}.status.{node}"

    def ledger(self, process: str, method: str) -> str:
        """Return the subject on which a ledger service answers the operator's requests with one HTTP method."""
        return f"{self.root}.ledger.{process}.{method}"

    @property
    def stores(self) -> str:
        """The subject on which the venue's own servers report the state of their stores."""
        return f"{self.root}.servers.stores"

    def reload(self, server_id: str) -> str:
        """Return the subject on which one of the venue's own servers reloads its config."""
        return f"{self.root}.servers.reload.{server_id}"

    def inbox(self, process: str) -> str:
        """Return the prefix of the subjects on which a process receives replies."""
        return f"{self.root}.inbox.{escape_token(process)}"
