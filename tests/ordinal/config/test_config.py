"""Config validation reports each error on one line, with the file, the key and the allowed values."""

import tomllib
from pathlib import Path

import msgspec
import pytest

from gateway.limits import GatewayLimits
from ordinal.config.errors import ConfigErrors
from ordinal.config.limits import check_limits, read_limits
from ordinal.config.loader import check_self_contained, load_venue
from ordinal.errors import ConfigError
from tests.kit.configs import DEMO, write_demo
from tests.kit.operations import add_credentials
from tests.ordinal.config.errors import config_errors

ALFA = 'symbol = "ALFA"\npartition = "sym-1"\ntick = "0.01"\nlot = "1"\nlargest_order = 1000000'


def test_credit_check_requires_a_ledger(tmp_path: Path) -> None:
    assert config_errors(tmp_path, ('name = "CRUX"\n', 'name = "CRUX"\ncredit_check = true\n')) == [
        "venue.toml: participant[CRUX].credit_check: needs a ledger, and the venue has none; "
        "an [[asset]] in the config adds one at the next start, or with process tables [partition.clearing]"
    ]


@pytest.mark.parametrize("symbol", ["EUR/USD", "BRK.B", "BTC-USD", "BTC/USDT:USDT", "ES=F", "M&M", "BAC+A"])
def test_common_symbol_formats_are_valid(tmp_path: Path, symbol: str) -> None:
    assert load_venue(write_demo(tmp_path, ('"ALFA"', f'"{symbol}"'))).instruments[0].symbol == symbol


def test_demo_config_matches_its_documentation() -> None:
    venue = load_venue(DEMO)
    assert (venue.name, venue.comp_id, venue.host, venue.port_base) == ("demo", "ORDINAL", "127.0.0.1", 9000)
    assert list(venue.processes) == [
        "sequencer", "matcher-a", "matcher-b", "partitioner-a", "partitioner-b", "clock-a", "clock-b", "gateway-1",
        "monitor",
    ]  # fmt: skip
    assert (venue.processes["gateway-1"].ports["order_entry"], venue.processes["monitor"].ports["http"]) == (9001, 9080)
    assert venue.calendar.day_end_s == 0
    assert [(i.symbol, i.partition, i.units, i.max_order_qty, i.price_band_bps) for i in venue.instruments] == [
        ("ALFA", "sym-1", (1, 2, 1, 0), 1_000_000, None),
        ("BETA", "sym-1", (1, 2, 1, 0), 1_000_000, None),
        ("GAMA", "sym-2", (1, 2, 1, 0), 1_000_000, None),
        ("DLTA", "sym-2", (1, 2, 1, 0), 1_000_000, 1_000),
    ]
    assert [(p.name, p.user_partition) for p in venue.participants] == [
        ("ACME", "user-1"), ("BOLT", "user-2"), ("CRUX", "user-1"),
    ]  # fmt: skip
    assert [(s.comp_id, s.participant, s.purpose) for s in venue.sessions] == [
        ("ACME-1", "ACME", "order_entry"),
        ("ACME-2", "ACME", "order_entry"),
        ("BOLT-1", "BOLT", "order_entry"),
        ("CRUX-1", "CRUX", "order_entry"),
        ("CRUX-2", "CRUX", "order_entry"),
        ("ACME-DC", "ACME", "drop_copy"),
        ("BOLT-DC", "BOLT", "drop_copy"),
        ("CRUX-DC", "CRUX", "drop_copy"),
    ]
    assert venue.processes["gateway-1"].ports["drop_copy"] == 9002
    assert set(venue.password_hashes) == {session.comp_id for session in venue.sessions}


@pytest.mark.parametrize(
    ("text", "hundredths"), [("10", 1_000), ("2.5", 250), ("0.01", 1), ("9999.99", 999_999), ("100.0", 10_000)]
)
def test_price_band_is_stored_in_hundredths_of_a_percent(tmp_path: Path, text: str, hundredths: int) -> None:
    venue = load_venue(write_demo(tmp_path, ('price_band = "10" ', f'price_band = "{text}" ')))
    assert [instrument.price_band_bps for instrument in venue.instruments] == [None, None, None, hundredths]


