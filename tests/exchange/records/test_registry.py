"""The registry covers every record kind."""

from exchange.records.kinds import Kind
from exchange.records.registry import SCHEMAS


def test_every_kind_has_one_schema_of_the_same_name() -> None:
    expected = {kind: kind.name.title().replace("_", "") for kind in Kind if kind is not Kind.TICK}
    assert {kind: schema.__name__ for kind, schema in SCHEMAS.items()} == expected
