"""The standard layout, default keys, and quantities in the instrument's units."""

from pathlib import Path

import pytest

from ordinal.config.loader import load_venue
from ordinal.config.venue import Venue
from ordinal.errors import ConfigError
from ordinal.fix_tools.bots.plan import plan_bots
from tests.kit.configs import CLEARING_DEMO, demo_venue

MINIMAL = """
[[participant]]
name = "ACME"

[[session]]
comp_id = "ACME-1"
participant = "ACME"

[[instrument]]
symbol = "BTC/USD"
tick = "0.01"
lot = "0.0001"
largest_order = "100"
"""
ETH = '[[instrument]]\nsymbol = "ETH/USD"\ntick = "1"\nlot = "1"\nlargest_order = 1\npartition = "sym-2"\n'
BOTS = '[bots]\nmakers = ["ACME-1"]\npassword = "demo"\n[[bots.instrument]]\nsymbol = "BTC/USD"\nprice = "60000"\n'


def load(directory: Path, text: str) -> Venue:
    password_hash = demo_venue().password_hashes["ACME-1"]
    (directory / "mine.credentials.toml").write_text(f'[passwords]\nACME-1 = "{password_hash}"\n')
    (directory / "mine.toml").write_text(text)
    return load_venue(directory / "mine.toml")


def list_errors(directory: Path, text: str) -> list[str]:
    with pytest.raises(ConfigError) as caught:
        load(directory, text)
    return [line.removeprefix(f"{directory}/mine.toml: ") for line in caught.value.lines]


def test_minimal_config_gets_the_standard_layout(tmp_path: Path) -> None:
    venue = load(tmp_path, MINIMAL)
    assert (venue.name, venue.comp_id, venue.host) == ("venue", "ORDINAL", "127.0.0.1")
    assert list(venue.partitions) == ["sym-1", "user-1", "command", "state", "session"]
    (session,) = venue.sessions
    assert (session.purpose, session.home_partition) == ("order_entry", "sym-1")


def test_standard_layout_with_an_asset_has_the_processes_of_the_demo(tmp_path: Path) -> None:
    venue = load(tmp_path, MINIMAL + ETH + '[[asset]]\nname = "USD"\nscale = 2\n')
    assert venue.processes == load_venue(CLEARING_DEMO).processes


def test_defaults_do_not_change_when_the_config_grows(tmp_path: Path) -> None:
    bolt = '[[participant]]\nname = "BOLT"\nuser_partition = "user-2"\n'
    venue = load(tmp_path, "[venue]\nport_base = 7000\n[partition.sym-3]\n" + ETH + bolt + MINIMAL)
    assert [instrument.partition for instrument in venue.instruments] == ["sym-2", "sym-1"]
    assert [participant.user_partition for participant in venue.participants] == ["user-2", "user-1"]
    assert (sorted(venue.symbol_partitions), venue.user_partitions) == (
        ["sym-1", "sym-2", "sym-3"],
        ("user-1", "user-2"),
    )
    assert venue.processes["gateway-1"].ports == {"order_entry": 7001, "drop_copy": 7002}


def test_standard_layout_runs_projections(tmp_path: Path) -> None:
    venue = load(tmp_path, MINIMAL + '[projection.btc]\npartition = "sym-1"\ninstrument = "BTC/USD"\n')
    assert [role.tag for it in venue.processes.values() for role in it.roles if "btc" in role.kind] == ["a", "b"]


MATCHING, FOLLOWING = "matcher:sym-1:{0} partitioner:sym-1:{0} clock:sym-1:{0}", "marketdata:sym-1:{0}"


@pytest.mark.parametrize(
    ("layout", "roles"),
    [
        (
            "standard",
            {
                "sequencer": "sequencer",
                "matcher-a": MATCHING.format("a"),
                "matcher-b": MATCHING.format("b"),
                "clearing-a": FOLLOWING.format("a"),
                "clearing-b": FOLLOWING.format("b"),
                "gateway-1": "gateway",
                "services": "gateway monitor",
            },
        ),
        (
            "low-latency",
            {
                "order-path": f"sequencer {MATCHING.format('a')} gateway",
                "matcher-b": MATCHING.format("b"),
                "clearing-a": FOLLOWING.format("a"),
                "clearing-b": FOLLOWING.format("b"),
                "services": "gateway monitor",
            },
        ),
        (
            "parallel",
            {
                "sequencer": "sequencer",
                "matcher-1-a": MATCHING.format("a"),
                "matcher-1-b": MATCHING.format("b"),
                "clearing-a": FOLLOWING.format("a"),
                "clearing-b": FOLLOWING.format("b"),
                "gateway-1": "gateway",
                "services": "gateway monitor",
            },
        ),
        ("single", {"venue": f"sequencer {MATCHING.format('a')} {FOLLOWING.format('a')} gateway monitor"}),
    ],
)
def test_roles_of_each_layout(tmp_path: Path, layout: str, roles: dict[str, str]) -> None:
    venue = load(tmp_path, f'[venue]\nlayout = "{layout}"\n{MINIMAL}')
    assert {name: " ".join(map(str, it.roles)) for name, it in venue.processes.items()} == roles
    ports = [port for it in venue.processes.values() for port in it.ports.items()]
    assert ports == [("order_entry", 9001), ("drop_copy", 9002), ("market_data", 9003), ("http", 9080)]