def test_day_end_is_stored_in_seconds_after_midnight(tmp_path: Path) -> None:
    assert load_venue(write_demo(tmp_path, ('day_end = "00:00"', 'day_end = "22:30"'))).calendar.day_end_s == 81_000
    assert load_venue(write_demo(tmp_path, ('day_end = "00:00"', ""))).calendar.day_end_s is None


def with_reset(schedule: str) -> tuple[str, str]:
    return "port_base = 9000", f"port_base = 9000\nsession_reset = {schedule}"


def test_session_reset_schedule_is_validated(tmp_path: Path) -> None:
    weekly = "sunday 17:00 America/New_York"
    assert load_venue(write_demo(tmp_path, with_reset(f'"{weekly}"'))).calendar.session_reset == weekly
    assert load_venue(DEMO).calendar.session_reset == ""
    allowed = '"daily" or a weekday, a time of day and a time zone, such as "daily 17:00 America/New_York"'
    assert [*config_errors(tmp_path, with_reset("17")), *config_errors(tmp_path, with_reset('"17:00 EST"'))] == [
        f"venue.toml: venue.session_reset: 17 is not allowed; allowed: {allowed}",
        f'venue.toml: venue.session_reset: "17:00 EST" is not allowed; allowed: {allowed}',
    ]
    assert config_errors(tmp_path, with_reset('"daily 17:00 New_York"')) == [
        'venue.toml: venue.session_reset: "daily 17:00 New_York" is not allowed; '
        "allowed: an IANA time zone name, such as America/New_York or UTC",
    ]


def test_port_base_moves_every_port() -> None:
    venue = load_venue(DEMO, port_base=9100)
    assert (venue.processes["gateway-1"].ports["order_entry"], venue.processes["monitor"].ports["http"]) == (9101, 9180)


def test_a_port_moved_out_of_range_is_rejected() -> None:
    with pytest.raises(ConfigError) as caught:
        load_venue(DEMO, port_base=65_500)
    assert caught.value.lines == (
        f"{DEMO}: process.monitor.http_port: 65580 with --port-base 65500; allowed: 1 to 65535",
    )


