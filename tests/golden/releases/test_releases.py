"""The logs of all releases stay readable and usable (docs/reference/formats.md, "Compatibility").

If one of these tests fails, change the code. A released file is never recorded again.
"""

import json
import re
import shutil
from collections.abc import Iterator
from datetime import timedelta
from enum import Enum
from functools import partial
from importlib.metadata import version
from itertools import pairwise
from pathlib import Path
from typing import Literal, get_args, get_origin

import msgspec
import pytest
from packaging.version import Version

from exchange.hosting.engine import open_local_history
from exchange.hosting.releases import PREVIOUS_RELEASE
from exchange.records.codec import encode
from exchange.records.registry import decode_record
from exchange.records.tables import Table, flatten_annotation, list_keys
from exchange.records.trading import entities
from exchange.records.trading.additions import find_required_rules, list_gates
from exchange.records.trading.rules import Rules
from exchange.runtime.times import DAY_NS
from ordinal.cli.app import run_command
from ordinal.web.public_api import run_tape_query
from ordinal.web.public_api.ranges import PageQuery, Place, TapeQuery, TapeSource
from tests.golden.releases.recorder import RELEASES, copy_as_data, unpack, using
from tests.kit.fake_clock import FakeClock, needs_libfaketime
from tests.kit.fix_client import FixClient, values
from tests.kit.program import assert_audit_passes, ordinal
from tests.kit.running_venue import call, running_venue
from tests.kit.waiting import wait_until
from tests.ordinal.history.audit.outsider import run_reader, select_lines
from tests.soak import soak_except
from tests.tidy.sources import ROOT

PARTITIONS = ("sym-1", "sym-2", "user-1", "user-2", "clearing", "command", "session")
SINCE_1_3 = RELEASES[RELEASES.index("1.3.0") :]
STARTED = soak_except([(RELEASES[0],), (RELEASES[-2],), (RELEASES[-1],)], [(name,) for name in RELEASES])
"""The logs on which a real venue is started. CI takes the oldest and the two newest, but audits them all."""
RULES = sorted(Rules)
"""Those of each golden log, and then of any release that has none yet."""
FIRST_VOLUMES = {"ALFA": 120, "GAMA": 7, "RAIN": 100}
VOLUMES = {"1.0.0": FIRST_VOLUMES, "1.1.0": FIRST_VOLUMES | {"BETA": 1, "SNOW": 100}}
VOLUMES["1.2.0"] = VOLUMES["1.1.0"] | {"EPSI": 2, "HAIL": 180}
VOLUMES["1.3.0"] = VOLUMES["1.2.0"] | {"BETA": 4}
VOLUMES["1.4.0"] = VOLUMES["1.3.0"] | {"BETA": 6}
VOLUMES["1.5.0"] = VOLUMES["1.4.0"] | {"DLTA": 4}
VOLUMES["2.0.0"] = VOLUMES["1.5.0"] | {"ZETA": 7}


