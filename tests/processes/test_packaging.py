"""Every way to get the source builds the same wheel, and an editable install runs."""

import shutil
import subprocess
import sys
import sysconfig
import venv
import zipfile
from pathlib import Path

import pytest

from tests.processes.wheel import TIMEOUT_S
from tests.soak import soak_after
from tests.tidy.sources import PACKAGES, ROOT

pytestmark = pytest.mark.long

DEMO_FILES = (
    "demo.toml", "demo.credentials.toml", "dropcopy.toml", "functions/split_payment.wat", "functions/tiered_fee.wat",
)  # fmt: skip
SHARED_FILES = (
    "dropcopy.toml", "other-venue.toml", "sign_logon.py", "systemd/*", "monitoring/alerts.yml",
    "monitoring/prometheus.yml", "monitoring/*targets.yml", "monitoring/grafana/**/*.*",
)  # fmt: skip
NEW_MODULES = [f"{package}/added/{name}.py" for package in PACKAGES for name in ("__init__", "nested/__init__")]
STRAY_FILES = (
    "config/my.credentials.toml", "config/functions/my.wasm", "config/systemd/my.env", "exchange/tls.key",
    "ordinal/game/static/.env", "config/monitoring/ordinal-token",
)  # fmt: skip
WRITE_DEMO = """
from ordinal.cli import init_command
init_command.serve_venue = lambda *arguments, **options: None
init_command.demo()
import exchange.added.nested, gateway.added.nested
"""


def run(directory: Path, *command: str | Path) -> str:
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def sources(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a new repository with the files of this one that a build may need, and with some new packages."""
    root = tmp_path_factory.mktemp("sources")
    for name in (*PACKAGES, "config"):
        shutil.copytree(ROOT / name, root / name, ignore=shutil.ignore_patterns("__pycache__", ".*"))
    for file in filter(Path.is_file, ROOT.iterdir()):
        if file.name != ".git":
            shutil.copy(file, root)
    for name in NEW_MODULES:
        (root / name).parent.mkdir(exist_ok=True)
        (root / name).touch()
    run(root, "git", "init", "--quiet")
    run(root, "git", "add", "--all")
    return root


@pytest.fixture(scope="module")
def archive(sources: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the source as a code host offers it."""
    path, tree = tmp_path_factory.mktemp("archive") / "main.zip", run(sources, "git", "write-tree").strip()
    run(sources, "git", "archive", "--format=zip", "--prefix=main/", f"--output={path}", tree)
    return path


@pytest.fixture(scope="module")
def expected(sources: Path) -> dict[str, bytes]:
    """Return every file of the three packages, of the demo and for a server, by its name in the wheel."""
    names = [name for name in run(sources, "git", "ls-files", *PACKAGES).splitlines() if (sources / name).is_file()]
    files = {name: sources / name for name in names}
    files |= {f"ordinal/demo/{name}": sources / "config" / name for name in DEMO_FILES}
    shared = [path for pattern in SHARED_FILES for path in (sources / "config").glob(pattern)]
    files |= {f"data/share/ordinal/{path.relative_to(sources / 'config')}": path for path in shared}
    return {name: path.read_bytes() for name, path in files.items()}


def unpack(archive: Path, directory: Path) -> Path:
    """Unpack the source as pip does, and return its root."""
    shutil.unpack_archive(archive, directory)
    return directory / "main"


def copy_build_context(sources: Path, directory: Path) -> Path:
    """Copy what .dockerignore lets into the image."""
    for line in (sources / ".dockerignore").read_text().splitlines():
        if line.startswith("!"):
            run(sources, "cp", "-R", line[1:], directory)
    return directory


def add_stray_files(source: Path) -> Path:
    """Add bytecode and an operator's own files, none of which may be packed."""
    run(source, sys.executable, "-m", "compileall", "-q", "ordinal/game")
    for name in STRAY_FILES:
        (source / name).touch()
    return source


def build_sdist(source: Path) -> Path:
    """Build a source distribution, with the requirements that pip would install for it."""
    run(source, sys.executable, "-m", "pip", "install", "--quiet", "--target", "../tools", "hatchling")
    program = "import sys; sys.path.insert(0, '../tools'); import hatchling.build as it; it.build_sdist('..')"
    run(source, sys.executable, "-S", "-c", program)
    return next(source.parent.glob("*.tar.gz"))


@pytest.mark.parametrize("way", soak_after(1, ["sdist", "zip", "checkout", "image"]))
def test_wheel_has_every_file(
    sources: Path, archive: Path, expected: dict[str, bytes], tmp_path: Path, way: str
) -> None:
    if way == "checkout":
        source = shutil.copytree(sources, tmp_path / "main", ignore=shutil.ignore_patterns(".git"))
        add_stray_files(source)
    elif way == "sdist":
        source = build_sdist(add_stray_files(unpack(archive, tmp_path)))
        listed = run(tmp_path, "tar", "-tf", source)
        assert [name for name in ("constraints.txt", *STRAY_FILES) if f"/{name}\n" in listed] == ["constraints.txt"]
    else:
        source = archive if way == "zip" else copy_build_context(sources, tmp_path)
    run(tmp_path, sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", "--no-cache-dir", source)
    with zipfile.ZipFile(next(tmp_path.glob("*.whl"))) as wheel:
        names = [name for name in wheel.namelist() if ".dist-info/" not in name]
        files = {name.rpartition(".data/")[2]: wheel.read(name) for name in names}
    assert sorted(files) == sorted(expected), "list new data files under `include` in pyproject.toml"
    assert [name for name in files if files[name] != expected[name]] == []


@pytest.mark.soak
def test_editable_install_has_the_demo(archive: Path, tmp_path: Path) -> None:
    source, python, empty = unpack(archive, tmp_path), tmp_path / "venv/bin/python", tmp_path / "empty"
    venv.create(tmp_path / "venv", symlinks=True)
    run(source, sys.executable, "-m", "pip", "--python", python, "install", "--quiet", "--no-deps", "--editable", ".")
    (site,) = tmp_path.glob("venv/lib/*/site-packages")
    (site / "dependencies.pth").write_text(sysconfig.get_path("purelib"))  # its own .pth files are not read
    empty.mkdir()
    run(empty, python, "-c", WRITE_DEMO)
    assert (empty / "venue.toml").read_text() == (ROOT / "config/demo.toml").read_text()