@pytest.mark.parametrize(
    ("replacements", "expected"),
    [
        ([('name = "demo"', 'nmae = "demo"')], [
            'venue.toml: venue.nmae: no such key; allowed: name, id, data_dir, trial, comp_id, engine, layout, '
            'credentials, host, '
            "port_base, day_end, time_zone, session_reset, plain_tcp, accept_clock, message_log, require_credit_check, "
            "self_trade_prevention, http_hosts, cors_origins, public_host, public_url, trusted_proxies",
        ]),
        ([('credentials = "demo.credentials.toml"\n', "")], [
            "venue.toml: venue.credentials: missing, and there is no venue.credentials.toml; "
            'create it with a [passwords] table of SESSION = "HASH" lines (ordinal hash-password makes a hash)',
        ]),
        ([("settle_level = 1 ", "settle_level = 2 ")], [
            "venue.toml: durability.settle_level: 2 is not allowed; "
            "allowed: 1 to the number of committers, 1",
        ]),
        ([("[durability]", "[durabilty]")], [
            "venue.toml: durabilty: no such table; allowed: "
            "venue, durability, limits, partition, process, instrument, participant, account, session, projection, "
            "tls, asset, bots, jetstream, node, schedule, instrument_defaults",
        ]),
        ([('tick = "0.01"', "tick = 0.01")], [
            'venue.toml: instrument[ALFA].tick: 0.01 is not allowed; '
            'allowed: decimal text in quotes such as "0.01" (never a number)',
        ]),
        ([('tick = "0.01"', 'tick = "1E-2"')], [
            'venue.toml: instrument[ALFA].tick: "1E-2" is not allowed; '
            'allowed: decimal text in quotes such as "0.01" (never a number)',
        ]),
        ([('tick = "0.01"', 'tick = "0.00"')], [
            "venue.toml: instrument[ALFA].tick: zero; allowed: a decimal above zero in quotes",
        ]),
        ([('price_band = "10" ', 'price_band = "0.00" ')], [
            "venue.toml: instrument[DLTA].price_band: zero; allowed: a decimal above zero in quotes",
        ]),
        ([('price_band = "10" ', 'price_band = "2.125" ')], [
            'venue.toml: instrument[DLTA].price_band: "2.125" is not allowed; '
            'allowed: percent in quotes such as "10" or "2.5", below 10000, with two decimals at most',
        ]),
        ([('day_end = "00:00"', 'day_end = "24:00"')], [
            'venue.toml: venue.day_end: "24:00" is not allowed; '
            'allowed: a time of day, in quotes such as "09:30" or "09:30:15"',
        ]),
        ([('day_end = "00:00"', 'time_zone = "New York"')], [
            'venue.toml: venue.time_zone: "New York" is not allowed; '
            "allowed: an IANA time zone name, such as America/New_York or UTC",
        ]),
        ([('partition = "sym-1"', 'partition = "user-1"')], [
            'venue.toml: instrument[ALFA].partition: "user-1" is not allowed; allowed: sym-1, sym-2',
        ]),
        ([('symbol = "BETA"', 'symbol = "ALFA"')], [
            "venue.toml: instrument[ALFA].symbol: defined 2 times; must be unique",
        ]),
        ([('runs = ["gateway"]\n', 'runs = ["gateway"]\nhttp_port = 9081\n')], [
            "venue.toml: process.gateway-1.http_port: unused; applies only to a process that runs monitor",
        ]),
        ([("http_port = 9080", "http_port = 9001")], [
            "venue.toml: process.monitor.http_port: 9001 is used by gateway-1; choose another port",
        ]),
        ([('"matcher:sym-2:a"', '"matcher:sym-2:c"')], [
            'venue.toml: process.matcher-a.runs: "matcher:sym-2:c" is not a role; allowed: sequencer, committer, '
            "gateway, ledger, monitor, auditor:P, or matcher:P:T, partitioner:P:T, transactor:P:T, clearer:P:T, "
            "risk:P:T, marketdata:P:T, clock:P:T, projection:NAME:T with T = a or b",
        ]),
        ([('"matcher:sym-2:a"', '"clock:sym-9:a"')], [
            'venue.toml: process.matcher-a.runs: "sym-9" is not allowed; allowed: sym-1, sym-2',
        ]),
        ([("[process.clock-b]", "[process.operator]")], [
            "venue.toml: process.operator: invalid name; allowed: 1 to 32 of a-z 0-9 -, "
            "none of node, observer, operator, bots",
        ]),
        ([('home = "sequencer"', 'home = "gateway-1"')], [
            'venue.toml: partition.sym-1.home: "gateway-1" is not allowed; allowed: sequencer',
        ]),
        ([('comp_id = "ACME-2"', 'comp_id = "ORDINAL"')], [
            "venue.toml: session[ORDINAL].comp_id: same as the venue's CompID; choose a different one",
        ]),
        ([('comp_id = "ACME-2"', 'comp_id = "ACME-9"')], [
            "demo.credentials.toml: passwords.ACME-2: unused; not the name of a session, so remove or correct it",
        ]),
    ],
)  # fmt: skip
def test_each_error_names_the_file_key_and_allowed_values(
    tmp_path: Path, replacements: list[tuple[str, str]], expected: list[str]
) -> None:
    assert config_errors(tmp_path, *replacements) == expected


def test_replicas_never_share_a_process(tmp_path: Path) -> None:
    both = [('runs = ["matcher:sym-1:a", "matcher:sym-2:a"]', 'runs = ["matcher:sym-1:a", "matcher:sym-1:b"]')]
    assert config_errors(tmp_path, *both) == [
        "venue.toml: process.matcher-a.runs: both replicas of matcher:sym-1; run them in separate processes",
        "venue.toml: process.matcher-b.runs: matcher:sym-1:b runs in matcher-a too; assign it to one process",
    ]


def test_a_role_is_listed_once(tmp_path: Path) -> None:
    assert config_errors(tmp_path, ('runs = ["gateway"]', 'runs = ["gateway", "gateway"]')) == [
        "venue.toml: process.gateway-1.runs: gateway is listed twice; list each role once",
    ]


