"""Keeps new keys and values of entities out of the log until every process can read them (decision 157).

A process of an earlier release cannot decode a record with a key that it does not know. It would skip that record, and
the rest of the record's plan. So each key that the previous release lacks is annotated with `Since`. An entity may use
the key only once the venue has switched to the rules of the release that added it.

tests/golden/releases/test_releases.py compares the entities with those of each release, and fails if a `Since` is
missing.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from exchange.records.tables import Key, Problem, Table, flatten_annotation, list_keys
from exchange.records.trading.rules import FIRST_RULES, LATEST_RULES, Rules


@dataclass(frozen=True, slots=True)
class Since:
    """Annotates a key with the earliest rules under which it may be used.

    If the key is old and only some of its values are new, set `only` to a function that returns True for those values.
    """

    rules: Rules
    only: Callable[[Any], bool] | None = None


def list_gates(key: Key) -> list[Since]:
    """Return the `Since` annotations of a key."""
    return [part for part in flatten_annotation(key.annotation) if isinstance(part, Since)]


def find_required_rules(key: Key, value: object) -> Rules:
    """Return the earliest rules under which a key may have this value."""
    if value == key.default:  # a key with its default value is left out of the record, so any release can read it
        return FIRST_RULES
    needed = (gate.rules for gate in list_gates(key) if gate.only is None or gate.only(value))
    return max(needed, default=FIRST_RULES)


def check_additions(path: str, entity: Table, rules: Rules) -> Iterator[Problem]:
    """Yield a Problem for each value of the entity that `rules` do not allow yet.

    Each Problem has `is_conflict` set. `path` names the entity in the message, such as `participant[ACME]`.
    """
    if rules == LATEST_RULES:
        return
    for name, key in list_keys(type(entity)).items():
        value = getattr(entity, name)
        if (required := find_required_rules(key, value)) > rules:
            yield Problem(f"{path}.{name}", required.requirement, is_conflict=True)
        elif isinstance(value, Table):
            yield from check_additions(f"{path}.{name}", value, rules)
