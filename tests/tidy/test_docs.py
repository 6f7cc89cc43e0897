"""The documentation matches the code: commands, links, limits, config keys and packages."""

import math
import re
import shutil
from dataclasses import asdict, fields
from importlib import import_module
from operator import attrgetter
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from exchange.ledger.service.limits import LedgerApiLimits
from exchange.records.tables import list_keys
from exchange.records.trading import entities
from ordinal.config.limits import DEFAULTS, KEYS
from ordinal.config.loader import load_venue
from ordinal.config.tables import (
    CREDENTIALS_TABLES,
    BotInstrumentTable,
    BotsTable,
    DurabilityTable,
    JetStreamTable,
    NodeTable,
    PartitionTable,
    ProcessTable,
    ProjectionTable,
    TlsTable,
    VenueTable,
)
from tests.tidy.sources import PACKAGES, ROOT, list_files

DOCUMENTS = list_files("*.md")
_CODE = re.compile(r"```.*?```|`[^`\n]+`", re.DOTALL)


def make_targets() -> set[str]:
    return set(re.findall(r"^([a-z][a-z-]*):", (ROOT / "Makefile").read_text(), re.MULTILINE))


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: path.relative_to(ROOT).as_posix())
def test_a_document_names_only_make_targets_that_exist(document) -> None:  # type: ignore[no-untyped-def]
    code = " ".join(_CODE.findall(document.read_text()))
    assert set(re.findall(r"\bmake ([a-z][a-z-]*)", code)) - make_targets() == set()


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: path.relative_to(ROOT).as_posix())
def test_a_document_links_only_to_files_that_exist(document) -> None:  # type: ignore[no-untyped-def]
    targets = re.findall(r"\]\(([^)#]+)[^)]*\)", document.read_text())
    missing = [target for target in targets if "://" not in target and not (document.parent / target).exists()]
    assert missing == []


def list_anchors(document: Path) -> set[str]:
    headings = re.findall(r"^#+ (.+)$", document.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: path.relative_to(ROOT).as_posix())
def test_a_document_links_only_to_headings_that_exist(document: Path) -> None:
    links = re.findall(r"\]\(([^)#:]*)#([^)]+)\)", document.read_text())
    assert [link for link in links if link[1] not in list_anchors(document.parent / (link[0] or document.name))] == []


def test_the_code_cites_only_documents_that_exist() -> None:
    sources = (path for package in PACKAGES for path in list_files(f"{package}/*.py"))
    cited = {name for path in sources for name in re.findall(r"docs/[\w/-]+\.md", path.read_text())}
    assert {name for name in cited if not (ROOT / name).exists()} == set()


def test_the_order_path_names_functions_that_exist() -> None:
    page = ROOT / "docs" / "internals" / "order-path.md"
    steps = re.findall(r"\[`([\w.]+)`\]\(([^)]+\.py)\)", page.read_text())
    assert steps
    for name, file in steps:
        module = import_module(file.removeprefix("../../").removesuffix(".py").replace("/", "."))
        assert callable(attrgetter(name)(module))


def read_limit_rows(heading: str) -> dict[str, int]:
    """Return the values by name, from the tables of the limits page whose first column has this heading."""
    page = (ROOT / "docs" / "reference" / "limits.md").read_text()
    tables = "\n".join(block for block in page.split("\n\n") if block.startswith(f"| {heading} |"))
    rows = re.findall(r"^\| `([a-z_]+)` \| ([0-9 ]+) \| \S", tables, re.MULTILINE)
    return {name: int(value.replace(" ", "")) for name, value in rows}


def test_every_limit_is_declared_once() -> None:
    names = [limit.name for group in KEYS for limit in fields(group)]
    assert len(names) == len(set(names))


def test_every_key_of_the_limits_is_documented_with_its_default() -> None:
    assert read_limit_rows("Key") == DEFAULTS