def test_a_layout_is_not_ignored_beside_process_tables(tmp_path: Path) -> None:
    assert config_errors(tmp_path, ("[venue]\n", '[venue]\nlayout = "single"\n')) == [
        "venue.toml: venue.layout: unused, as [process.NAME] tables place the roles; remove it, or them",
    ]


def test_a_partition_without_a_matcher_is_rejected(tmp_path: Path) -> None:
    alone = [('"matcher:sym-1:a", ', ""), ('"matcher:sym-1:b", ', "")]
    assert config_errors(tmp_path, *alone) == [
        "venue.toml: partition.sym-1: no process runs matcher:sym-1:a or b; add at least one replica",
    ]


@pytest.mark.parametrize("key", ["remembered_order", "frame_bytes", "identifier_bytes"])
def test_unknown_or_fixed_limit_is_rejected(tmp_path: Path, key: str) -> None:
    (line,) = config_errors(tmp_path, append=f"[limits]\n{key} = 5\n")
    assert line.startswith(f"venue.toml: limits.{key}: no such key; allowed: segment_bytes, segment_blocks, ")


def test_limit_must_be_a_positive_integer(tmp_path: Path) -> None:
    assert config_errors(tmp_path, append="[limits]\nconnections = 0\nsegment_bytes = 1.5\n") == [
        "venue.toml: limits.connections: 0 is not allowed; allowed: a whole number from 1",
        "venue.toml: limits.segment_bytes: 1.5 is not allowed; allowed: a whole number from 1",
    ]


def test_a_limit_that_does_not_fit_into_another_is_rejected(tmp_path: Path) -> None:
    assert config_errors(tmp_path, append="[limits]\nwebsocket_connections = 2049\n") == [
        "venue.toml: limits.websocket_connections: above limits.http_connections; allowed: at most 2048",
    ]


def test_configured_limit_overrides_the_default(tmp_path: Path) -> None:
    venue = load_venue(write_demo(tmp_path, append="[limits]\nconnections = 7\n"))
    assert venue.limits.values == load_venue(DEMO).limits.values | {"connections": 7}
    assert venue.limits.select(GatewayLimits) == GatewayLimits(connections=7, cpus_awake_ms=0)


def test_limit_that_is_off_by_default_accepts_zero(tmp_path: Path) -> None:
    venue = load_venue(write_demo(tmp_path, append="[limits]\ncpus_awake_ms = 0\n"))
    assert venue.limits.select(GatewayLimits).cpus_awake_ms == 0


def test_missing_or_malformed_file_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ConfigError) as caught:
        load_venue(tmp_path / "none.toml")
    assert caught.value.lines == (f"{tmp_path}/none.toml: no such file or directory; allowed: a readable file",)
    broken = tmp_path / "broken.toml"
    broken.write_text("[venue\n")
    with pytest.raises(ConfigError) as caught:
        load_venue(broken)
    assert caught.value.lines == (
        f"{broken}: not TOML: Expected ']' at the end of a table declaration (at line 1, column 7)",
    )


def test_a_password_that_is_not_a_hash_is_rejected(tmp_path: Path) -> None:
    file = write_demo(tmp_path)
    credentials = tmp_path / "demo.credentials.toml"
    text = credentials.read_text()
    first = text[text.index("ACME-1 = ") :].splitlines()[0]
    credentials.write_text(text.replace(first, 'ACME-1 = "demo"'))
    with pytest.raises(ConfigError) as caught:
        load_venue(file)
    assert caught.value.lines == (
        f"{credentials}: passwords.ACME-1: not an argon2 hash; create one with ordinal hash-password",
    )


