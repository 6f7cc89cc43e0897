"""Finds a trade's busts and corrections without reading all the history after the trade.

An amendment can come any time after its trade. But each amendment is caused by a command that names the trade, and the
commands are few and have their own streams. So they can all be read and indexed by trade.

The position of a command is the cause of the resulting amendment. The tape and the user streams are sorted by cause, so
a binary search finds the amendment in them. It finds none if the matcher has rejected the command.
"""

from bisect import insort

from exchange.records.codec import try_decode
from exchange.records.trading import operator_commands, scripts
from exchange.streams.api import History

COMMAND_STREAMS = operator_commands.STREAM, scripts.STREAM
"""The streams of a symbol partition that hold commands to amend a trade."""


class AmendmentIndex:
    """The commands of one symbol partition that bust or correct a trade. Sans-I/O."""

    def __init__(self) -> None:
        self.commands: dict[tuple[int, int], list[int]] = {}
        """By a trade's (cause, number), the partition positions of the commands that amend it, in ascending order."""
        self.end = 0
        """The partition position below which every command has been added. The caller of `add` must advance it."""

    def add(self, stream: str, position: int, payload: bytes) -> None:
        """Index a record of one of the COMMAND_STREAMS, if it amends a trade. `position` is its partition position."""
        if stream == scripts.STREAM:
            step = try_decode(scripts.decode_script_step, payload)
            command: object = step.amendment if isinstance(step, scripts.AmendFill) else None
        else:
            command = operator_commands.decode_operator_command(payload)
        if isinstance(command, operator_commands.AmendTrade):
            insort(self.commands.setdefault((command.trade_cause, command.trade_number), []), position)


def read_amendment_index(history: History, partition: str) -> AmendmentIndex:
    """Return an index of all of a symbol partition's commands that amend a trade. Raises LogError."""
    index = AmendmentIndex()
    for stream in COMMAND_STREAMS:
        for record in history.stream_records(partition, stream):
            index.add(stream, record.position, record.payload)
    index.end = history.partitions[partition].end
    return index
