"""Which decoders must work before a consumer may take an empty page for the end of its stream."""

import pytest

from ordinal.admin.routes.stream_routes import list_needed_pairs
from tests.kit.configs import demo_venue


@pytest.mark.parametrize(
    ("partition", "stream", "pairs"),
    [
        ("sym-1", "tape", ["matcher:sym-1"]),
        ("sym-1", "orders/ACME/ACME-1", []),
        ("clearing", "trades/sym-2", ["clearer:sym-2"]),
        ("clearing", "transactions", ["clearer:sym-1", "clearer:sym-2", "transactor:clearing"]),
        ("clearing", "", ["clearer:sym-1", "clearer:sym-2", "transactor:clearing"]),
    ],
)
def test_stream_needs_its_writers_and_the_ledger_its_trades(partition: str, stream: str, pairs: list[str]) -> None:
    assert sorted(map(":".join, list_needed_pairs(demo_venue(clearing=True), partition, stream))) == pairs