def test_plain_tcp_is_loopback_only_by_default(tmp_path: Path) -> None:
    everywhere = ('host = "127.0.0.1"', 'host = "0.0.0.0"')
    line = (
        'venue.toml: venue.host: "0.0.0.0" is not allowed with plain TCP; allowed: a loopback address such as '
        "127.0.0.1, a table [tls], or venue.plain_tcp = true (--plain-tcp)"
    )
    assert config_errors(tmp_path, everywhere) == [line]
    assert (
        load_venue(write_demo(tmp_path, (everywhere[0], f"{everywhere[1]}\nplain_tcp = true")), plain_tcp=False).host
        == "0.0.0.0"
    )
    demo = write_demo(tmp_path)
    assert [load_venue(demo, host=host, plain_tcp=False).host for host in ("127.0.0.2", "::1", "localhost")] == [
        "127.0.0.2", "::1", "localhost",
    ]  # fmt: skip
    for host in ("0.0.0.0", "::", "192.0.2.7", "venue.example.org"):
        with pytest.raises(ConfigError) as caught:
            load_venue(demo, host=host, plain_tcp=False)
        assert caught.value.lines == (f"{tmp_path}/{line.replace('0.0.0.0', host)}",)
        assert load_venue(demo, host=host).host == host  # the default, for commands that open no port


def test_streams_over_tcp_need_a_shared_secret(tmp_path: Path) -> None:
    listening = ('runs = ["sequencer"]', 'runs = ["sequencer"]\nstreams_port = 9010')
    assert config_errors(tmp_path, listening) == [
        'demo.credentials.toml: secrets.sequencer: missing; allowed: process = "shared secret of its streams_port"',
    ]
    reaching = ('runs = ["gateway"]', 'runs = ["gateway"]\nsequencer_transport = "tcp"')
    assert config_errors(tmp_path, reaching) == [
        'venue.toml: process.gateway-1.sequencer_transport: "tcp" is not allowed; '
        'allowed: "unix", as no other process has a streams_port',
    ]


COMMITTER = '\n[process.committer-2]\nruns = ["committer"]\n'


def test_settle_level_is_limited_by_the_committer_count(tmp_path: Path) -> None:
    two = ("settle_level = 1 ", "settle_level = 2 ")
    file = write_demo(tmp_path, two, append=f'{COMMITTER}directory = "other-disk"\n')
    assert load_venue(file).settle_level == 2
    three = ("settle_level = 1 ", "settle_level = 3 ")
    assert config_errors(tmp_path, three, append=f'{COMMITTER}directory = "other-disk"\n') == [
        "venue.toml: durability.settle_level: 3 is not allowed; allowed: 1 to the number of committers, 2",
    ]


def test_directory_is_required_unique_and_for_committers_only(tmp_path: Path) -> None:
    assert config_errors(tmp_path, append=COMMITTER) == [
        "venue.toml: process.committer-2.directory: missing; allowed: a path in quotes, on a separate disk; "
        "committers only",
    ]
    assert config_errors(tmp_path, ('runs = ["sequencer"]', 'runs = ["sequencer"]\ndirectory = "here"')) == [
        "venue.toml: process.sequencer.directory: unused; applies only to a process that runs committer",
    ]
    one_disk = 'directory = "x"\n'
    again = f"{COMMITTER}{one_disk}{COMMITTER.replace('committer-2', 'committer-3')}{one_disk}"
    assert config_errors(tmp_path, append=again) == [
        "venue.toml: process.committer-3.directory: used by committer-2; choose another directory",
    ]


DROP_COPY = """
[[session]]
comp_id = "RISK-DC"
participant = "ACME"
purpose = "drop_copy"
home_partition = "sym-1"
"""


def with_drop_copy(directory: Path, *keys: str, port: str = "drop_copy_port = 9002") -> Path:
    """Write the demo config with a drop-copy session that has these keys."""
    file = write_demo(directory, ("drop_copy_port = 9002", port))
    file.write_text(file.read_text() + DROP_COPY + "\n".join(keys))
    password_hash = load_venue(DEMO).password_hashes["ACME-1"]
    add_credentials(directory, f'RISK-DC = "{password_hash}"\n')
    return file


def rejected(file: Path) -> list[str]:
    with pytest.raises(ConfigError) as caught:
        check_self_contained(load_venue(file))
    return [line.replace(f"{file.parent}/", "") for line in caught.value.lines]


