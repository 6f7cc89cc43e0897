"""Counts the streams that a venue's participants and sessions may eventually need.

A stream is opened by its first record, which may come years after its participant was added. It is never removed. If a
user partitioner cannot open a stream, the reports of all members stop. So `streams_per_partition` is enforced when a
participant or a session is added, which is the last moment at which a refusal does no harm.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from exchange.records.partitions import SESSION
from exchange.records.tables import Problem
from exchange.records.trading.entities import Participant, find_token_name
from exchange.records.trading.reference_data import ParticipantSet, RefdataRecord, SessionSet
from exchange.reference.venue_state import VenueState
from exchange.streams.limits import MEMBER_STREAMS


def count_streams(state: VenueState, symbol_partitions: int) -> Counter[str]:
    """Return the streams that a venue's entities can need in each user partition, and in the session partition."""
    participants = (record.participant for record in state.participants.values())
    return _count(participants, state.session_owners, symbol_partitions)


def check_streams(state: VenueState, records: Sequence[RefdataRecord], symbol_partitions: int) -> Iterator[Problem]:
    """Yield a problem for each partition to which `records` add streams beyond MEMBER_STREAMS."""
    participants = (record.participant for record in records if isinstance(record, ParticipantSet))
    comp_ids = (record.session.comp_id for record in records if isinstance(record, SessionSet))
    added = _count(
        (it for it in participants if it.name not in state.participants),
        # Exempt the sessions of existing tokens. A start adds such sessions for each new monitor, and must not fail.
        (it for it in comp_ids if it not in state.session_owners and find_token_name(it) not in state.tokens),
        symbol_partitions,
    )
    if not added:
        return
    held = count_streams(state, symbol_partitions)
    for partition, count in added.items():
        if (needed := held[partition] + count) > MEMBER_STREAMS:
            problem = f"partition {partition} would need {needed} streams; allowed: {MEMBER_STREAMS} (member_streams)"
            key = "session" if partition == SESSION else "participant"
            yield Problem(key, f"{problem}; {describe_remedy(partition)}", is_conflict=True)


def describe_remedy(partition: str) -> str:
    """Return what an operator can do about a partition that has too few streams left."""
    if partition == SESSION:
        return "reuse the names of removed sessions and revoked tokens"
    return "give new participants another user_partition"


def _count(participants: Iterable[Participant], comp_ids: Iterable[str], symbol_partitions: int) -> Counter[str]:
    # A participant has a user stream for each symbol partition, and one for news.
    members = Counter(participant.user_partition for participant in participants)
    streams = Counter({partition: count * (symbol_partitions + 1) for partition, count in members.items()})
    # A session has a journal. A FIX client can also change its password, which takes a second stream.
    if journals := sum(1 if find_token_name(comp_id) else 2 for comp_id in comp_ids):
        streams[SESSION] = journals
    return streams
