"""Import rules beyond the layer contracts, which import-linter checks from pyproject.toml."""

import re
import subprocess
import sys

import pytest

from tests.tidy.sources import CLI_AND_CONFIG_LIBRARIES, ROOT, imports, modules, packages_loaded_by, within

SANS_IO_MODULES = (
    "exchange.records",
    "exchange.matching",
    "exchange.partitioners",
    "exchange.reference",
    "exchange.decoding.decoder",
    "exchange.decoding.runner",
    "exchange.streams.positional_rule",
    "exchange.streams.local.protocol.block",
    "exchange.streams.local.stream_writer",
    "exchange.streams.local.appender",
    "exchange.streams.local.ownership",
    "exchange.streams.local.peer_requests",
    "exchange.streams.local.subscription",
    "gateway.fix",
    "ordinal.monitor.health",
    "ordinal.monitor.metrics",
    "ordinal.fix_tools.bots.market_model",
    "ordinal.fix_tools.bots.strategies",
    "ordinal.fix_tools.bots.trader",
    "ordinal.monitor.pipeline",
    "ordinal.monitor.trading",
    "ordinal.fix_tools.replay.player",
    "ordinal.supervisor.restarts",
    "ordinal.testing.faults",
    "exchange.runtime.times",
)


def test_sans_io_modules_import_no_event_loop_or_socket() -> None:
    wrong = [
        name
        for name, path in modules().items()
        if within(name, *SANS_IO_MODULES)
        and any(within(imported, "asyncio", "uvloop", "socket") for imported in imports(path))
    ]
    assert wrong == []


@pytest.mark.parametrize("entry", [f"exchange.hosting.run_{kind}" for kind in ("decoders", "sequencer", "committer")])
def test_a_hot_process_imports_no_cli_validation_or_http_library(entry: str) -> None:
    banned = CLI_AND_CONFIG_LIBRARIES | {"aiohttp", "prometheus_client", "argon2"}
    loaded = packages_loaded_by(entry)
    assert banned & loaded == set()
    assert {name.split(".")[1] for name in loaded if name.startswith("ordinal.")} <= {"exchange", "runtime"}


@pytest.mark.parametrize(
    "entry", ["gateway.run_gateway", "ordinal.web.run_monitor", "ordinal.history.audit.run_auditor"]
)
def test_process_imports_no_cli_or_config_library(entry: str) -> None:
    assert CLI_AND_CONFIG_LIBRARIES & packages_loaded_by(entry) == set()


def test_members_client_imports_nothing_of_the_server() -> None:
    loaded = packages_loaded_by("ordinal.client.member")
    assert {name.split(".")[1] for name in loaded if name.startswith("ordinal.")} == {"api", "client", "runtime"}


def test_supervisor_imports_no_other_command() -> None:
    assert {"rich", "ordinal.dropcopy", "xml"} & packages_loaded_by("ordinal.cli.venue_command") == set()


def test_healthcheck_imports_no_config_or_other_command() -> None:
    assert {"rich", "pydantic", "ordinal.dropcopy", "aiohttp"} & packages_loaded_by(
        "ordinal.cli.health_command"
    ) == set()


@pytest.mark.parametrize("entry", ["ordinal.cli.app", "exchange.hosting.run_decoders", "gateway.run_gateway"])
def test_nats_is_imported_only_when_a_venue_uses_it(entry: str) -> None:
    assert "nats" not in packages_loaded_by(entry)


@pytest.mark.parametrize("name", ["exchange", "gateway"])
def test_a_checkout_cannot_load_a_package_under_a_second_name(name: str) -> None:
    done = subprocess.run(
        [sys.executable, "-c", f"import {name}"], cwd=ROOT, capture_output=True, text=True, check=False
    )
    assert done.stderr.endswith(f"ImportError: import this package as ordinal.{name}\n")


def test_applications_do_not_reach_into_the_journal_of_a_session() -> None:
    users = [name for name, path in modules().items() if re.search(r"owned\.(store|journal)\b", path.read_text())]
    assert [name for name in users if not within(name, "gateway.sessions")] == []


def test_only_the_log_module_imports_structlog() -> None:
    users = [name for name, path in modules().items() if any(within(i, "structlog") for i in imports(path))]
    assert users == ["exchange.telemetry.log"]


def test_only_the_host_imports_a_module_by_its_name() -> None:
    """Such an import would hide a cycle from import-linter, which does see an import statement in a function."""
    by_name = re.compile(r"importlib\.import_module|from importlib import .*import_module|__import__\(")
    assert [name for name, path in modules().items() if by_name.search(path.read_text())] == ["ordinal.supervisor.host"]


ENTRY_MODULES = {
    "exchange.hosting.run_indexer",
    "exchange.hosting.run_sequencer",
    "exchange.hosting.run_decoders",
    "gateway.run_gateway",
} | {
    "gateway.fix.dictionary.quickfix_xml",  # for users of the FIX engine as a library
    "ordinal.history.audit.run_auditor",
    "ordinal.game.server",
    "ordinal.web.ledger_api.run_ledger",
    "ordinal.web.run_monitor",
    "ordinal.web.client_loader",  # copied into the client's wheel
    "ordinal.fix_tools.bots.run_bots",
    "ordinal.cli.console_script",
    "ordinal.pytest_plugin",
    "ordinal.testing.venue",  # exported by its package
    "ordinal.client.member",  # exported by the top package
    "ordinal.client.operator_names",  # exported by its package
    "ordinal.supervisor.host",
    "ordinal.supervisor.run_program",
    "exchange.hosting.run_committer",
}


def test_every_module_is_used() -> None:
    used = {imported for path in modules().values() for imported in imports(path)}
    assert [name for name in modules() if name not in used | ENTRY_MODULES] == []
