"""Import rules beyond the layer contracts, which import-linter checks from pyproject.toml."""

import subprocess
import sys

import pytest

from tests.tidy.sources import imports, modules, within

SANS_IO_MODULES = (
    "exchange.records",
    "exchange.symbol_partition",
    "exchange.decoding.decoder",
    "exchange.decoding.runner",
    "exchange.streams.positional_rule",
    "exchange.streams.local.protocol.block",
    "exchange.streams.local.protocol.block_reader",
    "exchange.streams.local.stream_writer",
    "exchange.streams.local.appender",
    "gateway.fix",
    "operations.monitoring.events",
    "operations.monitoring.health",
    "operations.monitoring.metrics",
    "operations.order_flow.bots.market",
    "operations.order_flow.bots.strategies",
    "operations.order_flow.bots.trader",
    "operations.monitoring.pipeline",
    "operations.monitoring.trading",
    "operations.order_flow.replay.player",
    "operations.supervisor.restarts",
    "operations.testing.faults",
)


def test_sans_io_modules_import_no_event_loop_or_socket() -> None:
    wrong = [
        name
        for name, path in modules().items()
        if within(name, *SANS_IO_MODULES)
        and any(within(imported, "asyncio", "uvloop", "socket") for imported in imports(path))
    ]
    assert wrong == []


def packages_loaded_by(entry: str) -> set[str]:
    program = f"import sys, {entry}; print(*{{name.partition('.')[0] for name in sys.modules}})"
    loaded = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout
    return set(loaded.split())


CLI_AND_CONFIG_LIBRARIES = {"typer", "click", "rich", "pydantic", "tomllib"}


@pytest.mark.parametrize("entry", [f"exchange.hosting.run_{kind}" for kind in ("decoders", "sequencer", "committer")])
def test_a_hot_process_imports_no_cli_validation_or_http_library(entry: str) -> None:
    banned = CLI_AND_CONFIG_LIBRARIES | {"aiohttp", "prometheus_client", "argon2", "gateway", "operations"}
    assert banned & packages_loaded_by(entry) == set()


@pytest.mark.parametrize(
    "entry", ["gateway.run_gateway", "operations.console.run_monitor", "operations.audit.run_auditor"]
)
def test_process_imports_no_cli_or_config_library(entry: str) -> None:
    assert CLI_AND_CONFIG_LIBRARIES & packages_loaded_by(entry) == set()


def test_supervisor_imports_no_other_command() -> None:
    assert {"rich", "backoffice", "xml"} & packages_loaded_by("operations.cli.venue_command") == set()


def test_healthcheck_imports_no_config_or_other_command() -> None:
    assert {"rich", "pydantic", "backoffice", "aiohttp"} & packages_loaded_by("operations.cli.health_command") == set()


@pytest.mark.parametrize("entry", ["operations.cli.app", "exchange.hosting.run_decoders", "gateway.run_gateway"])
def test_nats_is_imported_only_when_a_venue_uses_it(entry: str) -> None:
    assert "nats" not in packages_loaded_by(entry)


@pytest.mark.parametrize("module", ["client", "history", "indexer"])
def test_jetstream_engine_does_not_import_aiohttp(module: str) -> None:
    assert "aiohttp" not in packages_loaded_by(f"exchange.streams.jetstream.{module}")


def test_only_the_log_module_imports_structlog() -> None:
    users = [name for name, path in modules().items() if any(within(i, "structlog") for i in imports(path))]
    assert users == ["exchange.telemetry.log"]


ENTRY_MODULES = {
    "exchange.hosting.run_indexer",
    "exchange.hosting.run_sequencer",
    "exchange.hosting.run_decoders",
    "gateway.run_gateway",
} | {
    "gateway.fix.dictionary.quickfix_xml",  # for users of the FIX engine as a library
    "operations.fix_tools.messages_page",
    "operations.fix_tools.rejects_page",
    "operations.audit.run_auditor",
    "operations.ledger.run_ledger",
    "operations.console.run_log_query",
    "operations.console.run_monitor",
    "operations.order_flow.bots.run_bots",
    "operations.cli.console_script",
    "operations.testing.pytest_plugin",
    "operations.supervisor.run_program",
    "exchange.hosting.run_committer",
}


def test_every_module_is_used() -> None:
    used = {imported for path in modules().values() for imported in imports(path)}
    assert [name for name in modules() if name not in used | ENTRY_MODULES] == []
