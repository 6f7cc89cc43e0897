"""QuickFIX data dictionaries: the stock ones, installed by another package, and the venue's own."""

from collections.abc import Callable
from functools import cache
from importlib.resources import as_file, files
from pathlib import Path

import pytest
import quickfix

from ordinal.fix_tools.quickfix_dictionary import quickfix_dictionaries
from ordinal.gateway.fix.dictionary.tags import Version
from ordinal.gateway.messages.dictionary.message_table import Port
from ordinal.gateway.messages.dictionary.wire_format import Dialect

Dictionaries = tuple[quickfix.DataDictionary, quickfix.DataDictionary]
"""(transport, application). They are the same dictionary before FIX 5.0."""
FILES = {Version.FIX_4_2: ("FIX42",), Version.FIX_4_4: ("FIX44",), Version.FIX_5_0_SP2: ("FIXT11", "FIX50SP2")}


@pytest.fixture(scope="session", params=["stock", "own"])
def dictionary(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> quickfix.DataDictionary:
    """Provide the stock FIX 4.4 dictionary, then the one from `ordinal dictionary`."""
    if request.param == "own":
        return own_dictionaries(Version.FIX_4_4, Dialect.STRICT, tmp_path_factory.mktemp("own"))[0]
    return stock_dictionaries(Version.FIX_4_4)[0]


@cache
def stock_dictionaries(version: Version) -> Dictionaries:
    """Return the dictionaries that an engine uses by default."""
    return _read(lambda name: files("fixcore") / "specs" / f"{name}.xml", version)


def own_dictionaries(
    version: Version, dialect: Dialect, directory: Path, loaded: Port = Port.DROP_COPY
) -> Dictionaries:
    """Write the `ordinal dictionary` files of all ports, and load those of one."""
    for port in Port:
        for name, text in quickfix_dictionaries(version, dialect, port).items():
            (directory / port).mkdir(exist_ok=True)
            (directory / port / name).write_text(text)
    return _read(lambda name: directory / loaded / f"{name}.xml", version)


def _read(path_of: Callable[[str], object], version: Version) -> Dictionaries:
    read = []
    for name in FILES[version]:
        with as_file(path_of(name)) as path:  # type: ignore[arg-type]
            read.append(quickfix.DataDictionary(str(path)))
    return read[0], read[-1]


@pytest.fixture(scope="session")
def later_dictionaries(
    tmp_path_factory: pytest.TempPathFactory,
) -> tuple[quickfix.DataDictionary, quickfix.DataDictionary, quickfix.DataDictionary]:
    """Provide the stock FIXT 1.1 and FIX 5.0 SP2 dictionaries, and the venue's for the extended dialect."""
    own, _ = own_dictionaries(Version.FIX_4_4, Dialect.EXTENDED, tmp_path_factory.mktemp("extended"))
    return *stock_dictionaries(Version.FIX_5_0_SP2), own