def test_session_options_have_defaults_and_can_be_set(tmp_path: Path) -> None:
    assert msgspec.structs.asdict(load_venue(DEMO).sessions[0]) == {
        "comp_id": "ACME-1", "participant": "ACME", "purpose": "order_entry", "home_partition": "sym-1",
        "committed": None, "cancel_on_disconnect": False, "disconnect_grace_s": 0, "cancel_good_till_cancel": False,
        "cancel_on_logout": False, "mass_cancel": "session", "throttle": False, "scope_participants": (),
        "scope_accounts": (), "scope_sessions": (), "feed_heartbeat_s": 0,
        "dialect": "strict", "addresses": (), "versions": (), "time_decimals": None, "ignored_tags": (),
        "echo_tags": (),
        "sequence_reset": True, "reset_notice_s": 0, "password_change": False, "stale_after_s": 30, "read_only": False,
        "orders_at_logon": False, "default_account": None, "self_trade_prevention": None, "occasional_reader": False,
    }  # fmt: skip
    keys = (
        "committed = 1\ncancel_on_disconnect = true\ndisconnect_grace_s = 5\ncancel_good_till_cancel = true\n"
        'cancel_on_logout = true\nmass_cancel = "participant"\nthrottle = true\nstale_after_s = 0\n'
        'orders_at_logon = true\nself_trade_prevention = "decrement"\n'
    )
    order_entry = load_venue(write_demo(tmp_path, ('comp_id = "ACME-1"', f'comp_id = "ACME-1"\n{keys}'))).sessions[0]
    assert msgspec.to_builtins(order_entry) == {"comp_id": "ACME-1", "participant": "ACME"} | tomllib.loads(keys)


@pytest.mark.parametrize(
    ("after", "line", "error"),
    [
        ('symbol = "ALFA"', 'price_protection = "0.005"', "allowed: a positive multiple of the tick size 0.01"),
        ('symbol = "ALFA"', 'reference_price = "0"', "allowed: a positive multiple of the tick size 0.01"),
        ('symbol = "ALFA"', "volatility_auction_s = 5", "unused without price_band"),
        ('symbol = "ALFA"', 'min_notional = "0.00"', "is not allowed; allowed: an amount above 0"),
        ('name = "ACME"', "max_notional = 0", '"0" is not allowed; allowed: an amount above 0'),
        ('name = "ACME"', "max_notional = 0.5", "0.5 is not allowed; allowed: an amount above 0"),
        ('name = "ACME"', "max_open_orders = 0", "0 is not allowed; allowed: 1 to 1000000000"),
        ('comp_id = "ACME-1"', 'self_trade_prevention = "on"', 'allowed: "cancel_newest", "cancel_oldest"'),
    ],
)
def test_invalid_trading_rule_is_rejected(tmp_path: Path, after: str, line: str, error: str) -> None:
    (text,) = config_errors(tmp_path, (after, f"{after}\n{line}"))
    assert f"].{line.split()[0]}: " in text
    assert error in text


def test_invalid_or_inapplicable_session_option_is_rejected(tmp_path: Path) -> None:
    assert config_errors(tmp_path, ('comp_id = "ACME-1"', 'comp_id = "ACME-1"\ncommitted = 2')) == [
        "venue.toml: session[ACME-1].committed: 2 is not allowed; allowed: settle_level to the number of committers, "
        "1 to 1",
    ]
    assert config_errors(tmp_path, ('comp_id = "ACME-1"', 'comp_id = "ACME-1"\nversions = ["FIX.4.3"]')) == [
        'venue.toml: session[ACME-1].versions: "FIX.4.3" is not allowed; allowed: "FIX.4.2", "FIX.4.4" and '
        '"FIX.5.0SP2" in brackets, or a subset; default: all',
    ]
    assert rejected(with_drop_copy(tmp_path, 'dialect = "fix5"')) == [
        'venue.toml: session[RISK-DC].dialect: "fix5" is not allowed; allowed: '
        '"strict", "quickfixj", "quickfixn" or "extended"',
    ]
    assert rejected(with_drop_copy(tmp_path, "throttle = true")) == [
        'venue.toml: session[RISK-DC].throttle: unused; requires purpose = "order_entry"',
    ]
    keys = ('scope_participants = ["GNU"]', 'scope_sessions = ["RISK-DC"]')
    assert rejected(with_drop_copy(tmp_path, *keys)) == [
        'venue.toml: session[RISK-DC].scope_participants: "GNU" is not allowed; allowed: ACME, BOLT, CRUX',
        'venue.toml: session[RISK-DC].scope_sessions: "RISK-DC" is not allowed; '
        "allowed: ACME-1, ACME-2, BOLT-1, CRUX-1, CRUX-2",
    ]


