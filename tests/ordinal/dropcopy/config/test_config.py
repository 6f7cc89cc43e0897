"""Loading a drop-copy config, and the reset calendar."""

from contextlib import closing
from datetime import datetime
from decimal import Decimal

import pytest

from exchange.runtime.times import SECOND_NS
from ordinal.dropcopy.config import ResetCalendar, load_config
from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.errors import InvalidInputError
from tests.ordinal.dropcopy.rig import CONFIG, NOW, make_config


def test_a_config_overrides_single_keys_of_its_profile():
    profile = make_config(profile={"name": "shared-exec-ids", "reset": {"time": "17:30"}}).profile
    assert (profile.exec_ids, profile.gap_fills_only_admin) == ("reused", False)
    assert (profile.reset.days, str(profile.reset.time)) == (("friday",), "17:30:00")


@pytest.mark.parametrize(
    ("file", "configured", "override", "expected"),
    [
        ("a?%41/c.toml", None, None, "a?%41/data/c/dropcopy.db"),
        ("a/config/c.toml", None, None, "a/data/c/dropcopy.db"),
        ("a?%41/c.toml", "sqlite:///db/fills.db", None, "a?%41/db/fills.db"),
        ("a/c.toml", "sqlite:///{tmp_path}/fills.db", None, "fills.db"),
        ("a/c.toml", "sqlite:///fills.db", "sqlite:///other.db", "other.db"),
    ],
)
def test_paths_are_relative_to_the_config(file, configured, override, expected, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    target = tmp_path / file
    target.parent.mkdir(parents=True)
    database = f'database = "{configured.format(tmp_path=tmp_path)}"\n' if configured else ""
    target.write_text(database + CONFIG.read_text() + '[reporting]\ndirectory = "copy"\n')
    config = load_config(target, {"database": override})
    with closing(Database(config.database)) as opened:
        assert (opened.file, config.reporting.directory) == (tmp_path / expected, target.with_name("copy"))


@pytest.mark.parametrize(
    ("setting", "own", "former"),
    [
        ("", "data/link/dropcopy.db", "real/data/c/dropcopy.db"),
        ('database = "sqlite:///my%20fills.db?timeout=9"\n', "my fills.db", "real/my fills.db"),
    ],
)
def test_a_linked_config_keeps_what_exists_beside_its_target(setting, own, former, tmp_path, capsys):
    def locate(database=None):
        config = load_config(link, {"database": database})
        with closing(Database(config.database)) as opened:
            paths = (opened.file, config.reporting.directory, config.source.tls.authorities)
        return [str(path.relative_to(tmp_path)) for path in paths]

    def create(*names):
        for name in names:
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).touch()

    link = tmp_path / "link.toml"
    link.symlink_to("real/c.toml")
    create("real/c.toml")
    tables = '[reporting]\ndirectory = "copy"\n[source.tls]\nauthorities = "ca.pem"\n'
    link.write_text(setting + CONFIG.read_text() + tables)
    assert (locate(), capsys.readouterr().err) == ([own, "copy", "ca.pem"], "")
    create(former, "real/copy/1.parquet", "real/ca.pem")
    assert locate() == [former, "real/copy", "real/ca.pem"]
    assert capsys.readouterr().err.count("is beside the target of this link") == 2
    create(own)
    with pytest.raises(InvalidInputError, match=r"link.toml: database: both .* or choose one with --db"):
        locate()
    assert locate(f"sqlite:///{tmp_path}/other.db")[0] == "other.db"
    create("ca.pem")
    with pytest.raises(InvalidInputError, match=r"source.tls.authorities: .* both "):
        locate(f"sqlite:///{tmp_path}/other.db")


def test_rates_are_read_exactly(tmp_path):
    entry = '[[instrument]]\nsymbol = "Z"\neffective = 2026-01-05T13:00:00+01:00\nfee_rate = 0.10000000000000000001'
    (tmp_path / "c.toml").write_text(CONFIG.read_text() + entry)
    instrument = load_config(tmp_path / "c.toml").instrument[-1]
    assert (instrument.fee_rate, instrument.effective_at) == (Decimal("0.10000000000000000001"), NOW)


def test_the_password_can_come_from_the_environment(tmp_path, monkeypatch):
    (tmp_path / "c.toml").write_text(CONFIG.read_text().replace('password = "demo"', 'password_env = "DC_SECRET"'))
    source = load_config(tmp_path / "c.toml").source
    with pytest.raises(InvalidInputError, match="DC_SECRET is not set"):
        source.read_password()
    monkeypatch.setenv("DC_SECRET", "s3")
    assert source.read_password() == "s3"


@pytest.mark.parametrize(
    ("overrides", "line"),
    [
        ({"source": {"tls": {"ca": "x"}}}, "source.tls.ca: no such key; allowed: authorities, certificate, key"),
        ({"source": {"connect": "host"}}, 'source.connect: "host" is not allowed; expected HOST:PORT'),
        ({"source": {"password_env": "X"}}, "source: password and password_env are both set; remove one"),
        ({"source": {"password": 1234}}, "source.password: expected a valid string"),
        ({"profile": {"name": "x"}}, "profile.name: 'x' is not allowed; allowed: generic, ordinal, shared-exec-ids"),
        ({"profile": {"reset": {"time": "16:00"}}}, "profile.reset.time_zone: missing; it is required"),
        (
            {"profile": {"reset": {"time": "16:00", "time_zone": "America"}}},
            'profile.reset.time_zone: "America" is not allowed; invalid timezone: America',
        ),
        (
            {"profile": {"reset": {"time": "16:00Z", "time_zone": "UTC"}}},
            'profile.reset.time: "16:00Z" is not allowed; expected a local time such as "16:00",'
            ' from "00:00" to "23:59"',
        ),
        (
            {"profile": {"reset": {"time": 16, "time_zone": "UTC"}}},
            'profile.reset.time: "16" is not allowed; expected a local time such as "16:00", from "00:00" to "23:59"',
        ),
        (
            {"instrument": [{"symbol": "A", "multiplier": 0}]},
            'instrument[1].multiplier: "0" is not allowed; expected greater than 0',
        ),
        (
            {"instrument": [{"symbol": "A"}] * 2},
            "instrument: A has two entries effective 1970-01-01 00:00:00+00:00; remove one",
        ),
        ({"database": {"url": "x"}}, "database: expected a valid string"),
    ],
)
def test_a_mistake_is_reported_in_one_line(overrides, line):
    with pytest.raises(InvalidInputError) as raised:
        make_config(**overrides)
    assert str(raised.value) == f"{CONFIG}: {line}"


@pytest.mark.parametrize(
    ("day", "time", "now", "previous", "following"),
    [
        ("friday", "16:00", "03-09T00:00", "03-06T22:00", "03-13T21:00"),
        ("friday", "16:00", "03-06T22:00", "03-06T22:00", "03-13T21:00"),
        ("sunday", "02:30", "03-07T00:00", "03-01T08:30", "03-08T08:30"),
        ("sunday", "01:30", "11-01T07:00", "11-01T06:30", "11-08T07:30"),
    ],
)
def test_resets_follow_daylight_saving_time(day, time, now, previous, following):
    def at(text):
        return int(datetime.fromisoformat(f"2026-{text}Z").timestamp()) * SECOND_NS

    calendar = ResetCalendar(days=[day], time=time, time_zone="America/Chicago")
    assert (calendar.previous_reset(at(now)), calendar.next_reset(at(now))) == (at(previous), at(following))
