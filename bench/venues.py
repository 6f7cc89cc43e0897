"""Writes the benchmarks' configs, for this source tree or for that of another commit."""

import compileall
import json
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterable, Mapping
from pathlib import Path

from bench.machine import ROOT
from tests.kit.load.config import read_clearing_section
from tests.kit.load.layout import VenueLayout
from tests.kit.load.order_program import SYMBOLS


def _list_funds(symbols: Iterable[str]) -> dict[str, str]:
    return {"USD": "1000000000000", **dict.fromkeys(symbols, "10000000000")}


REAL_PRICE_DECIMALS = 5
REAL_INSTRUMENT = {"tick": "0.00001", "price_band": "10", "maker_fee": "0.013", "taker_fee": "0.037"}
REAL_PARTICIPANT = {"credit_check": True, "max_notional": "1000000", "opening_balances": _list_funds(SYMBOLS)}
"""The keys that make a bare venue a real one, which handles money. Values and fees have fractions of a cent."""


def check_out(commit: str, directory: Path) -> Path:
    """Unpack and precompile a commit in a new directory, and return that."""
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, stdout=subprocess.PIPE, check=False)
    if archive.returncode:
        raise SystemExit(f"BASELINE={commit} cannot be checked out; name a commit of this repository")
    directory.mkdir()
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    compileall.compile_dir(directory, quiet=1, rx=re.compile(r"/test_\w+\.py$"))
    return directory


def ordinal_command(tree: Path) -> list[str]:
    """Return the `ordinal` command of a source tree."""
    module, main = tomllib.loads((tree / "pyproject.toml").read_text())["project"]["scripts"]["ordinal"].split(":")
    return ["env", f"PYTHONPATH={tree}", sys.executable, "-P", "-c", f"import {module}; {module}.{main}()"]


def plan_members(sessions: int, subscribers: int = 1) -> VenueLayout:
    """Return the demo's partitions, with participants that each have two order-entry sessions and a drop copy."""
    members = sessions // 2
    return VenueLayout(
        2,
        participants=members,
        gateways=1,
        drop_copy_count=members,
        drop_copy_gateways=0,
        market_data_count=subscribers,
    )


def read_limits(tree: Path) -> dict[str, int]:
    """Return a source tree's limits for benchmarks. They differ by commit, but a `cpus_awake_ms` of 1 is always off."""
    return tomllib.loads((tree / "bench" / "bench.toml").read_text())["limits"] | {"cpus_awake_ms": 1}


def write_config(
    directory: Path, members: VenueLayout, layout: str, limits: Mapping[str, int], tree: Path = ROOT
) -> Path:
    """Write the config of a venue with market data and clearing to a new directory."""
    directory.mkdir()
    config = members.write(directory)
    tables = config.read_text().partition("[limits]")[0] + read_clearing_section()
    if (tree / "ordinal" / "config" / "layouts.py").exists():  # older commits need a process for each kind of role
        tables = re.sub(r"\[(process|partition)\.[^]]+\]\n(.+\n)*", "", tables)
        tables = tables.replace("[venue]\n", f'[venue]\nlayout = "{layout}"\n')
    config.write_text(f"{tables}[limits]\n" + "".join(f"{key} = {value}\n" for key, value in limits.items()))
    return config


def add_real_terms(config: Path, symbols: Iterable[str] = SYMBOLS) -> None:
    """Give each instrument and each participant of a config from `write_config` the keys of the real venue."""
    text = re.sub(r"^tick = .*\n", "", config.read_text(), flags=re.MULTILINE)
    participant = REAL_PARTICIPANT | {"opening_balances": _list_funds(symbols)}
    for header, keys in (("[[instrument]]\n", REAL_INSTRUMENT), ("[[participant]]\n", participant)):
        text = text.replace(header, header + "".join(f"{key} = {_format_toml(it)}\n" for key, it in keys.items()))
    config.write_text(text)


def _format_toml(value: object) -> str:
    return json.dumps(value, separators=(", ", " = "))