def test_drop_copy_scope_must_fit_in_a_record(tmp_path: Path) -> None:
    """Without the limit, the venue would start once and then fail to restart."""
    names = [f"ACCOUNT-{number:04}" for number in range(3_000)]
    accounts = "".join(f'[[account]]\nname = "{name}"\nparticipant = "ACME"\n' for name in names)
    assert rejected(with_drop_copy(tmp_path, f"scope_accounts = {names}\n", accounts)) == [
        "venue.toml: session[RISK-DC]: its lists take 54088 bytes; allowed: 49152, fewer or shorter names",
    ]
    load_venue(with_drop_copy(tmp_path, f"scope_accounts = {names[:2_400]}\n", accounts))


def test_drop_copy_stream_positions_must_fit_in_a_journal_record(tmp_path: Path) -> None:
    names = [f"MEMBER-{number:03}" for number in range(800)]
    members = "".join(f'[[participant]]\nname = "{name}"\nuser_partition = "user-1"\n' for name in names)
    assert rejected(with_drop_copy(tmp_path, f"scope_participants = {names}\n", members)) == [
        "venue.toml: session[RISK-DC]: copies 1600 streams, one per participant and symbol partition: "
        "204800 bytes; allowed: 196608, three quarters of record_bytes",
    ]
    load_venue(with_drop_copy(tmp_path, f"scope_participants = {names[:768]}\n", members))


def test_drop_copy_requires_a_separate_port(tmp_path: Path) -> None:
    assert rejected(with_drop_copy(tmp_path, port=""))[-1] == (
        "venue.toml: session[RISK-DC].purpose: no gateway has drop_copy_port; add one to the config"
    )
    assert rejected(with_drop_copy(tmp_path, port="drop_copy_port = 9001")) == [
        "venue.toml: process.gateway-1.drop_copy_port: 9001 is used by gateway-1; choose another port",
    ]


GATEWAY_2 = '\n[process.gateway-2]\nruns = ["gateway"]\norder_entry_port = 9001\n'


def test_gateways_share_a_port_only_for_the_same_purpose(tmp_path: Path) -> None:
    venue = load_venue(write_demo(tmp_path, append=GATEWAY_2))
    assert [gateway.ports["order_entry"] for gateway in venue.processes_running("gateway")] == [9001, 9001]
    crossed = GATEWAY_2.replace("order_entry_port = 9001", "order_entry_port = 9003\ndrop_copy_port = 9001")
    assert config_errors(tmp_path, append=crossed) == [
        "venue.toml: process.gateway-2.drop_copy_port: 9001 is used by gateway-1; choose another port",
    ]


def test_gateways_need_their_ports_and_market_data_needs_its_decoders(tmp_path: Path) -> None:
    assert config_errors(tmp_path, append=GATEWAY_2.replace("order_entry_port = 9001", "")) == [
        "venue.toml: process.gateway-2: has no port; "
        "allowed: one or more of order_entry_port, drop_copy_port, market_data_port"
    ]
    assert config_errors(tmp_path, ("order_entry_port = 9001", "")) == [
        "venue.toml: process.gateway-1.order_entry_port: missing; allowed: a port, 1 to 65535"
    ]
    decoder = '[process.marketdata-a]\nruns = ["marketdata:sym-1:a"]\n'
    assert config_errors(tmp_path, append=f"{GATEWAY_2}market_data_port = 9003\n{decoder}") == [
        "venue.toml: partition.sym-2: no process runs marketdata:sym-2:a or b, which market_data_port needs; "
        "add at least one replica"
    ]


