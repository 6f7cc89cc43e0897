"""Simulated drop-copy clients, which verify each feed heartbeat against their own totals."""

import asyncio
from typing import NamedTuple
from zlib import crc32

from gateway.fix.codec.fields import Fields
from tests.simulation.fix_client import FixClient, ReportBody, body_of

_PAUSE_MS = 60


def is_mass_cancel_report(copy: ReportBody) -> bool:
    """Return whether this is a mass cancel report, which is built once all symbol partitions have answered."""
    return any(tag == b"531" for tag, _ in copy)


def _read_tags(copy: ReportBody) -> Fields:
    """Return the tags of a drop copy. A settlement has its ExecID and its time in the text."""
    tags = dict(copy)
    if b"148" in tags:
        *_, tags[b"17"], _, tags[b"60"] = tags[b"58"].split()
    return tags


class FeedPosition(NamedTuple):
    """The stream position of a drop-copy event: ApplID and ApplSeqNum."""

    stream: bytes
    number: int


class DropCopyClient(FixClient):
    """The client side of a drop-copy session.

    `positions` holds the position of every event received. `out_of_order` lists new drop copies that arrived after
    later ones of the same stream, and `wrong_feed_heartbeats` the feed heartbeats that disagreed with the store. A mass
    cancel report carries the position of whichever partition answered last, so its position is ignored.
    """

    REPORTS = frozenset((b"8", b"9", b"r", b"B"))

    def __init__(self, *client: object) -> None:
        self.positions: dict[ReportBody, FeedPosition] = {}
        self.out_of_order: list[ReportBody] = []
        self.feed_heartbeats = 0
        self.wrong_feed_heartbeats: list[str] = []
        super().__init__(*client)  # type: ignore[arg-type]

    async def _work(self) -> None:
        while True:
            await asyncio.sleep(self._rng.random() * _PAUSE_MS / 500)
            self._run_timers()
            self._write()

    def _discard_volatile_state(self) -> None:
        super()._discard_volatile_state()
        self._ends: dict[bytes, int] = {}
        for copy in self._durable & self.positions.keys():
            self._advance(self.positions[copy])

    def _advance(self, position: FeedPosition) -> bool:
        """Advance the stream's high-water mark. Return whether `position` was above it."""
        is_next = position.number > self._ends.get(position.stream, 0)
        self._ends[position.stream] = max(position.number, self._ends.get(position.stream, 0))
        return is_next

    def _on_message(self, number: int, fields: Fields) -> None:
        if fields.get(b"148") not in (None, b"CONTRACT_SETTLED"):
            self.feed_heartbeats += 1
            if not self.has_miscounted:
                self.wrong_feed_heartbeats += filter(self._is_wrong, fields[b"58"].decode().split("; "))
            return
        poss_resend = fields.get(b"97") == b"Y"
        # The session keeps a repeating group as one value. A drop copy has exactly one hop.
        fields |= dict(field.split(b"=") for field in (b"627=" + fields[b"627"]).split(b"\x01") if field)
        if b"531" in fields:
            del fields[b"628"], fields[b"630"]
            self._store_report(number, body_of(fields), poss_resend)
            return
        copy = body_of(fields)
        position = self.positions[copy] = FeedPosition(fields[b"628"], int(fields[b"630"]))
        is_new = copy not in self._durable and copy not in self._unacked
        if is_new and not self._advance(position) and not self.has_miscounted:
            self.out_of_order.append(copy)
        self._store_report(number, copy, poss_resend)

    def _is_wrong(self, part: str) -> bool:
        """Return whether one stream's part of a feed heartbeat disagrees with the store, ignoring the tick age."""
        if part == "none":
            return bool(self.positions)
        stream, *words = part.split()
        reported = dict(zip(words[::2], words[1::2], strict=True))
        del reported["tick_age_ms"]
        reported.pop("since", None)
        positions = ((self.positions[copy], copy) for copy in self.stored_reports & self.positions.keys())
        copies = [
            (position.number, _read_tags(copy))
            for position, copy in sorted(positions)
            if position.stream == stream.encode()
        ]
        day = copies[-1][1][b"60"][:8] if copies else b"none"
        of_day = [(number, copy) for number, copy in copies if copy[b"60"].startswith(day)]
        digest = sum(crc32(copy[b"17"]) for _, copy in of_day if b"17" in copy) % 2**32
        expected = {
            "position": reported["position"],
            "day": day.decode(),
            "from": str(of_day[0][0] if of_day else 0),
            "reports": str(len(of_day)),
            "fills": str(sum(copy.get(b"150") == b"F" for _, copy in of_day)),
            "digest": f"{digest:08x}",
        }
        return expected != reported or (bool(copies) and copies[-1][0] > int(reported["position"]))
