"""Builds test configs by modifying the demo config.

Most tests use the demo without its optional sections (market data, bots and clearing), which starts faster. For
the same reason, its clocks tick every 100 ms unless a test sets `tick_interval_ms`.
"""

import os
import re
import time
from functools import cache
from pathlib import Path

import argon2

from ordinal.config.deployment import Deployment, resolve_deployment
from ordinal.config.loader import load_venue
from ordinal.config.venue import Venue
from tests.kit.ports import PORT_OFFSETS, free_port_base

CONFIGS = Path(__file__).parents[2] / "config"
MONITORING = CONFIGS / "monitoring"
SCENARIOS = Path(__file__).parents[1] / "scenarios"
CLEARING_DEMO = CONFIGS / "demo.toml"
"""The demo as shipped."""
LAYOUTS = ("standard", "low-latency", "single", "parallel")
SEPARATE = "separate"
ALL_LAYOUTS = (SEPARATE, *LAYOUTS)
LEDGER = CONFIGS / "ledger.toml"
CLUSTER = CONFIGS / "cluster.toml"
PASSWORD_HASH = argon2.PasswordHasher(time_cost=1, memory_cost=8, parallelism=1).hash("demo")
NO_FEED_HEARTBEATS = ("feed_heartbeat_s = 1", "feed_heartbeat_s = 0")
"""A replacement for tests that assert every message that ACME-DC receives."""
DISTANT_DAY_END = ('day_end = "00:00"', f'day_end = "{(time.gmtime().tm_hour + 12) % 24:02}:00"')
"""A replacement that keeps the trading day from ending during a test."""
_CREDENTIALS = "demo.credentials.toml"
_FAST_CLOCK = "[limits]\ntick_interval_ms = 100\n"
_SECTION = "\n# --- "
NO_SERVERS = [(f"nats_port = 904{n}\nroute_port = 905{n}\n", "") for n in (1, 2, 3)]
EXTERNAL_SERVERS = '\n[jetstream]\nservers = ["nats://127.0.0.1:4222"]\n'
SYM_3 = """
[partition.sym-3]
home = "sequencer"

[process.matcher-3a]
runs = ["matcher:sym-3:a", "clock:sym-3:a"]

[process.matcher-3b]
runs = ["matcher:sym-3:b", "clock:sym-3:b"]

[projection.hotl]
partition = "sym-3"
records = "trade"

[process.projector]
runs = ["projection:hotl:a"]

[[instrument]]
symbol = "HOTL"
partition = "sym-3"
tick = "0.01"
lot = "1"
largest_order = 1000
"""
PROJECTIONS = """
[projection.alfa]
partition = "sym-1"
instrument = "ALFA"

[projection.acme]
partition = "user-1"
fills_of = "ACME"

[projection.trades]
partition = "sym-2"
into = "user-2"
records = "trade"

[process.projector-a]
runs = ["projection:alfa:a", "projection:acme:a", "projection:trades:a"]

[process.projector-b]
runs = ["projection:alfa:b", "projection:acme:b", "projection:trades:b"]
"""
SEQUENCER_2 = """
[process.sequencer-2]
runs = ["sequencer"]

[process.auditor-1]
runs = ["auditor:sym-1", "auditor:sym-2", "auditor:user-1", "auditor:user-2"]
"""
SPREAD = tuple(
    (f'[partition.{name}]\nhome = "sequencer"', f'[partition.{name}]\nhome = "sequencer-2"')
    for name in ("sym-2", "user-1")
)
"""Places the partitions so that one side of every trade is matched on one sequencer and reported on the other."""


def replace_once(text: str, *replacements: tuple[str, str]) -> str:
    """Apply each (old, new) replacement to its first occurrence, which must exist."""
    for old, new in replacements:
        assert old in text, f"the config no longer says {old!r}"
        text = text.replace(old, new, 1)
    return text


def remove_opening_balances(text: str) -> str:
    """Return the text of a shipped config with empty accounts."""
    return re.sub(r"^opening_balances = .*\n", "", text, flags=re.MULTILINE)


def remove_accept_clock(text: str) -> str:
    """Return the text of a shipped config that treats its clock as a real venue does. Earlier releases need that."""
    return re.sub(r"^accept_clock = .*\n", "", text, flags=re.MULTILINE)


def set_trial(config: Path, is_trial: bool) -> Path:
    """Rewrite a config as a trial, or as a real venue. Releases before 2.1 do not know the key."""
    text = re.sub(r"^trial = .*\n", "", config.read_text(), flags=re.MULTILINE)
    return _write_atomically(config, replace_once(text, ("[venue]\n", "[venue]\n" + "trial = true\n" * is_trial)))


def adapt_to_release(config: Path, sources: Path) -> Path:
    """Make a trial's config readable by a source tree. Without the key, an earlier release behaves like a trial."""
    tables = sources / "ordinal/config/tables.py"
    return config if tables.exists() and "    trial: " in tables.read_text() else set_trial(config, False)


