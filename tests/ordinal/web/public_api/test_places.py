"""Who keeps a market data WebSocket when all are taken."""

from ordinal.api.errors import ApiError
from ordinal.web.public_api.places import WebSocketPlaces

CAMPUS = "192.0.2.1"


def admit(places: WebSocketPlaces[str], name: str, holder: str | None = None, address: str = CAMPUS) -> str | None:
    """Return the connection that is evicted, or the error's code."""
    try:
        return places.admit(name, address, holder)
    except ApiError as error:
        return error.code


def test_a_token_takes_the_newest_place_of_a_flood_from_its_own_address() -> None:
    places: WebSocketPlaces[str] = WebSocketPlaces(4)
    assert [admit(places, name) for name in ("viewer", "a", "b", "c", "d")] == [None] * 4 + ["overloaded"]
    assert [admit(places, name, "Ada") for name in ("ada-1", "ada-2")] == ["c", "b"]
    assert admit(places, "e") == "overloaded"


def test_clients_without_a_token_never_displace_one_however_many_addresses_they_have() -> None:
    places: WebSocketPlaces[str] = WebSocketPlaces(3)
    for number in range(3):
        admit(places, f"flood-{number}", address=f"198.51.100.{number}")
    assert [admit(places, f"ada-{number}", "Ada") for number in range(3)] == ["flood-0", "flood-1", "flood-2"]
    assert admit(places, "flood", address="198.51.100.9") == "overloaded"


def test_one_holder_keeps_only_eight_places() -> None:
    places: WebSocketPlaces[str] = WebSocketPlaces(12)
    assert [admit(places, f"eve-{number}", "Eve") for number in range(13)] == [None] * 12 + ["overloaded"]
    assert [admit(places, "viewer"), admit(places, "ada", "Ada")] == ["eve-11", "eve-10"]
    assert admit(places, "eve-13", "Eve") == "overloaded"


def test_holders_share_a_venue_that_has_only_tokens() -> None:
    places: WebSocketPlaces[str] = WebSocketPlaces(4)
    for number in range(4):
        admit(places, f"eve-{number}", "Eve")
    assert [admit(places, f"ada-{number}", "Ada") for number in range(3)] == ["eve-3", "eve-2", "overloaded"]
    places.discard("eve-0")
    assert admit(places, "viewer") is None


def test_a_flood_cannot_drive_out_an_earlier_viewer_by_returning_from_another_address() -> None:
    places: WebSocketPlaces[str] = WebSocketPlaces(4)
    for name in ("projector", "a", "b", "c"):
        admit(places, name)
    assert [admit(places, name, address="198.51.100.9") for name in "def"] == ["c", "b", "overloaded"]
