"""Import rules beyond the layer contracts, which import-linter checks from pyproject.toml."""

import ast
import io
import re
import zipfile

import pytest

from ordinal.web.client_wheel import build_wheel
from tests.tidy.sources import (
    CLI_AND_CONFIG_LIBRARIES,
    PACKAGES,
    ROOT,
    imports,
    list_files,
    modules,
    packages_loaded_by,
    within,
)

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
    assert banned & packages_loaded_by(entry) == set()


@pytest.mark.parametrize(
    "entry", ["gateway.run_gateway", "ordinal.web.run_monitor", "ordinal.history.audit.run_auditor"]
)
def test_process_imports_no_cli_or_config_library(entry: str) -> None:
    assert CLI_AND_CONFIG_LIBRARIES & packages_loaded_by(entry) == set()


@pytest.mark.parametrize("entry", ["ordinal.client.member", "ordinal.testing", "ordinal.pytest_plugin"])
def test_the_clients_wheel_has_all_that_its_modules_load(entry: str) -> None:
    """import-linter does not see what the `__init__.py` of a parent package imports."""
    loaded = {name for name in packages_loaded_by(entry) if within(name, *PACKAGES)}
    files = zipfile.ZipFile(io.BytesIO(build_wheel().content)).namelist()
    paths = (file.removesuffix(".py").removesuffix("/__init__") for file in files)
    assert loaded <= {path.replace("ordinal_client/", "ordinal/").replace("/", ".") for path in paths}


def read_definitions(*names: str) -> dict[str, str]:
    """Return the code of each function, class and constant of some modules, without its docstring."""
    definitions = {}
    for node in (node for name in names for node in ast.parse(modules()[name].read_text()).body):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            node.body = node.body[1:] if ast.get_docstring(node) else node.body
            definitions[node.name] = ast.unparse(node)
        elif isinstance(node, ast.Assign):
            definitions[ast.unparse(node.targets[0])] = ast.unparse(node)
    return definitions


def test_the_clients_helpers_equal_those_of_the_core() -> None:
    originals = read_definitions("exchange.runtime.patterns", "exchange.runtime.reasons", "exchange.runtime.tasks")
    originals["spawn"] = originals["spawn"].replace("=fail_process", "")  # a client must not end its program
    copies = read_definitions("ordinal.client.runtime")
    copies["matching"] = read_definitions("ordinal.api.schemas")["matching"]
    assert copies == {name: originals[name] for name in copies}


def test_supervisor_imports_no_other_command() -> None:
    assert {"rich", "ordinal.dropcopy", "xml"} & packages_loaded_by("ordinal.cli.venue_command") == set()


def test_healthcheck_imports_no_config_or_other_command() -> None:
    assert {"rich", "pydantic", "ordinal.dropcopy", "aiohttp"} & packages_loaded_by(
        "ordinal.cli.health_command"
    ) == set()


@pytest.mark.parametrize("entry", ["ordinal.cli.app", "exchange.hosting.run_decoders", "gateway.run_gateway"])
def test_nats_is_imported_only_when_a_venue_uses_it(entry: str) -> None:
    assert "nats" not in packages_loaded_by(entry)


def test_the_checkout_has_no_other_package_that_could_hide_a_members_own() -> None:
    """An editable install puts the whole checkout on Python's path (decision 105)."""
    importable = [path for path in list_files("*.py") if path.parent == ROOT]
    importable += [path.parent for path in list_files("*/__init__.py") if path.parents[1] == ROOT]
    assert [path.name for path in importable] == ["exchange", "gateway", "ordinal"]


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