def test_several_errors_are_reported_together(tmp_path: Path) -> None:
    lines = config_errors(
        tmp_path, (ALFA, 'symbol = "ALFA"\npartition = 1'), ("port_base = 9000", 'port_base = "9000"')
    )
    assert lines == [
        'venue.toml: venue.port_base: "9000" is not allowed; allowed: 1 to 65000 (overridden by --port-base)',
        "venue.toml: instrument[ALFA].partition: 1 is not allowed; allowed: the name of a symbol partition",
        'venue.toml: instrument[ALFA].tick: missing; allowed: decimal text in quotes such as "0.01" (never a number)',
        'venue.toml: instrument[ALFA].lot: missing; allowed: decimal text in quotes such as "0.01" (never a number)',
        "venue.toml: instrument[ALFA].largest_order: missing; allowed: a quantity in the units of OrderQty(38): "
        'an integer, or decimal text in quotes such as "0.5"',
    ]


ACCOUNTS = """
[[account]]
name = "A1"
participant = "ACME"

[[account]]
name = "B1"
participant = "BOLT"
"""


def test_default_account_must_belong_to_the_same_participant(tmp_path: Path) -> None:
    default = ('comp_id = "ACME-1"', 'comp_id = "ACME-1"\ndefault_account = "A1"')
    venue = load_venue(write_demo(tmp_path, default, append=ACCOUNTS))
    assert [(account.name, account.participant) for account in venue.accounts] == [("A1", "ACME"), ("B1", "BOLT")]
    assert venue.sessions[0].default_account == "A1"
    wrong = ('comp_id = "ACME-1"', 'comp_id = "ACME-1"\ndefault_account = "B1"')
    assert config_errors(tmp_path, wrong, append=ACCOUNTS.replace('"BOLT"', '"GNU"')) == [
        'venue.toml: account[B1].participant: "GNU" is not allowed; allowed: ACME, BOLT, CRUX',
        'venue.toml: session[ACME-1].default_account: "B1" is not allowed; allowed: A1',
    ]


def test_a_stall_timeout_below_the_minimum_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"limits\.stall_timeout_ms: 50 is too small; allowed: at least 300"):
        load_venue(write_demo(tmp_path, append="\n[limits]\nstall_timeout_ms = 50\n"))


@pytest.mark.parametrize(
    ("limits", "interval_ms"),
    [
        ("", 1_000),
        ("stall_timeout_ms = 2999", 500),
        ("stall_timeout_ms = 300", 100),
        ("stale_after_ms = 400", 200),
        ("stale_after_ms = 150", 100),
        ("market_data_stale_ms = 1000", 500),
    ],
)
def test_the_tick_interval_follows_from_other_limits(limits: str, interval_ms: int) -> None:
    errors = ConfigErrors("venue.toml")
    table = read_limits(tomllib.loads(limits), errors)
    check_limits(table, errors)
    errors.raise_if_any()
    assert table.values["tick_interval_ms"] == interval_ms


def test_timeouts_must_cover_several_clock_ticks(tmp_path: Path) -> None:
    limits = "stall_timeout_ms = 2999\nstale_after_ms = 1999\nmarket_data_stale_ms = 1999\n"
    assert config_errors(tmp_path, append=f"[limits]\ntick_interval_ms = 1000\n{limits}") == [
        f"venue.toml: limits.{error} times limits.tick_interval_ms"
        for error in (
            "stall_timeout_ms: 2999 is too small; allowed: at least 3000, 3",
            "stale_after_ms: 1999 is too small; allowed: at least 2000, 2",
            "market_data_stale_ms: 1999 is too small; allowed: at least 2000, 2",
        )
    ]
    assert config_errors(tmp_path, append="[limits]\ntick_interval_ms = 300\n") == [
        "venue.toml: limits.tick_interval_ms: 300 is not allowed; allowed: 100, 200, 500, 1000"
    ]


def test_a_conflation_interval_that_would_make_the_feed_stale_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"limits\.conflation_ms: 3000 is too large; allowed: at most 2500"):
        load_venue(write_demo(tmp_path, append="\n[limits]\nconflation_ms = 3000\n"))


@pytest.mark.parametrize(
    ("table", "days"),
    [({}, 4), ({"remembered_orders": 100_000}, 36_500), ({"remembered_orders": 5, "remembered_order_days": 2}, 2)],
)
def test_an_explicit_number_of_remembered_orders_ages_only_on_request(table: dict[str, int], days: int) -> None:
    assert read_limits(table, ConfigErrors(Path("venue.toml"))).values["remembered_order_days"] == days
