"""Back offices: clients with drop copies, who keep the sums that a beacon is compared with."""

import asyncio
from typing import NamedTuple
from zlib import crc32

from gateway.fix.codec.fields import Fields
from tests.simulation.fix_client import FixClient, Told, body_of

_PAUSE_MS = 60


def is_of_mass_cancel(copy: Told) -> bool:
    """Whether this is the report of a mass cancel, which is made when all symbol partitions have answered."""
    return any(tag == b"531" for tag, _ in copy)


class CopyPlace(NamedTuple):
    """Where a copied event lies: ApplID and ApplSeqNum."""

    stream: bytes
    number: int


class DropCopyClient(FixClient):
    """A drop-copy session's other end.

    `places` are those of the events that it was ever told. `disordered` are copies that came behind later ones of their
    stream, though they were not in its record, and `wrong_beacons` those that said anything else than its record did.

    The report of a mass cancel is no event: it has the place of whatever partition answered last, and is known without.
    """

    REPORTS = frozenset((b"8", b"9", b"r", b"B"))

    def __init__(self, *client: object) -> None:
        self.places: dict[Told, CopyPlace] = {}
        self.disordered: list[Told] = []
        self.beacons = 0
        self.wrong_beacons: list[str] = []
        super().__init__(*client)  # type: ignore[arg-type]

    async def _work(self) -> None:
        while True:
            await asyncio.sleep(self._choice.random() * _PAUSE_MS / 500)
            self._pass_time()
            self._write()

    def _forget(self) -> None:
        super()._forget()
        self._ends: dict[bytes, int] = {}
        for copy in self._safe & self.places.keys():
            self._reach(self.places[copy])

    def _reach(self, place: CopyPlace) -> bool:
        """Whether nothing behind this place of its stream is in the record; from here on something is."""
        is_next = place.number > self._ends.get(place.stream, 0)
        self._ends[place.stream] = max(place.number, self._ends.get(place.stream, 0))
        return is_next

    def _hear(self, number: int, fields: Fields) -> None:
        if b"148" in fields:
            self.beacons += 1
            self.wrong_beacons += filter(self._is_wrong, fields[b"58"].decode().split("; "))
            return
        is_again = fields.get(b"97") == b"Y"
        # The session keeps a repeating group as one value. A drop copy has exactly one hop.
        fields |= dict(field.split(b"=") for field in (b"627=" + fields[b"627"]).split(b"\x01") if field)
        if b"531" in fields:
            del fields[b"628"], fields[b"630"]
            self._note(number, body_of(fields), is_again)
            return
        copy = body_of(fields)
        place = self.places[copy] = CopyPlace(fields[b"628"], int(fields[b"630"]))
        if copy not in self._safe and copy not in self._fresh and not self._reach(place):
            self.disordered.append(copy)
        self._note(number, copy, is_again)

    def _is_wrong(self, part: str) -> bool:
        """Whether a part of a beacon says anything else than the record does, but for the time that it tells."""
        if part == "none":
            return bool(self.places)
        stream, *words = part.split()
        said = dict(zip(words[::2], words[1::2], strict=True))
        del said["tick_age_ms"]
        places = ((self.places[copy], copy) for copy in self.record & self.places.keys())
        copies = [(place.number, dict(copy)) for place, copy in sorted(places) if place.stream == stream.encode()]
        day = copies[-1][1][b"60"][:8] if copies else b"none"
        of_day = [(number, copy) for number, copy in copies if copy[b"60"].startswith(day)]
        digest = sum(crc32(copy[b"17"]) for _, copy in of_day if b"17" in copy) % 2**32
        own = {
            "position": said["position"],
            "day": day.decode(),
            "from": str(of_day[0][0] if of_day else 0),
            "reports": str(len(of_day)),
            "fills": str(sum(copy.get(b"150") == b"F" for _, copy in of_day)),
            "digest": f"{digest:08x}",
        }
        return own != said or (bool(copies) and copies[-1][0] > int(said["position"]))
