"""Clients that do not read their responses keep no other client out."""

from contextlib import ExitStack
from functools import partial

from ordinal.web.public_api.unsent import UnsentResponses


def test_address_with_the_most_unsent_bytes_loses_its_oldest_response() -> None:
    unsent, dropped = UnsentResponses(100), list[str]()
    with ExitStack() as stack:
        for name, address, size in (
            *(("small", "10.0.0.1", 5),) * 3,
            ("old", "10.0.0.2", 45),
            ("new", "10.0.0.2", 45),
            ("next", "10.0.0.1", 5),
        ):
            stack.enter_context(unsent.hold(address, size, partial(dropped.append, name)))
        assert dropped == ["old"]
    with unsent.hold("10.0.0.2", 99, partial(dropped.append, "last")), unsent.hold("10.0.0.1", 5, print):
        assert dropped == ["old"]
