"""The files that `ordinal init` of each release has written start a venue with their terms, passwords and token."""

import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from ordinal import Client, RejectError
from tests.golden.releases.recorder import unpack
from tests.golden.releases.samples import list_samples
from tests.kit.fix_client import values
from tests.kit.joining import format_url
from tests.kit.member_client import add_token
from tests.kit.operations import administer
from tests.kit.running_venue import RunningVenue, call, running_venue
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.long, pytest.mark.parametrize("name", list_samples("init"))]


@contextmanager
def start(directory: Path) -> Iterator[RunningVenue]:
    """Start on the data directory that `init` has prepared. A venue with an ID refuses any other."""
    with running_venue(directory / "data/venue", directory / "venue.toml") as venue:
        yield venue
    venue.assert_no_role_failed()


def read_totals(venue: RunningVenue, account: str) -> dict[str, str]:
    """Return an account's balances, which the console's token may read."""
    token = tomllib.loads(venue.config.with_name("passwords.toml").read_text())["tokens"]["console"]
    status, reply = call(f"{venue.ledger_url}/v1/accounts/{account}/balances", token)
    assert status == 200, reply
    return {asset: balance["total"] for asset, balance in reply["balances"].items()}


async def test_the_members_of_a_spot_venue_trade_with_their_passwords_and_funds(name: str, tmp_path: Path) -> None:
    directory = unpack(name, tmp_path) / "spot"
    passwords = tomllib.loads((directory / "passwords.toml").read_text())["passwords"]
    with start(directory) as venue:
        drop_copy = await venue.logged_on("ACME-DC", passwords["ACME-DC"], port=venue.drop_copy_port)
        await venue.logged_on("ACME-MD", passwords["ACME-MD"], port=venue.market_data_port)
        acme, bolt = [await venue.logged_on(session, passwords[session]) for session in ("ACME-1", "BOLT-1")]
        await acme.order("OFFER", "sell 0.5 BTC/USD 60000.01")
        await acme.until("|150=0|")
        await bolt.order("BID", "buy 0.2 BTC/USD 60000.01")
        fill = (await drop_copy.until("|150=F|"))[-1:]
        assert [values(fill, tag) for tag in (11, 32, 31)] == [["OFFER"], ["0.2000"], ["60000.01"]]
        wait_for(lambda: read_totals(venue, "ACME"), {"BTC": "99.80000000", "USD": "10012000.00"})


def test_a_prediction_market_trades_its_contract_with_collateral_and_fees(name: str, tmp_path: Path) -> None:
    with start(unpack(name, tmp_path) / "prediction") as venue:
        for member in ("ada", "bob"):
            administer(venue, "participant", "add", member)
            venue.output("ledger", "deposit", member, "100", "USD")
        url = format_url(venue)
        with Client(url, add_token(venue, "ada", "ada")) as ada, Client(url, add_token(venue, "bob", "bob")) as bob:
            with pytest.raises(RejectError, match="PRICE_ABOVE_MAXIMUM"):
                ada.sell("RAIN", 1, "1.01")
            ada.sell("RAIN", 100, "0.40")
            bob.buy("RAIN", 100, "0.40")
            assert ada.get_balances()["USD"].collateral == 100
        wait_for(lambda: read_totals(venue, "bob"), {"RAIN": "100", "USD": "59.76"})
