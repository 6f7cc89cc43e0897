"""A member installs the client from a running venue, or generates one from its OpenAPI document."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import venv
from collections.abc import Iterator
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest

from ordinal import Client
from ordinal.admin.service import ADMIN_ROUTES
from ordinal.game.routes import GUARDED_ROUTES, OPEN_ROUTES
from ordinal.sandbox.routes import ROUTES as SANDBOX_ROUTES
from ordinal.web import client_wheel
from ordinal.web.ledger_api import routes as ledger_routes
from ordinal.web.openapi import build_document
from ordinal.web.sign_in import SIGN_IN_ROUTE
from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S, wait_for
from tests.processes.wheel import TIMEOUT_S, build_wheel
from tests.tidy.sources import ROOT

pytestmark = pytest.mark.long

GENERATOR = "openapi-python-client==0.29.1"
"""It needs other versions of some packages than Ordinal, so it is installed apart."""
WITHOUT_POSIX = """
import importlib, os, pkgutil, signal, sys
for name in ("fcntl", "grp", "pwd", "resource", "termios", "tty", "pty", "syslog", "uvloop"):
    sys.modules[name] = None
del os.fork, os.getuid, signal.SIGKILL
import ordinal
for module in pkgutil.walk_packages(ordinal.__path__, "ordinal."):
    if module.name != "ordinal.pytest_plugin":  # this environment has no pytest
        importlib.import_module(module.name)
from ordinal.client.member import Order
client = ordinal.Client(sys.argv[1], "bolt")
print(type(client.cancel(client.buy("BETA", 1, 1).order_id)) is Order, next(client.follow_book("BETA")).symbol)
"""
WHICH = """
import ordinal
from ordinal import Client
from ordinal.client.member import Order
try:
    from ordinal.client import connect_admin
    from ordinal.web.client_wheel import build_wheel
except ImportError:
    print("client")
else:
    print("full", build_wheel().name)
"""
TYPED_TEST = """
from ordinal import Client
from ordinal.errors import ConfigError
from ordinal.testing import TemporaryVenue

reveal_type(Client("URL").get_book("ALFA").asks[0].price)
reveal_type(TemporaryVenue().open_client("ACME").get_book("ALFA").asks[0].price)
"""
START_SANDBOX = """
from ordinal.errors import CheckFailedError
from ordinal.testing import TemporaryVenue
try:
    with TemporaryVenue():
        pass
except CheckFailedError as error:
    print(error)
"""
INSTALL_SERVER = (
    "install Ordinal 2.0 in an environment of its own, and put its command on PATH "
    "(docs/testing/test-exchange.md, Install)"
)
INCOMPATIBLE = "which does not work with the client of release 2.0"
USE_GENERATED = """
import datetime, sys
from venue import AuthenticatedClient
from venue.api.member import enter_order
from venue.api.operator import dump_config
from venue.api.public import list_candles
from venue.models import NewOrder
member, operator = (AuthenticatedClient(sys.argv[1], token) for token in ("acme", "demo"))
terms = {"client_order_id": "generated", "symbol": "GAMA", "side": "buy", "quantity": "1", "price": "1.00"}
start = datetime.datetime.now(datetime.UTC)
print(enter_order.sync(client=member, body=NewOrder.from_dict(terms)).status)
print(list_candles.sync(client=member, symbol="GAMA", start=start).candles)
print(dump_config.sync(client=operator).instrument[0].symbol)
"""


class Environment:
    """A new virtual environment, without pip."""

    def __init__(self, directory: Path) -> None:
        venv.create(directory, symlinks=True)
        self.directory, self.python = directory, directory / "bin/python"
        (self.site,) = directory.glob("lib/*/site-packages")

    def run(self, *arguments: str | Path) -> str:
        return run(self.directory, self.python, *arguments)

    def pip(self, *arguments: str | Path) -> None:
        run(self.directory, sys.executable, "-m", "pip", "--python", self.python, "--quiet", *arguments)


def run(directory: Path, *command: str | Path) -> str:
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("venue")
    config = write_demo(directory, DISTANT_DAY_END, clearing=True, market_data=True, layout="single")
    with running_venue(directory / "data", config) as running:
        yield running


@pytest.fixture(scope="module")
def url(venue: RunningVenue) -> str:
    return f"http://{venue.host}:{venue.http_port}"


@pytest.fixture(scope="module")
def wheel_url(venue: RunningVenue, url: str) -> str:
    """The address in the console's command."""
    (name,) = re.findall(r'WHEEL = "(.*)"', venue.http("/client/wheel.js")[1])
    return f"{url}/client/{name}"


