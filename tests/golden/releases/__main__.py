"""Record the golden log and the samples that a release lacks. A file that exists is never recorded again.

See docs/internals/decoder-versions.md, "Recording a release".
"""

import argparse
import lzma
import os
import tarfile
import tempfile
import tomllib
from pathlib import Path

from tests.golden.releases.dropcopy_sample import record_postgresql, record_sqlite
from tests.golden.releases.game_sample import record_game
from tests.golden.releases.init_sample import record_init
from tests.golden.releases.recorder import DIRECTORY, record_log
from tests.golden.releases.sandbox_sample import record_sandbox
from tests.golden.releases.venue_sample import record_cluster, record_host
from tests.kit.environment import isolate_environment
from tests.kit.releases import extract_release
from tests.tidy.sources import ROOT

LOG = "log"
RECORDERS = {
    LOG: record_log,
    "cluster": record_cluster,
    "dropcopy-postgresql": record_postgresql,
    "dropcopy-sqlite": record_sqlite,
    "game": record_game,
    "host": record_host,
    "init": record_init,
    "sandbox": record_sandbox,
}
"""Each takes the directory that it must fill, and another one for its temporary files."""


def _select_file(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Drop a file's owner, and the files that each start writes again with the paths and ports of its machine."""
    if Path(member.name).name in ("run", "nats.conf", "nats.log"):
        return None
    return member.replace(uid=0, gid=0, uname="", gname="", deep=False)


def record_file(kind: str, target: Path) -> None:
    with tempfile.TemporaryDirectory() as name:
        scratch, contents, packed = Path(name), Path(name, "contents"), Path(name, target.name)
        contents.mkdir()
        RECORDERS[kind](contents, scratch)
        with tarfile.open(packed, "x:xz") as archive:
            archive.add(contents, ".", filter=_select_file)
        if kind != LOG:  # the audit of its backup after retention names that backup
            assert name.encode() not in lzma.decompress(packed.read_bytes()), f"{target.name} would contain {name}"
        packed.move(target)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.golden.releases", description=__doc__)
    parser.add_argument("kinds", nargs="*", choices=RECORDERS, metavar="KIND", help=", ".join(RECORDERS))
    parser.add_argument("--commit", help="record the samples with the program of this commit")
    options = parser.parse_args()
    isolate_environment()
    with tempfile.TemporaryDirectory() as extracted:
        sources = Path(extracted) if options.commit else ROOT
        if options.commit:
            extract_release(options.commit, sources)
        os.environ["PYTHONPATH"] = str(sources)  # the recorders run the program only in subprocesses
        release = tomllib.loads((sources / "pyproject.toml").read_text())["project"]["version"]
        for kind in options.kinds or RECORDERS:
            target = DIRECTORY / (f"{release}.tar.xz" if kind == LOG else f"{release}-{kind}.tar.xz")
            if target.exists():
                print(f"kept {target.name}; delete it only if {release} has not been released")
            else:
                record_file(kind, target)
                print(f"recorded {target.name}")


if __name__ == "__main__":
    main()