def write_demo(
    directory: Path,
    *replacements: tuple[str, str],
    append: str = "",
    clearing: bool = False,
    market_data: bool = False,
    bots: bool = False,
    funded: bool = False,
    layout: str = SEPARATE,
) -> Path:
    """Write the demo config and its credentials to `directory`, applying each (old, new) replacement once.

    `layout` is one of LAYOUTS, or SEPARATE for the process tables in `separate_processes.toml`. The accounts start
    empty, unless `funded` keeps the opening balances, which need `clearing`.
    """
    wanted = {"Market data": market_data, "Bots": bots, "Clearing": clearing}
    text, credentials = (_select_sections(file, wanted) for file in (CLEARING_DEMO, CONFIGS / _CREDENTIALS))
    text = remove_accept_clock(text)
    if not funded:
        text = remove_opening_balances(text)
    if layout == SEPARATE:
        tables = _select_sections(Path(__file__).with_name("separate_processes.toml"), wanted)
        text = replace_once(text, ("[[instrument]]", f"{tables}\n[[instrument]]"))
    else:
        text = replace_once(text, ("[venue]\n", f'[venue]\nlayout = "{layout}"\n'))
    text = replace_once(text, *replacements) + append
    if "tick_interval_ms" not in text:
        text = text.replace("[limits]\n", _FAST_CLOCK) if "[limits]\n" in text else f"{text}\n{_FAST_CLOCK}"
    directory.mkdir(parents=True, exist_ok=True)
    _write_atomically(directory / _CREDENTIALS, credentials)
    return _write_atomically(directory / "venue.toml", text)


def deploy_stopped_demo(data_dir: Path) -> Deployment:
    """Return a demo that seems to have run in `data_dir`. Its ports are free, because a kill switch checks that."""
    (data_dir / "has-run").touch()
    return resolve_deployment(load_venue(write_demo(data_dir), free_port_base(PORT_OFFSETS)), data_dir)


def set_layout(config: Path, layout: str) -> Path:
    """Replace the process and partition tables of a config file with a layout. SEPARATE keeps them."""
    if layout == SEPARATE:
        return config
    text = re.sub(r"\[(process|partition)\.[^]]+\].*\n(\w.*\n)*", "", config.read_text())
    return _write_atomically(config, replace_once(text, ("[venue]\n", f'[venue]\nlayout = "{layout}"\n')))


def write_cluster(
    directory: Path, *replacements: tuple[str, str], append: str = "", funded: bool = False, layout: str = SEPARATE
) -> Path:
    """Write the cluster's config and its credentials. Apply each (old, new) replacement once.

    `layout` is a layout of a cluster, or SEPARATE for the tables in `cluster_processes.toml`. The accounts start
    empty, unless `funded` keeps the opening balances.
    """
    text = remove_accept_clock(CLUSTER.read_text())
    if not funded:
        text = remove_opening_balances(text)
    if layout == SEPARATE:
        tables = Path(__file__).with_name("cluster_processes.toml").read_text()
        text = re.sub(r"(\[node\.\w+]\nhost = .*\n\n)+", f"{tables}\n", text)
    else:
        text = replace_once(text, ("[venue]\n", f'[venue]\nlayout = "{layout}"\n'))
    text = replace_once(text, *replacements)
    directory.mkdir(parents=True, exist_ok=True)
    credentials = CLUSTER.with_suffix(".credentials.toml")
    _write_atomically(directory / credentials.name, credentials.read_text())
    return _write_atomically(directory / "venue.toml", text + append)


def _select_sections(file: Path, wanted: dict[str, bool]) -> str:
    """Return a file's text without the unwanted sections. A section starts with a line `# --- NAME: ...`."""
    base, *sections = file.read_text().split(_SECTION)
    return _SECTION.join([base, *(section for section in sections if wanted[section.partition(":")[0]])])


def _write_atomically(file: Path, text: str) -> Path:
    """Replace a file in one step, because parallel test workers share DEMO."""
    temporary = file.with_suffix(f".{os.getpid()}")
    temporary.write_text(text)
    return temporary.replace(file)


DEMO = write_demo(CONFIGS.parent / "build" / "demo")
"""The demo without clearing. The path is fixed, because it appears in test ids, on which all workers must agree."""
SINGLE = write_demo(DEMO.parent.with_name("demo-single"), layout="single")
"""The same in one process, which starts with a third of the CPU time. Prefer it, unless a test is about processes."""

SEPARATE_CLUSTER = write_cluster(DEMO.parent.with_name("cluster-separate"))
"""The cluster with process tables, in which each monitor and ledger service has a process of its own."""


@cache
def demo_venue(clearing: bool = False, market_data: bool = False, layout: str = SEPARATE) -> Venue:
    """Load the demo config with the given optional sections."""
    directory = DEMO.parent.with_name(f"demo-{layout}" + "-clearing" * clearing + "-market-data" * market_data)
    return load_venue(write_demo(directory, clearing=clearing, market_data=market_data, layout=layout))


def format_node(name: str, index: int) -> str:
    """Return the tables that add a node with a server, a gateway and a monitor to SEPARATE. `index` is from 3 on."""
    gateway_port = 9020 + 2 * index
    return f"""
[node.{name}]
host = "127.0.0.1"
nats_port = {9041 + index}
route_port = {9051 + index}

[process.gateway-{name}]
node = "{name}"
runs = ["gateway"]
order_entry_port = {gateway_port}
drop_copy_port = {gateway_port + 1}

[process.monitor-{name}]
node = "{name}"
runs = ["monitor"]
http_port = {9080 + index}
"""