@pytest.fixture(scope="module")
def student(wheel_url: str, tmp_path_factory: pytest.TempPathFactory) -> Environment:
    environment = Environment(tmp_path_factory.mktemp("student"))
    environment.pip("install", wheel_url)
    return environment


def test_the_client_alone_is_small_and_runs_the_market_maker(student: Environment, url: str) -> None:
    assert sum(file.stat().st_size for file in student.site.rglob("*")) < 20_000_000
    assert student.run("-c", WHICH) == "client\n"
    command = [student.python, shutil.copy(ROOT / "examples/market_maker.py", student.directory), url, "acme", "ALFA"]
    with Client(url, "acme") as acme, subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as maker:
        try:
            wait_for(lambda: sorted(order.side for order in acme.list_orders("ALFA")), ["buy", "sell"])
            maker.send_signal(signal.SIGINT)
            assert maker.communicate(timeout=DEADLINE_S)[1] == ""
        finally:
            maker.kill()
        wait_for(lambda: acme.list_orders("ALFA"), [])


def test_the_client_needs_nothing_of_posix(student: Environment, url: str) -> None:
    assert student.run("-c", WITHOUT_POSIX, url) == "True BETA\n"


@pytest.mark.parametrize(("platform", "python"), [("win_amd64", "3.14"), ("macosx_11_0_arm64", "3.15")])
@pytest.mark.soak
def test_the_dependencies_have_wheels_for_other_systems(
    wheel_url: str, tmp_path: Path, platform: str, python: str
) -> None:
    target = "--platform", platform, "--python-version", python, "--only-binary", ":all:"
    run(tmp_path, sys.executable, "-m", "pip", "download", "--quiet", *target, wheel_url)
    assert list(tmp_path.glob(f"msgspec-*-{platform}.whl"))


def test_a_running_program_can_install_it_and_an_old_command_upgrades_it(
    student: Environment, url: str, wheel_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client_wheel, "_read_sources", lambda: {"ordinal.py": "IS_OLD = True"})
    old = client_wheel.build_wheel.__wrapped__()
    (tmp_path / old.name).write_bytes(old.content)
    notebook = Environment(tmp_path / "venv")
    notebook.pip("install", "--no-deps", tmp_path / old.name)
    install = [sys.executable, "-m", "pip", "--python", str(notebook.python), "--quiet", "install", "--no-deps"]
    code = f"import subprocess; subprocess.run({[*install, f'{url}/client/{old.name}']}, check=True); import ordinal"
    assert notebook.run("-c", f"{code}; print(ordinal.__file__)") == f"{notebook.site}/ordinal_client/__init__.py\n"


@pytest.mark.soak
def test_the_client_and_a_full_ordinal_do_not_harm_each_other(wheel_url: str, tmp_path: Path) -> None:
    both = Environment(tmp_path / "venv")
    (both.site / "dependencies.pth").write_text(next(path for path in sys.path if path.endswith("site-packages")))
    full = f"full {wheel_url.rpartition('/')[2]}\n"  # it builds the same client, however it was installed
    both.pip("install", "--no-deps", wheel_url)
    for package in (["--no-compile", build_wheel(tmp_path)], ["--editable", ROOT]):
        for command, expected in (
            (["install", "--no-deps", "--ignore-installed", *package], full),
            (["uninstall", "--yes", "ordinal-client"], full),
            (["install", "--no-deps", wheel_url], full),
            (["uninstall", "--yes", "ordinal-exchange"], "client\n"),
        ):
            both.pip(*command)
            assert both.run("-c", WHICH) == expected, command
    assert both.run("-c", f"import sys; sys.path.append({str(ROOT)!r})\n{WHICH}").startswith("full")


