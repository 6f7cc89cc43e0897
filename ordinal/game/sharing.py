"""Finds the players that may be one person, because they use the same network address. Sans-I/O.

A whole class can be behind one address, so there is no limit for each address. The teacher judges.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from ipaddress import IPv6Address

from exchange.fairness.eviction import site_of
from ordinal.game.messages import SharedAddress

ADDRESSES_PER_PLAYER = 8
"""A further address of a player is not remembered."""


def group_address(address: str) -> str:
    """Return an address as the limits count it: for IPv6, its /64."""
    return site if isinstance(site := site_of(address), str) else f"{IPv6Address(site << 64)}/64"


def list_shared_addresses(addresses: Mapping[str, Sequence[str]]) -> list[SharedAddress]:
    """Return the addresses that several players have used, given each player's. The most crowded is first.

    Sharing is unusual if more players have their addresses to themselves than there are such groups. A group counts
    once, however large it is, or someone could make its own sharing the rule by joining often enough.
    """
    users = defaultdict[str, list[str]](list)
    for participant, used in addresses.items():
        for address in used:
            users[address].append(participant)
    groups = {tuple(participants): address for address, participants in users.items() if len(participants) > 1}
    alone = len(addresses.keys() - {participant for group in groups for participant in group})
    shared = [SharedAddress(address, list(group), alone > len(groups)) for group, address in groups.items()]
    return sorted(shared, key=lambda it: -len(it.participants))
