"""The release gate of the keys and values that entities have gained since release 1.0 (decision 157).

A process of an earlier release cannot decode a record that has such a key. It would skip that record, and the rest of
its plan. So an entity may use the key only once the venue has the rules of the release that added it.

tests/golden/releases/test_releases.py compares the entities with those of each release, and demands every `Since`.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from exchange.records.tables import Key, Problem, Table, flatten_annotation, list_keys
from exchange.records.trading.rules import FIRST_RULES, LATEST_RULES, Rules


@dataclass(frozen=True, slots=True)
class Since:
    """Annotates a key with the rules that it needs. If the key is older, `only` returns whether a value is new."""

    rules: Rules
    only: Callable[[Any], bool] | None = None


def list_gates(key: Key) -> list[Since]:
    """Return the `Since` annotations of a key."""
    return [part for part in flatten_annotation(key.annotation) if isinstance(part, Since)]


def find_required_rules(key: Key, value: object) -> Rules:
    """Return the earliest rules under which a key may have this value."""
    if value == key.default:  # a record omits it
        return FIRST_RULES
    needed = (gate.rules for gate in list_gates(key) if gate.only is None or gate.only(value))
    return max(needed, default=FIRST_RULES)


def check_additions(path: str, entity: Table, rules: Rules) -> Iterator[Problem]:
    """Yield a conflict for each value that needs later rules. `path` names the entity, such as `participant[ACME]`."""
    if rules == LATEST_RULES:
        return
    for name, key in list_keys(type(entity)).items():
        value = getattr(entity, name)
        if (required := find_required_rules(key, value)) > rules:
            yield Problem(f"{path}.{name}", required.requirement, is_conflict=True)
        elif isinstance(value, Table):
            yield from check_additions(f"{path}.{name}", value, rules)