def test_fixed_limits_are_documented_with_their_values() -> None:
    documented = read_limit_rows("Fixed limit")
    groups = (*KEYS, LedgerApiLimits)
    fixed = {name: value for group in groups for name, value in asdict(group()).items() if name not in DEFAULTS}
    directories = (
        "exchange",
        "gateway",
        "ordinal/api",
        "ordinal/http",
        "ordinal/web/ledger_api",
        "ordinal/web/public_api",
    )
    source = "".join(file.read_text() for name in directories for file in list_files(f"{name}/*.py"))
    for name, product in re.findall(r"^([A-Z_]+) = ([0-9_ *]+)$", source, re.MULTILINE):
        if name.lower() in documented.keys() - fixed.keys():
            fixed[name.lower()] = math.prod(map(int, product.split("*")))
    assert documented == fixed


def find_tables(module: ModuleType, base: type) -> list[Any]:
    """Return the subclasses of `base` that a module defines or imports."""
    return [it for it in vars(module).values() if isinstance(it, type) and issubclass(it, base) and it is not base]


def test_every_key_of_the_config_is_documented() -> None:
    text = (ROOT / "docs" / "reference" / "config.md").read_text()
    tables = {
        "[venue]": VenueTable,
        "[durability]": DurabilityTable,
        "[instrument_defaults]": entities.InstrumentDefaults,
        "[tls]": TlsTable,
        "[jetstream]": JetStreamTable,
        "[node.NAME]": NodeTable,
        "[partition.NAME]": PartitionTable,
        "[process.NAME]": ProcessTable,
        "[[instrument]]": entities.Instrument,
        "[[participant]]": entities.Participant,
        "[[session]]": entities.Session,
        "[projection.NAME]": ProjectionTable,
        "[bots]": BotsTable,
        "[[bots.instrument]]": BotInstrumentTable,
    }
    for heading, table in tables.items():
        section = text.split(f"## `{heading}`")[1].split("\n## ")[0]
        assert set(re.findall(r"^\| `([a-z_]+)` \|", section, re.MULTILINE)) == set(list_keys(table)), heading
    for key in CREDENTIALS_TABLES:
        assert f"`[{key}]`" in text


def test_the_documented_process_tables_are_the_standard_layout(tmp_path: Path) -> None:
    text = (ROOT / "docs" / "reference" / "config.md").read_text()
    tables = text.split("### Your own processes")[1].split("```")[1].removeprefix("toml")
    demo = ROOT / "config" / "demo.toml"
    shutil.copy(demo.with_suffix(".credentials.toml"), tmp_path)
    (tmp_path / demo.name).write_text(demo.read_text() + tables)
    written, standard = load_venue(tmp_path / demo.name), load_venue(demo)
    assert (written.processes, written.partitions) == (standard.processes, standard.partitions)


def test_the_architecture_has_the_chapters_that_the_code_cites() -> None:
    headings = {
        line.strip("# ").lower() for line in (ROOT / "docs" / "internals" / "architecture.md").read_text().splitlines()
    }
    rules = re.findall(r"\n(\d+)\. .*\n +\*\*", (ROOT / "docs" / "internals" / "architecture.md").read_text())
    cited: set[str] = set()
    for path in list_files("exchange/*.py") + list_files("gateway/*.py"):
        cited.update(re.findall(r"\(architecture, ([^):]+)", path.read_text()))
    cited_rules = {name.removeprefix("rule ") for name in cited if name.startswith("rule ")}
    chapters = {name.replace("\n", " ") for name in cited if not name.startswith("rule")}
    assert cited_rules <= set(rules)
    assert {re.sub(r"\s+", " ", chapter) for chapter in chapters} <= headings


def test_stream_and_fix_limits_have_distinct_keys() -> None:
    from exchange.streams.limits import StreamLimits
    from gateway.limits import GatewayLimits

    assert not {field.name for field in fields(StreamLimits)} & {field.name for field in fields(GatewayLimits)}


def test_architecture_lists_every_package() -> None:
    text = (ROOT / "docs" / "internals" / "architecture.md").read_text()
    rows = re.findall(r"^\| `([a-z_/]+/)` \| .* \| (.*) \|$", text, re.MULTILINE)
    files = [
        ROOT / package / name
        for package, entry_points in rows
        for name in ("", *re.findall(r"`([a-z_]+\.py)`", entry_points))
    ]
    assert [str(path) for path in files if not path.exists()] == []
    packages = {path.parent for path in list_files("*/__init__.py") if path.relative_to(ROOT).parts[0] in PACKAGES}
    assert packages - set(files) == set()
