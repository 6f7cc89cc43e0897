"""Each process gets only the config and the permissions that its roles need."""

from fnmatch import fnmatchcase
from pathlib import Path

import pytest

from exchange.hosting.process_config import load_process_config
from exchange.streams.access import Access
from exchange.streams.address import SequencerAddress
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import access_table, peer_config, plan_processes
from ordinal.errors import UsageError
from tests.kit.configs import demo_venue, write_demo
from tests.kit.operations import add_credentials

DATA = Path("/venue")


def test_permissions_follow_from_roles() -> None:
    of_gateway_and_matcher = [row for row in access_table(demo_venue()) if row.process in ("gateway-1", "matcher-a")]
    assert of_gateway_and_matcher == [
        Access("matcher-a", "sym-1", ("*",), ("heartbeat", "tape")),
        Access(
            "matcher-a",
            "command",
            ("checkpoints/matcher/sym-1/*", "checkpoints/matcher/sym-2/*", "operator"),
            ("checkpoints/matcher/sym-1/a", "checkpoints/matcher/sym-2/a"),
        ),
        Access("matcher-a", "state", ("matcher/sym-1/*", "matcher/sym-2/*"), ("matcher/sym-1/a", "matcher/sym-2/a")),
        Access("matcher-a", "sym-2", ("*",), ("heartbeat", "tape")),
        Access("gateway-1", "sym-1", ("_time", "operator", "orders/*", "refdata"), ("gateways/*", "orders/*")),
        Access("gateway-1", "sym-2", ("_time", "operator", "orders/*", "refdata"), ("gateways/*", "orders/*")),
        Access("gateway-1", "user-1", ("*",), ()),
        Access("gateway-1", "user-2", ("*",), ()),
        Access("gateway-1", "session", ("*",), ("*",)),
    ]
    assert [row for row in access_table(demo_venue()) if row.process in ("partitioner-b", "clock-b")] == [
        Access("partitioner-b", "sym-1", ("*",), ()),
        Access("partitioner-b", "user-1", (), ("sym-1/*", "sym-1/*/news", "sym-2/*", "sym-2/*/news")),
        Access("partitioner-b", "user-2", (), ("sym-1/*", "sym-1/*/news", "sym-2/*", "sym-2/*/news")),
        Access(
            "partitioner-b",
            "command",
            ("checkpoints/partitioner/sym-1/*", "checkpoints/partitioner/sym-2/*", "operator"),
            ("checkpoints/partitioner/sym-1/b", "checkpoints/partitioner/sym-2/b"),
        ),
        Access(
            "partitioner-b",
            "state",
            ("partitioner/sym-1/*", "partitioner/sym-2/*"),
            ("partitioner/sym-1/b", "partitioner/sym-2/b"),
        ),
        Access("partitioner-b", "sym-2", ("*",), ()),
        Access("clock-b", "sym-1", (), ("clock",)),
        Access("clock-b", "sym-2", (), ("clock",)),
    ]


def test_only_matchers_write_the_tape_and_no_gateway_reads_it() -> None:
    rows = access_table(demo_venue())
    of_symbols = [row for row in rows if row.partition.startswith("sym-")]
    assert {row.process for row in of_symbols if {"tape", "*"} & set(row.writes)} == {"matcher-a", "matcher-b"}
    symbol_readers = {row.process for row in of_symbols if "*" in row.reads}
    assert symbol_readers == {
        "matcher-a", "matcher-b", "partitioner-a", "partitioner-b", "operator", "observer",
    }  # fmt: skip


def test_the_operator_writes_reference_data_and_commands_and_the_observer_nothing() -> None:
    assert [row for row in access_table(demo_venue()) if row.process in ("operator", "observer")] == [
        Access(process, partition, ("*",), ("_time", *writes) if process == "operator" else ())
        for partition, writes in (
            *((name, ("emergency/operator", "emergency/operator/*", "moved-orders", "operator", "refdata"))
              for name in ("sym-1", "sym-2")),
            ("user-1", ()), ("user-2", ()),
            ("command", ("damage", "operator", "requests", "venue")), ("state", ()), ("session", ()),
        )
        for process in ("operator", "observer")
    ]  # fmt: skip


def test_only_the_sequencer_gets_the_full_access_table() -> None:
    plan = plan_processes(demo_venue(), DATA)
    visible = {name: {row.process for row in config.access} for name, config in plan.items()}
    assert visible["sequencer"] >= {"gateway-1", "matcher-a", "operator", "observer"}
    assert all(processes <= {name} for name, processes in visible.items() if name != "sequencer")


def test_no_process_gets_a_password_hash() -> None:
    plan = plan_processes(demo_venue(), DATA)
    assert [name for name, config in plan.items() if "argon2" in config.to_json()] == []


def test_process_config_round_trips_through_json(tmp_path: Path) -> None:
    path = tmp_path / "process.json"
    for config in plan_processes(demo_venue(), DATA).values():
        path.write_text(config.to_json())
        assert load_process_config(path) == config


def test_data_directory_must_be_valid_utf8() -> None:
    with pytest.raises(UsageError, match="not valid UTF-8; choose another directory"):
        plan_processes(demo_venue(), Path("/caf\udce9"))


def test_invalid_process_config_names_the_field(tmp_path: Path) -> None:
    path = tmp_path / "process.json"
    path.write_text(plan_processes(demo_venue(), DATA)["monitor"].to_json().replace("9080", '"http"'))
    with pytest.raises(ValueError, match=r"Expected `int`, got `str` - at `\$.monitor.port`"):
        load_process_config(path)


def test_a_process_starts_with_its_first_service() -> None:
    processes = plan_processes(demo_venue(clearing=True, market_data=True, layout="low-latency"), DATA)
    assert {name: config.services for name, config in processes.items()} == {
        "order-path": ("sequencer", "decoders", "gateway"),
        "matcher-b": ("decoders",),
        "clearing-a": ("decoders",),
        "clearing-b": ("decoders",),
        "services": ("gateway", "ledger", "monitor"),
    }
    assert list(processes) == ["order-path", "matcher-b", "clearing-a", "clearing-b", "services"]


def test_a_process_reaches_the_sequencer_by_socket_or_by_tcp_with_the_secret(tmp_path: Path) -> None:
    file = write_demo(
        tmp_path,
        ('runs = ["sequencer"]', 'runs = ["sequencer"]\nstreams_port = 9010'),
        ('runs = ["gateway"]', 'runs = ["gateway"]\nsequencer_transport = "tcp"'),
    )
    secret = "s" * 32
    add_credentials(tmp_path, f'\n[secrets]\nsequencer = "{secret}"\n')
    plan = plan_processes(load_venue(file, port_base=9100), DATA)
    unix = "/venue/run/sequencer.streams.sock"
    assert plan["sequencer"].sequencers["sequencer"] == SequencerAddress(unix, "127.0.0.1", 9110, secret)
    assert plan["gateway-1"].sequencers["sequencer"] == SequencerAddress(None, "127.0.0.1", 9110, secret)
    assert plan["matcher-a"].sequencers["sequencer"] == SequencerAddress(unix)
    assert peer_config(load_venue(file), DATA, "operator").sequencers["sequencer"] == SequencerAddress(unix)


def test_no_process_of_a_venue_may_write_a_sandboxs_steps() -> None:
    patterns = {pattern for row in access_table(demo_venue()) if row.partition == "sym-1" for pattern in row.writes}
    assert [pattern for pattern in patterns if fnmatchcase("script", pattern)] == []
