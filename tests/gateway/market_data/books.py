"""Rebuilds books from W and X messages as a strict client would, and checks them after every entry."""

from decimal import Decimal

Entry = dict[int, str]
BID, OFFER, TRADE = "0", "1", "2"


def parse_refresh(text: str) -> tuple[Entry, list[Entry]]:
    """Return the fields outside NoMDEntries(268), and its entries. `text` has `|` or SOH as its delimiter."""
    pairs = [field.split("=", 1) for field in text.replace("\x01", "|").split("|") if field]
    fields: Entry = {}
    entries: list[Entry] = []
    for tag, value in ((int(tag), value) for tag, value in pairs if tag != "10"):
        if 268 in fields and tag == (269 if fields[35] == "W" else 279):
            entries.append({})
        # QuickFIX sorts a body by tag, which puts some fields after the group.
        is_outside = tag in (779, 1180, 1181, 1350) or (tag == 387 and fields[35] == "W")
        (fields if is_outside or not entries else entries[-1])[tag] = value
    assert len(entries) == int(fields.get(268, 0)), text
    return fields, entries


class RebuiltBook:
    """One symbol of one subscription. `sides` maps BID and OFFER to {price: (quantity, orders)}."""

    def __init__(self, depth: int) -> None:
        self.depth = depth
        self.sides: dict[str, dict[Decimal, tuple[str, int]]] = {}
        self.trade_ids: list[str] = []
        self.increments = 0
        self._sequence: str | None = None

    def apply(self, fields: Entry, entries: list[Entry]) -> None:
        """Apply a W or an X."""
        if fields[35] == "W":
            self.sides = {BID: {}, OFFER: {}}
        else:
            assert self.sides, "an increment before the snapshot"
            assert fields.get(1350) == self._sequence, (fields, self._sequence)
            self.increments += 1
        self._sequence = fields.get(1181)
        for entry in entries:
            if entry[269] in self.sides:
                self._apply_level(entry)
            elif entry[269] == TRADE and fields[35] == "X":
                self.trade_ids.append(entry[278])

    def _apply_level(self, entry: Entry) -> None:
        side, price, action = self.sides[entry[269]], Decimal(entry[270]), entry.get(279, "0")
        assert (price in side) == (action != "0"), (entry, side)
        if action == "2":
            del side[price]
            return
        assert Decimal(entry[271]) > 0, entry
        side[price] = entry[271], int(entry[346])
        assert not self.depth or len(side) <= self.depth, side
        if action == "0" and self.sides[BID] and self.sides[OFFER]:
            is_crossed = price >= min(self.sides[OFFER]) if entry[269] == BID else price <= max(self.sides[BID])
            assert not is_crossed, self.sides

    def levels(self, side: str) -> list[tuple[str, str, int]]:
        """Return (price, quantity, orders) of each level, best first."""
        return [(str(price), *level) for price, level in sorted(self.sides[side].items(), reverse=side == BID)]
