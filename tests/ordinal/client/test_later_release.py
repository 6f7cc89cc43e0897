"""The clients of this release keep working with a later venue (docs/reference/formats.md, "Compatibility")."""

import msgspec
import pytest

from exchange.records.trading.rules import LATEST_RULES
from ordinal.api.admin_messages import AdminCall
from ordinal.client import AdminClient
from ordinal.client.http import create_session

NEW = {"added_later": {"any": 1}}
INSTRUMENT = {"symbol": "ALFA", "tick": "0.01", "lot": "1", "largest_order": "10", "identifiers": NEW} | NEW
SESSION = {"comp_id": "ACME-1", "participant": "ACME"} | NEW


def answering(response: object) -> AdminClient:
    async def send(call: AdminCall) -> bytes:
        return msgspec.json.encode(response)

    return AdminClient(send)


async def test_requests_name_the_release() -> None:
    async with create_session("demo", None) as session:
        assert session.headers["User-Agent"] == f"ordinal-client/{LATEST_RULES.release}"


async def test_unknown_keys_of_entities_are_ignored() -> None:
    assert (await answering(INSTRUMENT).get_instrument("ALFA")).tick == "0.01"
    listed = await answering({"instruments": [INSTRUMENT], "delisted": [], "total": 1} | NEW).list_instruments()
    assert [it.symbol for it in listed.instruments] == ["ALFA"]
    tokens = await answering({"tokens": [{"name": "bank", "role": "treasury"} | NEW]}).list_tokens()
    assert [it.role for it in tokens.tokens] == ["treasury"]

    tables = {"instrument": [INSTRUMENT], "participant": [{"name": "ACME"} | NEW], "session": [SESSION]}
    calendar = {"schedule": {"continuous": "09:00", "close": "17:00"} | NEW}
    rest = {"account": [], "asset": [], "calendar": calendar, "instrument_defaults": {"taker_fee": "1"} | NEW}
    dump = await answering(tables | rest).dump_config()
    assert (dump.session[0].comp_id, dump.calendar.schedule.close) == ("ACME-1", "17:00")
    assert dump.instrument_defaults.taker_fee == "1"


async def test_known_key_is_still_checked() -> None:
    with pytest.raises(msgspec.ValidationError, match="tick"):
        await answering(INSTRUMENT | {"tick": 5}).get_instrument("ALFA")