def test_parallel_layout_has_matchers_and_a_gateway_for_each_symbol_partition(tmp_path: Path) -> None:
    asset = '[[asset]]\nname = "USD"\nscale = 2\n'
    venue = load(tmp_path, f'[venue]\nlayout = "parallel"\n[partition.sym-7]\n[partition.user-2]\n{MINIMAL}{asset}')
    assert {name: " ".join(map(str, it.roles)) for name, it in venue.processes.items() if not name.endswith("-b")} == {
        "sequencer": "sequencer",
        "matcher-1-a": "matcher:sym-1:a partitioner:sym-1:a clock:sym-1:a",
        "matcher-7-a": "matcher:sym-7:a partitioner:sym-7:a clock:sym-7:a",
        "clearing-a": "marketdata:sym-1:a marketdata:sym-7:a clearer:sym-1:a clearer:sym-7:a "
        "risk:clearing:a clock:clearing:a",
        "transactor-a": "transactor:clearing:a",
        "gateway-1": "gateway",
        "gateway-2": "gateway",
        "services": "gateway monitor ledger",
    }
    second_replicas = [name for name in venue.processes if name.endswith("-b")]
    assert second_replicas == ["matcher-1-b", "matcher-7-b", "clearing-b", "transactor-b"]
    for name in ("gateway-1", "gateway-2"):
        assert venue.processes[name].ports == {"order_entry": 9001, "drop_copy": 9002}


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (MINIMAL + 'partition = "btc"', 'instrument[BTC/USD].partition: "btc" is not allowed; allowed: sym-1'),
        (MINIMAL + "partition = [1]", "instrument[BTC/USD].partition: [1] is not allowed; allowed: the name of a"),
        ('[venue]\nport_base = "1"' + MINIMAL, 'venue.port_base: "1" is not allowed; allowed: 1 to 65000'),
        ('[venue]\nlayout = "fast"' + MINIMAL, 'venue.layout: "fast" is not allowed; allowed: '),
        ('[venue]\nlayout = "parallel"\n[partition.sym-0]' + MINIMAL, "partition.sym-0: no such kind; allowed: "),
        ("venue = 1" + MINIMAL, "venue: not a table; allowed: [venue]"),
        (MINIMAL + '[process.extra]\nruns = ["gateway"]', "partition: missing; allowed: at least one [partition.NAME]"),
    ],
    ids=["partition name", "partition type", "port base", "layout", "parallel", "venue", "own layout"],
)
def test_an_invalid_value_gets_one_error(tmp_path: Path, text: str, error: str) -> None:
    assert [line[: len(error)] for line in list_errors(tmp_path, text)] == [error]


@pytest.mark.parametrize(("value", "lots"), [('"100"', 1_000_000), ("100", 1_000_000), ('"0.00050"', 5)])
def test_largest_order_is_in_the_units_of_the_instrument(tmp_path: Path, value: str, lots: int) -> None:
    assert load(tmp_path, MINIMAL.replace('"100"', value)).instruments[0].max_order_qty == lots


NOT_A_QUANTITY = 'a quantity in the units of OrderQty(38): an integer, or decimal text in quotes such as "0.5"'
NOT_IN_RANGE = 'a multiple of the lot size, from "0.0001" to "922337203685477.5807"'


@pytest.mark.parametrize(
    ("value", "shown", "allowed"),
    [
        ("0.5", "0.5", NOT_A_QUANTITY),
        ("true", "True", NOT_A_QUANTITY),
        ("-1", "-1", NOT_A_QUANTITY),
        ("0", "0", NOT_IN_RANGE),
        ('"1.00005"', "1.00005", NOT_IN_RANGE),
        ("922337203685478", "922337203685478", NOT_IN_RANGE),
    ],
)
def test_invalid_quantity_is_rejected(tmp_path: Path, value: str, shown: str, allowed: str) -> None:
    assert list_errors(tmp_path, MINIMAL.replace('"100"', value)) == [
        f"instrument[BTC/USD].largest_order: {shown} is not allowed; allowed: {allowed}"
    ]


def test_bot_size_is_in_the_units_of_the_instrument(tmp_path: Path) -> None:
    bots = f'{MINIMAL}{BOTS}volatility = "10"\n'
    venues = [load(tmp_path, bots + size) for size in ('size = "0.25"', "")]
    plans = [plan_bots(venue, tmp_path).build_instruments(venue.entities)[0] for venue in venues]
    assert [(plan.size, plan.largest_order) for plan in plans] == [(2_500, 1_000_000), (100, 1_000_000)]
    assert list_errors(tmp_path, bots + 'size = "0.00001"') == [
        'bots.instrument[BTC/USD].size: 0.00001 is not allowed; allowed: a multiple of the lot size, from "0.0001" '
        "to 100000"
    ]


@pytest.mark.parametrize(
    ("symbol", "keys", "assets"),
    [
        ("BTC/USD", "", ("BTC", "USD")),
        ("ETH/USDT", "", ("ETH", "USDT")),
        ("BTC/EUR", 'base = "XBT"', ("XBT", "EUR")),
        ("BRK/B", "", ("BRK/B", "USD")),
        ("BTC/USDT:USDT", "", ("BTC/USDT:USDT", "USD")),
    ],
)
def test_pair_symbol_names_its_assets(tmp_path: Path, symbol: str, keys: str, assets: tuple[str, str]) -> None:
    record = load(tmp_path, MINIMAL.replace("BTC/USD", symbol) + keys).instruments[0]
    assert (record.base_asset, record.quote_asset) == assets