def test_a_command_writes_the_wheel_that_a_venue_serves(wheel_url: str, tmp_path: Path) -> None:
    written = ordinal("client-wheel", "new/wheels", cwd=tmp_path)
    path = tmp_path / "new/wheels" / wheel_url.rpartition("/")[2]
    assert (written.returncode, written.stdout) == (0, f"{path}\n")
    with build_opener(ProxyHandler({})).open(wheel_url) as served:
        assert path.read_bytes() == served.read()
    refused = ordinal("client-wheel", str(path))
    assert (refused.returncode, refused.stderr) == (2, f"{path}: file exists; allowed: a writable directory\n")


@pytest.mark.soak
def test_a_type_checker_knows_the_client_and_the_fixture(student: Environment, tmp_path: Path) -> None:
    (tmp_path / "bot.py").write_text(TYPED_TEST)
    checked = run(tmp_path, sys.executable, "-m", "mypy", "--python-executable", student.python, "bot.py")
    assert checked.count('Revealed type is "decimal.Decimal"') == 2


def start_sandbox(student: Environment, commands: Path) -> str:
    """Start a sandbox with only the directory `commands` on PATH, and return the error."""
    variables = os.environ | {"PATH": str(commands)}
    return subprocess.check_output([student.python, "-c", START_SANDBOX], cwd=commands, env=variables, text=True)


def test_a_missing_command_is_named_with_the_remedy(student: Environment, tmp_path: Path) -> None:
    problem = "the sandbox needs the command `ordinal`, which is not on PATH"
    assert start_sandbox(student, tmp_path) == f"{problem}; {INSTALL_SERVER}\n"


@pytest.mark.parametrize(
    ("script", "error"),
    [
        ("#!/bin/sh\necho ordinal 1.5.0", f"is release 1.5, {INCOMPATIBLE}; {INSTALL_SERVER}"),
        ("#!/bin/sh\necho ordinal 3.0.0", f"is release 3.0, {INCOMPATIBLE}; install the wheel that `ordinal client-"),
        (
            "#!/bin/sh\necho first second",
            f"names no release of Ordinal; {INSTALL_SERVER}. Its output ends with:\nfirst",
        ),
        ("#!/removed/python", f"names no release of Ordinal; {INSTALL_SERVER}. Its output ends with:\n[Errno 2]"),
        ("#!/bin/sh\necho ordinal 2.10.1", "the sandbox did not start"),  # so this release was accepted
    ],
    ids=["earlier", "next major", "unrelated", "broken", "later minor"],
)
def test_the_release_of_the_command_is_checked(student: Environment, tmp_path: Path, script: str, error: str) -> None:
    (tmp_path / "ordinal").write_text(f"{script}\n")
    (tmp_path / "ordinal").chmod(0o700)
    assert error in start_sandbox(student, tmp_path)


@pytest.mark.soak
def test_a_generated_client_has_every_operation(url: str, tmp_path: Path) -> None:
    tools = Environment(tmp_path / "venv")
    tools.pip("install", "--no-compile", GENERATOR)
    (tmp_path / "config.yml").write_text("post_hooks: []")
    documents = {
        "venue": build_document((*ADMIN_ROUTES, SIGN_IN_ROUTE, *SANDBOX_ROUTES, *OPEN_ROUTES, *GUARDED_ROUTES)),
        "ledger": ledger_routes.build_document(),
    }
    for name, document in documents.items():
        (tmp_path / "openapi.json").write_text(json.dumps(document))
        options = f"--path ../openapi.json --config ../config.yml --meta none --output-path {name} --fail-on-warning"
        tools.run("-m", "openapi_python_client", "generate", *options.split())
        generated = {(file.parent.name, file.stem) for file in tools.directory.glob(f"{name}/api/*/[a-z]*.py")}
        operations = [operation for methods in document["paths"].values() for operation in methods.values()]
        assert generated == {(*operation["tags"], operation["operationId"]) for operation in operations}
    assert tools.run("-c", USE_GENERATED, url) == "new\n[]\nALFA\n"