@pytest.fixture(params=RELEASES)
def release(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    return unpack(request.param, tmp_path)


def test_this_release_has_a_golden_log() -> None:
    current = Version(version("ordinal-exchange"))
    assert current.is_devrelease or f"{current.major}.{current.minor}.0" in RELEASES


def read_tables(page: Path) -> dict[str, list[str]]:
    """Return the table rows under each heading of the page of record schemas."""
    sections = (section.splitlines() for section in page.read_text().split("\n### "))
    return {lines[0]: [line for line in lines if line.startswith("|")] for lines in sections}


def is_kept(released: str, current: str) -> bool:
    """Return whether a table row is unchanged, except that its type may have gained alternatives."""
    before, after = (row.strip("| ").split(" | ") for row in (released, current))
    if len(before) != len(after):
        return False
    return all(set(old.split(" or ")) <= set(new.split(" or ")) for old, new in zip(before, after, strict=True))


def test_schemas_only_gain_kinds_options_and_enumeration_values(release: Path) -> None:
    tables = read_tables(ROOT / "docs/reference/records.md")
    for name, released in read_tables(release / "records.md").items():
        current = tables.get(name, [])
        assert [row for row in released if not any(is_kept(row, each) for each in current)] == [], name
        if released[:1] == ["| Index | Field | Type |"]:
            assert len(current) == len(released), f"{name} is an array, which cannot gain a field"


def list_documented(page: Path) -> set[str]:
    """Return the name of each structure on the page of record schemas, and `NAME.KEY` for options and enumerations."""
    names = set()
    for name, rows in read_tables(page).items():
        column = {"| Key | Type | Default |": 0, "| Value | Name |": 1}.get(rows[0]) if rows else None
        names.add(name)
        if column is not None:
            names.update(f"{name}.{row.strip('| ').split(' | ')[column].strip('`')}" for row in rows[2:])
    return names


def list_used(value: object) -> Iterator[str]:
    """Yield the same names for what a decoded record contains. An option counts only if it is stored."""
    name = type(value).__name__
    if isinstance(value, Enum):
        yield from (name, f"{name}.{value.name}")
    elif isinstance(value, msgspec.Struct):
        yield name
        if not value.__struct_config__.array_like:
            yield from (f"{name}.{key}" for key in msgspec.msgpack.decode(msgspec.msgpack.encode(value)))
        yield from list_used(msgspec.structs.astuple(value))
    elif isinstance(value, tuple | list):
        for each in value:
            yield from list_used(each)


def test_the_log_formats_name_everything_that_each_release_adds(tmp_path: Path) -> None:
    pages = [*(unpack(name, tmp_path) / "records.md" for name in RELEASES), ROOT / "docs/reference/records.md"]
    sections = (ROOT / "docs/reference/formats.md").read_text().split("\n#")
    for index, (earlier, later) in enumerate(pairwise(map(list_documented, pages)), 1):
        release = RULES[index].release if index < len(RULES) else "after the last member of Rules"
        text = "".join(it for it in sections if it.startswith(f"## Additions of release {release}\n"))
        added = later - earlier
        for name in added:
            structure, _, key = name.partition(".")
            mention = f"(records.md#{structure.lower()})" if structure in added else f"`{key}`"
            assert mention in text, f"the additions of release {release} lack {name}"


def read_choices(rows: list[str]) -> dict[str, set[str]]:
    """Return the keys in the table of an entity, each with the values from which it is chosen, if any."""
    cells = (row.strip("| ").split(" | ") for row in rows[2:])
    return {key.strip("`"): set(re.findall("`(.+?)`", types)) for key, types, _ in cells}


def test_each_key_and_choice_that_the_previous_release_lacks_waits_for_its_rules(tmp_path: Path) -> None:
    pages = [read_tables(unpack(name, tmp_path) / "records.md") for name in RELEASES]
    previous = RULES.index(PREVIOUS_RELEASE)
    for model in (it for it in Table.__subclasses__() if it.__module__ == entities.__name__):
        released = [read_choices(page.get(model.__name__, [])) for page in pages]
        # The number of releases that lack something is the index of the rules that add it.
        model_added = sum(not keys for keys in released)
        for name, key in list_keys(model).items():
            key_added = sum(name not in keys for keys in released)
            gates = [gate.rules for gate in list_gates(key) if gate.only is None]
            expected = [RULES[key_added]] if key_added > max(model_added, previous) else []
            assert gates == expected, f"{model.__name__}.{name} needs Since(Rules.{RULES[key_added].name})"
            literals = (part for part in flatten_annotation(key.annotation) if get_origin(part) is Literal)
            for choice in (choice for part in literals for choice in get_args(part)):
                added = sum(json.dumps(choice) not in keys.get(name, ()) for keys in released)
                if added > max(key_added, previous):
                    required = find_required_rules(key, (choice,) if key.is_list else choice)
                    remedy = f"Since(Rules.{RULES[added].name}, only=...)"
                    assert required == RULES[added], f"{model.__name__}.{name} = {choice!r} needs {remedy}"


@pytest.mark.long
@pytest.mark.parametrize(("previous", "name"), [*pairwise(RELEASES)])
def test_the_log_has_everything_that_its_release_adds(previous: str, name: str, tmp_path: Path) -> None:
    release = unpack(name, tmp_path)
    is_unreleased = f"## {name} (unreleased)" in (ROOT / "CHANGELOG.md").read_text()
    page = ROOT / "docs/reference/records.md" if is_unreleased else release / "records.md"
    added = list_documented(page) - list_documented(unpack(previous, tmp_path) / "records.md")
    history = open_local_history(release / "backup")
    payloads = (record.payload for partition in PARTITIONS for record in history.records(partition) if record.payload)
    used = set(list_used([*map(decode_record, payloads)]))
    assert added
    assert sorted(added - used - {"Rules.RELEASE_1_0"}) == []  # no record selects the first rules


def test_every_record_is_decoded_and_encoded_to_the_same_bytes(release: Path) -> None:
    history = open_local_history(release / "backup")
    for partition in PARTITIONS:
        payloads = [record.payload for record in history.records(partition) if record.payload]
        assert payloads
        assert [encode(decode_record(payload)) for payload in payloads] == payloads


@pytest.mark.parametrize(
    "release", [*(pytest.param(name, marks=pytest.mark.long) for name in RELEASES[:-1]), RELEASES[-1]], indirect=True
)
def test_the_audit_reproduces_the_output_and_the_published_digests(release: Path) -> None:
    audit = ordinal("audit", str(release / "backup"), "--verify", str(release / "digests.txt"))
    assert audit.returncode == 0, audit.stdout + audit.stderr
    assert [it for it in audit.stdout.splitlines() if "of other versions" in it and "/projection." not in it] == []
    assert select_lines(audit.stdout, "digest") == select_lines((release / "digests.txt").read_text(), "digest")


@pytest.mark.long
@pytest.mark.parametrize("name", SINCE_1_3)
def test_the_audit_reproduces_the_output_after_a_restore(name: str, tmp_path: Path) -> None:
    release = unpack(name, tmp_path)
    audit = ordinal("audit", str(release / "after-restore"), "--verify", str(release / "digests.txt"))
    assert audit.returncode == 0, audit.stdout + audit.stderr


@pytest.mark.long
def test_its_checkpoints_have_the_old_candles(release: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run_tape_query, "publish_trade", lambda _: pytest.fail("a candle was computed from the tape"))
    history, before = open_local_history(release / "backup"), 30_000 * DAY_NS
    for symbol, volume in VOLUMES[release.name].items():
        partition = "sym-2" if symbol in ("GAMA", "DLTA") else "sym-1"
        end = history.partitions[partition].end
        source, page = (
            TapeSource(Place(before, partition, end), end),
            PageQuery(symbol, interval="1d", start=0, before=Place(before), limit=9),
        )
        (candle,) = run_tape_query.read_page(history, TapeQuery(page, [source], (1, 2, 1, 0))).candles
        assert (candle.start, candle.volume) == ("2031-03-05T00:00:00.000000Z", str(volume))


@pytest.mark.long
def test_an_auditor_reads_it_without_our_code(release: Path) -> None:
    output = run_reader(release / "backup").stdout
    assert list((release / "backup/log").glob("*.archive"))
    assert select_lines(output, "digest") == select_lines((release / "digests.txt").read_text(), "digest")
    volumes = sorted(VOLUMES[release.name].items())
    assert select_lines(output, "volume") == [f"volume 2031-03-05 {symbol} {volume}" for symbol, volume in volumes]


@pytest.mark.long
def test_a_chain_of_backups_begins_after_the_backup(release: Path, capsys: pytest.CaptureFixture[str]) -> None:
    def back_up(source: str, name: str, previous: str, exit_code: int = 0) -> str:
        data, config = release / f"data-{name}", release / source / "config/venue.toml"
        shutil.copytree(release / source / "log", data / "log")
        arguments = "backup", config, release / name, "--previous", release / previous, "--data", data
        assert run_command([*map(str, arguments)]) == exit_code
        return capsys.readouterr().out

    expected = "it continues the audit" if release.name in SINCE_1_3 else "so this is a full backup"
    assert expected in back_up("backup", "1", "backup")
    published = select_lines((release / "digests.txt").read_text(), "digest")
    assert select_lines(back_up("backup", "2", "1"), "digest") == published
    back_up("after-removal", "3", "after-removal", 0 if release.name in SINCE_1_3 else 4)
    assert "it continues the audit" in back_up("after-removal", "4", "3")


@pytest.mark.long
@needs_libfaketime
@pytest.mark.parametrize("release", STARTED, indirect=True)
def test_the_backup_is_restored(release: Path) -> None:
    config, clock = release / "backup/config/venue.toml", FakeClock(release)
    clock.set_shift(timedelta(hours=1))
    with using(clock):
        restored = ordinal("restore", str(config), str(release / "backup"), "--data", str(release / "data"))
    assert (restored.returncode, restored.stderr) == (0, "")
    assert ": restored up to 2031-03-05T" in restored.stdout
    with using(clock), running_venue(release / "data", config) as venue:
        assert "SAFE MODE " in venue.printed
        assert venue.output("admin", "leave-safe-mode", "--confirm").startswith("safe mode left; ")
    venue.assert_no_role_failed()


@pytest.mark.long
@needs_libfaketime
@pytest.mark.parametrize("backup", ["backup", "after-removal"])
@pytest.mark.parametrize("release", STARTED, indirect=True)
async def test_an_upgraded_venue_continues_with_its_sessions_orders_and_balances(release: Path, backup: str) -> None:
    config, data, clock = release / backup / "config/venue.toml", release / "data", FakeClock(release)
    has_history = backup == "backup"
    copy_as_data(release / backup, data)
    clock.set_shift(timedelta(hours=1))
    with using(clock), running_venue(data, config) as venue:
        acme = await FixClient.connect(venue.order_entry_port, "ACME-1", 11)
        await acme.log_on("98=0|108=30|554=demo|")
        if has_history:
            await acme.send(acme.frame("2", "7=2|16=3|"))
            assert values(await acme.frames(3), 11) == ["ICEBERG", "STOP"]

        bolt = await venue.logged_on("BOLT-1")
        await bolt.order("AFTER-THE-UPGRADE", "buy 10 ALFA 10.00")
        fill = await acme.until("|32=10|")
        assert values(fill, 11)[-1] == "ICEBERG"
        # The transactions may have been removed from the log, so ask the ledger.
        read = partial(call, f"{venue.ledger_url}/v1/accounts/ACME/balances", "demo")
        balances = wait_until(read, lambda reply: "99870" in str(reply))[1]["balances"]
        totals = {asset: it["total"] for asset, it in balances.items() if it["total"] not in ("0", "100000")}
        assert totals == {"USD": "10002549.13", "ALFA": "99870", "GAMA": "99993"}
    venue.assert_no_role_failed()
    venue.assert_no_events("checkpoint rejected")
    events = [it["event"] for it in venue.events() if it["event"] in ("rules adopted", "venue open")]
    assert events == ["rules adopted"] * (RULES[RELEASES.index(release.name)] < RULES[-1]) + ["venue open"]
    if has_history:
        assert_audit_passes(config, data)
