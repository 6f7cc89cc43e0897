"""Grouping of tests for parallel workers, and cleanup between tests."""

import asyncio
import gc
import re
import shutil
import signal
import tempfile
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path

import pytest
import uvloop
from hypothesis import HealthCheck, settings

from exchange.telemetry.log import structlog
from tests.kit.command_server import redirect_failed_starts
from tests.kit.environment import isolate_environment
from tests.kit.fix_client import close_all
from tests.kit.program import forked_commands
from tests.kit.quickfix_binding import skip_users_of_absent_binding
from tests.kit.servers import note_test
from tests.tidy.sources import imports, within

_GROUPS = {
    "load": ("bench", "tests.kit.load"),
    "cluster": (
        "tests.kit.cluster",
        "tests.kit.configs.CLUSTER",
        "tests.kit.configs.write_cluster",
        "tests.kit.moves",
        "tests.kit.ports.CLUSTER_PORT_OFFSETS",
    ),
    "guides": ("tests.kit.guide",),
    "sources": ("tests.tidy.sources.tree", "tests.tidy.sources.imports"),
}
"""The files that import one of a group's names run on the same worker, one after the other.

Two loads at once could stall each other's venue, and two clusters could miss their timeouts. The guides run the demo's
bots or install packages, which takes much of a core.
The last group shares the parsed sources.
"""
_LONG_FILE = re.compile(r"^pytestmark = \[?pytest\.mark\.(long|soak)\b", re.MULTILINE)

pytest_plugins = ["tests.kit.time_limit"]
isolate_environment()
# On a busy host, any example can be slow. The parent is the profile in use, such as that of mutation testing.
settings.register_profile("untimed", settings(), deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("untimed")
pytest.register_assert_rewrite("tests.tutorials.readme_paths")
skip_users_of_absent_binding()  # before any other conftest.py imports it


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Hide the modules and the test items from the garbage collector, which would take a second for each scan."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(20_000)  # at the default, collections take a twentieth of the time
        gc.enable()


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """In `make test`, skip the files without a short test. Each worker would spend seconds on importing them."""
    if _is_short_run(config) and collection_path.match("test_*.py") and _LONG_FILE.search(collection_path.read_text()):
        return True
    return None


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Keep each file's tests on one worker, because they may share a venue.

    The longest run first, so that no worker is left idle at the end: the groups of several files, and then the tests
    of whole processes, of alerts and of browsers. `make test` takes the rest by file name. That mixes the directories,
    so that the gateway's tests, which often wait for a timer, run beside tests that compute.
    """
    if _is_short_run(config):
        items.sort(key=lambda item: item.path.name)
    items.sort(key=lambda item: (_find_group(item.path) not in _GROUPS, not _is_slow(item.path)))
    for item in items:
        item.add_marker(pytest.mark.xdist_group(_find_group(item.path)))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Say whether the test and its fixtures may start a server."""
    note_test(item.name, is_short=not any(map(item.get_closest_marker, ("long", "soak"))))


def pytest_asyncio_loop_factories(item: pytest.Item) -> dict[str, Callable[[], asyncio.AbstractEventLoop]]:
    """Run the tests of an in-process venue on uvloop, as in production, and the others on the standard loop."""
    if "tests.kit.in_process_venue" in imports(item.path):
        return {"uvloop": uvloop.new_event_loop}
    return {"asyncio": asyncio.new_event_loop}


def _is_short_run(config: pytest.Config) -> bool:
    return config.option.markexpr == "not long and not soak"


@cache
def _find_group(file: Path) -> str:
    groups = (group for group, names in _GROUPS.items() if any(within(it, *names) for it in imports(file)))
    return next(groups, str(file))


@cache
def _is_slow(file: Path) -> bool:
    return file.parent.name == "processes" or file.name == "test_prometheus.py" or "tests.kit.browser" in imports(file)


@pytest.fixture(autouse=True, scope="session")
def fork_commands() -> Iterator[None]:
    """Spare `ordinal` commands and the processes of venues their imports."""
    with forked_commands():
        yield


@pytest.fixture(autouse=True, scope="session")
def keep_failed_starts_apart(tmp_path_factory: pytest.TempPathFactory) -> None:
    """Keep the commands that run in the test process from leaving files in /var/tmp."""
    redirect_failed_starts(tmp_path_factory.mktemp("failed-starts"))


@pytest.fixture
def real_starts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Start every process as in production, in a test of how processes start, or of what they hold."""
    monkeypatch.setattr("tests.kit.program._servers", {})


@pytest.fixture(autouse=True)
def close_clients() -> Iterator[None]:
    """Close all FIX clients after each test, even if it fails."""
    yield
    close_all()


@pytest.fixture(autouse=True)
def restore_logging() -> Iterator[None]:
    """Restore the logging config, which commands change when they run in the test process."""
    yield
    structlog.reset_defaults()


@pytest.fixture(autouse=True)
def reset_signal_handlers() -> None:
    """Start each test with the default handlers of the stop signals, so that its child processes obey them.

    A closed uvloop leaves its own handlers behind, and a shell's background job ignores SIGINT.
    """
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.fixture
def scratch() -> Iterator[Path]:
    """A temporary directory that is removed after the test, because logs written under load are large."""
    path = Path(tempfile.mkdtemp(prefix="ordinal-"))
    yield path
    shutil.rmtree(path, ignore_errors=True)
